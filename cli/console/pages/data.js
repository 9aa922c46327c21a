// The page that shows the stored data: a menu of the collections, and the rows of the chosen one.
//
// `data-filter.js` selects the rows, `data-rows.js` lists them, and `data-row.js` shows one of them. The page reads
// only when the user asks for it, so a refresh never disturbs the user's input.
//
// The *catalog* is a node's list of the collections, with their kinds, columns and indexes. In a collection, `keys` is
// the number of its rows, and `more` says that the node has not counted all of them. The page shows these numbers
// until it has the exact *sizes*, for which the node reads all data.

/** @import { Cluster } from "../cluster.js" */
/** @import { Catalog, Collection, CollectionSize } from "../types.js" */
import { button, changeButton, showError } from "../actions.js";
import { pageArgument } from "../api.js";
import { create, detail, heading, notice, panel, placeholder, prose, soft } from "../elements.js";
import { bytes, count, plural } from "../format.js";
import { Pager } from "../pager.js";
import { readCatalog, readOnce, readSizes, SourceView, showCatalogError } from "../stored.js";
import { addRow, canStoreRows } from "./data-edit.js";
import { createFilter } from "./data-filter.js";
import { showRow } from "./data-row.js";
import { collectionTitle, countRows, rowListing } from "./data-rows.js";

/** Explains why the page shows less than it could, for the values of `Catalog.described` that need it. */
const LIMITATIONS = new Map([
  ["partly", "The module's library is too old to describe its indexes. Run `quorate module update-sdk`."],
  ["no", "The module does not describe its collections, so this page shows only keys and values."],
]);

/** @param {Collection} collection */
const isTable = ({ kind }) => kind === "map";

/**
 * Returns the collection with which the page opens: if possible a table that has rows, columns and indexes.
 * @param {Collection[]} collections
 */
function mostInteresting(collections) {
  const filled = collections.filter(({ keys }) => keys > 0);
  const tables = filled.filter(isTable);
  const withColumns = tables.filter(({ columns }) => columns.length > 0);
  const withIndexes = withColumns.filter(({ indexes }) => indexes.length > 0);
  return [...withIndexes, ...withColumns, ...tables, ...collections.filter(isTable), ...collections].at(0);
}

/**
 * Draws the page into `main`. Returns the function that the console calls regularly to refresh it. That function reads
 * the data only once, as soon as a node answers.
 * @param {HTMLElement} main
 * @param {Cluster} cluster
 */
export function openData(main, cluster) {
  const page = new DataPage(main, cluster);
  return readOnce(main, cluster, () => page.reload());
}

class DataPage {
  #cluster;
  #source = new SourceView();
  /** Shows errors, and the result of the last correction. */
  #output = create("div", { "aria-live": "polite" });
  #menu = create("div", { class: "panel menu", role: "group", "aria-label": "Collections" });
  #title = create("div", { class: "heading title" });
  #content = create("div");
  #pager = new Pager();
  /** @type {Catalog | null} */
  #catalog = null;
  /** @type {Collection | undefined} The collection that is shown. */
  #chosen;
  /** @type {Map<string, CollectionSize> | null} Null until all data is counted. */
  #sizes = null;
  /** @type {Map<Collection, HTMLElement>} The size beside each name in the menu. */
  #menuSizes = new Map();
  #description = soft("");

  /**
   * @param {HTMLElement} main
   * @param {Cluster} cluster
   */
  constructor(main, cluster) {
    this.#cluster = cluster;
    const refresh = () => {
      this.#output.replaceChildren();
      return this.reload();
    };
    main.append(
      heading("Data", this.#source.remark, button("Refresh", this.#output, refresh)),
      this.#source.warning,
      this.#output,
      create("div", { class: "browser" }, this.#menu, this.#content),
    );
  }

  /** Reads the catalog and the rows again. The filter and the page stay, unless the collection's type has changed. */
  async reload() {
    try {
      this.#catalog = await readCatalog(this.#cluster);
    } catch (error) {
      return showCatalogError(this.#output, error);
    }
    this.#source.show(this.#catalog);
    // The rows do not wait for the count.
    this.#count().catch((error) => showError(this.#output, error));
    const collections = this.#collections();
    const name = this.#chosen?.name ?? pageArgument();
    const collection = name ? collections.find((other) => other.name === name) : mostInteresting(collections);
    if (!collection) {
      this.#chosen = undefined;
      this.#drawMenu();
      this.#drawSizes();
      const text = name ? `There is no collection "${name}".` : "The module has stored nothing.";
      return this.#content.replaceChildren(panel(placeholder(text)));
    }
    const canKeepFilter = this.#chosen && isSameExceptForCount(this.#chosen, collection);
    if (!canKeepFilter) return this.#open(collection);
    this.#choose(collection);
    await this.#pager.reload();
  }

  /** Counts all data. Stops if the user reloads or leaves the page. */
  async #count() {
    const catalog = this.#catalog;
    this.#sizes = null;
    const sizes = await readSizes(this.#cluster, () => this.#catalog === catalog && this.#menu.isConnected);
    if (!sizes) return;
    this.#sizes = sizes;
    this.#drawSizes();
  }

  /** Changes only texts, so that the focus stays where it is. */
  #drawSizes() {
    for (const [{ name, keys, more }, label] of this.#menuSizes) {
      const size = this.#sizes && sizeOf(this.#sizes, name);
      label.textContent = size
        ? `${count(size.keys)} · ${bytes(size.bytes)}`
        : `${count(keys)}${more ? "+" : ""}`;
    }
    if (this.#chosen) this.#description.textContent = describe(this.#chosen, this.#sizes);
  }

  /** Returns the collections for the menu. It leaves out jobs, which have a page of their own. */
  #collections() {
    return this.#catalog?.collections.filter(({ kind }) => kind !== "jobs") ?? [];
  }

  /**
   * Shows the first rows of a collection, with an empty filter.
   * @param {Collection} collection
   */
  #open(collection) {
    this.#choose(collection);
    /** @param {string} key */
    const openRow = (key) => showRow(this.#cluster, collection, key, (result) => this.#showResult(result));
    // `showRows` and `filter` need each other. `showRows` runs only after `filter` is set.
    const showRows = () =>
      this.#pager.show(rowListing(this.#cluster, collection, filter.read(), this.#source, openRow));
    const filter = createFilter(collection, showRows, (selection, isWanted) =>
      countRows(this.#cluster, collection, selection, isWanted),
    );
    const limitation = LIMITATIONS.get(this.#catalog?.described ?? "");
    const remark = limitation ? create("p", { class: "soft" }, prose(limitation)) : "";
    this.#content.replaceChildren(this.#title, filter.element, this.#pager.element, remark);
    return showRows();
  }

  /**
   * Makes a collection the chosen one, and draws the menu and the title. Leaves the filter and the rows as they are.
   * @param {Collection} collection
   */
  #choose(collection) {
    this.#chosen = collection;
    this.#drawMenu();
    this.#drawTitle(collection);
    this.#drawSizes();
  }

  #drawMenu() {
    this.#menuSizes.clear();
    const collections = this.#collections();
    const tables = collections.filter(isTable);
    const others = collections.filter((other) => !isTable(other));
    this.#menu.replaceChildren(
      ...this.#menuGroup("Tables", tables),
      ...this.#menuGroup(tables.length > 0 ? "Other collections" : "Collections", others),
      ...(this.#catalog?.complete ? [] : [placeholder("There may be more collections.")]),
    );
  }

  /** @param {Collection} collection */
  #drawTitle(collection) {
    const add = async () => {
      const result = await addRow(this.#cluster, collection);
      if (result) this.#showResult(result);
    };
    // An *item* is a collection that holds at most one value.
    const isFullItem = collection.kind === "item" && collection.keys > 0;
    const canAdd = canStoreRows(collection) && !isFullItem;
    this.#title.replaceChildren(
      create("h3", {}, collectionTitle(collection.name)),
      this.#description,
      canAdd ? changeButton(this.#cluster, "Add a row", this.#output, add) : "",
    );
  }

  /**
   * @param {string} title
   * @param {Collection[]} collections
   */
  #menuGroup(title, collections) {
    const items = collections.map((collection) => {
      const open = async () => {
        this.#output.replaceChildren();
        history.replaceState(null, "", `#data/${encodeURIComponent(collection.name)}`);
        await this.#open(collection);
      };
      const isChosen = collection.name === this.#chosen?.name;
      const item = button(collectionTitle(collection.name), this.#output, open, {
        "aria-pressed": String(isChosen),
      });
      const size = soft("");
      this.#menuSizes.set(collection, size);
      item.append(" ", size);
      return item;
    });
    return items.length > 0 ? [detail(title), ...items] : [];
  }

  /** @param {string} result A sentence that says what was changed. */
  #showResult(result) {
    this.#output.replaceChildren(notice("good", result));
  }
}

/**
 * @param {Collection} one
 * @param {Collection} other
 */
function isSameExceptForCount(one, other) {
  const noCount = { keys: 0, more: false };
  return JSON.stringify({ ...one, ...noCount }) === JSON.stringify({ ...other, ...noCount });
}

/**
 * @param {Map<string, CollectionSize>} sizes
 * @param {string} name
 */
function sizeOf(sizes, name) {
  return sizes.get(name) ?? { keys: 0, bytes: 0 };
}

/**
 * Returns a line such as `120 rows · 14 KiB · 2 indexes of 6 KiB · read-only`.
 * @param {Collection} collection
 * @param {Map<string, CollectionSize> | null} sizes
 */
function describe(collection, sizes) {
  const { kind, keys, more, indexes, version, editable } = collection;
  const size = sizes && sizeOf(sizes, collection.name);
  const indexBytes = sizes && indexes.reduce((sum, { name }) => sum + sizeOf(sizes, name).bytes, 0);
  const indexSize = indexBytes ? ` of ${bytes(indexBytes)}` : "";
  const parts = [
    !isTable(collection) && kind !== "unknown" && kind,
    size ? plural(size.keys, "row") : `${more ? "more than " : ""}${plural(keys, "row")}`,
    size && bytes(size.bytes),
    indexes.length > 0 && plural(indexes.length, "index", "indexes") + indexSize,
    version > 1 && `version ${version}`,
    !editable && "read-only",
  ];
  return parts.filter(Boolean).join(" · ");
}
