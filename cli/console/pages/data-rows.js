// Reads the rows of a collection, and shows them as a table with a column for each field.
//
// A row that is a JSON object has `cells`, with the JSON of each field. Any other row has a single `value`. Cells and
// values have the form `{ text, cut }`, where `cut` says that `text` is only the beginning.
//
// A row's `version` is that of its collection, unless the row is unreadable.

/** @import { Cluster } from "../cluster.js" */
/** @import { Column as TableColumn, Content } from "../elements.js" */
/** @import { Listing } from "../pager.js" */
/** @import { SourceView } from "../stored.js" */
/** @import { Collection, Column, Entries, Entry, Row, RowCount, Rows } from "../types.js" */
/** @import { RowSelection } from "./data-filter.js" */
import { badge, create, notice, soft, table } from "../elements.js";
import { count, plural } from "../format.js";
import { joinObject } from "../json-text.js";
import { decodeEntry, readData } from "../stored.js";
import { columnOf, valueView } from "../values.js";

const PAGE_ROWS = "50";

/**
 * Nodes list the keys that belong to no collection under the name "-".
 * @param {string} name
 */
export const collectionTitle = (name) => (name === "-" ? "(no collection)" : name);

/**
 * @param {Cluster} cluster
 * @param {Collection} collection
 * @param {RowSelection} selection
 * @param {SourceView} source Tells the user from which node and log entry each page was read.
 * @param {(key: string) => unknown} openRow
 * @returns {Listing<Row>}
 */
export function rowListing(cluster, collection, selection, source, openRow) {
  const { eq, prefix, from, to, where } = selection;
  const isSelective = [eq, prefix, from, to, where].some((part) => part !== undefined);
  const empty = isSelective ? "No row matches." : "There are no rows.";
  /** @type {string | undefined} The first row that the filter has skipped, perhaps on a page without rows. */
  let skippedKey;
  return {
    async read(after) {
      const page = await readRows(cluster, collection, selection, after);
      source.show(page);
      if (after === undefined) skippedKey = undefined;
      skippedKey ??= page.skipped?.["first-key"];
      return { items: page.rows, next: page.next };
    },
    view(rows) {
      const view = table(columnsFor(collection, selection, rows, openRow), rows, empty);
      const warning = `The filter skips rows that the module cannot read, such as ${skippedKey}.`;
      return [
        skippedKey !== undefined && notice("warning", warning),
        create("div", { class: "rows", onclick: openClickedRow }, view),
      ];
    },
  };
}

/**
 * Counts the selected rows, and returns the result as text. Stops early if the result is no longer wanted.
 * @param {Cluster} cluster
 * @param {Collection} collection
 * @param {RowSelection} selection
 * @param {() => boolean} isWanted
 */
export async function countRows(cluster, collection, selection, isWanted) {
  const parameters = { ...selection, collection: collection.name, count: "true" };
  /** @type {RowCount[]} */
  const pages = [];
  do {
    pages.push(await readData(cluster, "/v1/data/search", { ...parameters, after: pages.at(-1)?.next }));
  } while (pages.at(-1)?.next !== undefined && isWanted());
  const rows = pages.reduce((sum, page) => sum + page.count, 0);
  const skipped = pages.reduce((sum, page) => sum + (page.skipped?.rows ?? 0), 0);
  const later = pages.findLast(({ index }) => index !== pages[0].index);
  const parts = [
    `${plural(rows, "row")} at log entry ${count(pages[0].index)}`,
    later && `the changes up to entry ${count(later.index)} are partly counted`,
    skipped > 0 && `${plural(skipped, "unreadable row")} not checked`,
    pages.some(({ stale }) => stale) && "not confirmed by a leader",
  ];
  return parts.filter(Boolean).join(" · ");
}

/**
 * @param {Cluster} cluster
 * @param {Collection} collection
 * @param {RowSelection} selection
 * @param {string | undefined} after
 * @returns {Promise<Rows>}
 */
async function readRows(cluster, collection, selection, after) {
  const page = { collection: collection.name, after, limit: PAGE_ROWS };
  // `/v1/data/rows` needs a collection that the module declares, so its kind must not be "unknown". To search for a
  // prefix, it also needs the types of the key, to turn the text into bytes. Otherwise use `/v1/data/entries`, which
  // guesses the types.
  const hasUntypedPrefix = collection.key === null && selection.prefix !== undefined;
  // That route has no filter, so let the node refuse such a search instead of dropping the filter.
  if ((collection.kind !== "unknown" && !hasUntypedPrefix) || selection.where !== undefined) {
    return readData(cluster, "/v1/data/rows", { ...page, ...selection });
  }
  /** @type {Entries} */
  const answer = await readData(cluster, "/v1/data/entries", { ...page, prefix: selection.prefix });
  return { ...answer, rows: answer.entries.map(rowOfEntry) };
}

/**
 * Converts a raw key and value to the form in which `/v1/data/rows` would return it.
 * @param {Entry} entry
 * @returns {Row}
 */
function rowOfEntry(entry) {
  const { version, text, isJson, fields } = decodeEntry(entry);
  const { key, unreadable } = entry;
  if (!fields) {
    return { key, version, unreadable, value: { text, cut: false }, format: isJson ? "json" : "text" };
  }
  const cells = [...fields].map(([name, json]) => [name, { text: json, cut: false }]);
  return { key, version, unreadable, cells: Object.fromEntries(cells) };
}

/**
 * Makes the whole row act like the button in its first cell, unless the user is selecting text.
 * @param {Event & { target: Element }} event
 */
function openClickedRow({ target }) {
  if (target.closest("button") || !getSelection()?.isCollapsed) return;
  target.closest("tr")?.querySelector("button")?.click();
}

/**
 * Returns the columns of the table: the key, each field that the module declares, and one for all other fields.
 * @param {Collection} collection
 * @param {RowSelection} selection
 * @param {Row[]} rows
 * @param {(key: string) => unknown} openRow
 */
function columnsFor(collection, selection, rows, openRow) {
  /** @type {TableColumn<Row>[]} */
  const columns = [
    { title: "Key", remark: collection.key?.join(","), value: (row) => keyView(row, openRow) },
  ];
  // If the user searches through an index, a further column shows `row.field`, the value by which the row was found.
  if (selection.index !== undefined) {
    /** @param {Row} row */
    const value = (row) => create("bdi", {}, row.field?.join(", "));
    columns.push({ title: selection.index, remark: "index", value, style: "indexed" });
  }
  columns.push(...collection.columns.map((column) => fieldColumn(collection, column, rows)));
  // A set has only keys, so it gets no column for other fields.
  const hasRest = rows.some((row) => restView(collection, row) !== null);
  if (hasRest && collection.kind !== "set") {
    const title = collection.columns.length > 0 ? "Other fields" : "Value";
    columns.push({ title, value: (row) => restView(collection, row), style: "rest" });
  }
  return columns;
}

/**
 * Shows the key as a button that opens the row. A row that the module has not read gets a badge.
 * @param {Row} row
 * @param {(key: string) => unknown} openRow
 * @returns {Content}
 */
function keyView(row, openRow) {
  // A collection with a single value has an empty key, but the button needs a title.
  const title = row["key-parts"]?.join(", ") || row.key || "Open";
  const open = create("button", { type: "button", class: "link", onclick: () => openRow(row.key) }, title);
  return row.unreadable === undefined ? open : [open, " ", badge("warning", "unreadable")];
}

/** @param {Row} row */
const cellsOf = (row) => new Map(Object.entries(row.cells ?? {}));

/**
 * Returns the table's column for a field. A renamed field has several names, and each row may use any of them.
 * The title is the first name that occurs in `rows`.
 * @param {Collection} collection
 * @param {Column} column
 * @param {Row[]} rows
 * @returns {TableColumn<Row>}
 */
function fieldColumn(collection, column, rows) {
  /** @param {Row} row */
  const nameIn = (row) => column.names.find((name) => Object.hasOwn(row.cells ?? {}, name));
  /** @param {Row} row */
  const value = (row) => {
    const name = nameIn(row);
    const cell = name === undefined ? undefined : row.cells?.[name];
    if (!cell) return soft("–");
    // The declared type in `column` is that of the newest version, so do not use it to format an older row.
    return valueView(cell, row.version === collection.version ? column : undefined);
  };
  const title = rows.map(nameIn).find((name) => name !== undefined) ?? column.names[0];
  return { title, remark: column.type, value };
}

/**
 * Shows the part of a row that has no column: further fields, or a value without cells. Returns null if there is none.
 * @param {Collection} collection
 * @param {Row} row
 */
function restView(collection, row) {
  if (row.value) {
    if (row.format === "json") return valueView(row.value);
    return create("code", {}, row.format === "hex" && "0x", row.value.text, row.value.cut && "…");
  }
  const others = [...cellsOf(row)].filter(([name]) => !columnOf(collection, name));
  // Without declared columns, this is the whole row, which is shown even if it is `{}`.
  if (others.length === 0 && collection.columns.length > 0) return null;
  return create(
    "code",
    {},
    joinObject(others.map(([name, { text, cut }]) => [name, cut ? `${text}…` : text])),
  );
}
