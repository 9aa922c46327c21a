// The page that shows the stored data. Each read leaves a line in the audit log, so only the user starts one.

/** @import { Cluster } from "../cluster.js" */
/** @import { Collections, DataSource, Entries, Entry } from "../types.js" */
import { button, showDialog, showError } from "../actions.js";
import { getFromNode, hasCode } from "../api.js";
import { create, heading, notice, panel, placeholder, searchField, soft, table } from "../elements.js";
import { bytes, count, indented, timeOfDay } from "../format.js";
import { update } from "../update.js";

/**
 * Reads from the leader. Without one, it reads the newest data that is left, and the answer says so.
 * @param {Cluster} cluster
 * @param {string} path
 * @param {Record<string, string | undefined>} parameters
 */
async function read(cluster, path, parameters = {}) {
  const all = Object.entries({ ...parameters, stale: cluster.leader ? undefined : "true" });
  const query = all.flatMap(([name, value]) =>
    value === undefined ? [] : `${name}=${encodeURIComponent(value)}`,
  );
  return getFromNode(cluster.readerId(), `${path}?${query.join("&")}`).catch((error) => {
    throw hasCode(error, "not-found") ? new Error("this node is too old to show its data") : error;
  });
}

/** @param {Entry} entry */
const valueText = ({ format, value }) => (format === "hex" ? `0x${value}` : value);

/** @param {string} name */
const collectionTitle = (name) => (name === "-" ? "(no collection)" : name);

/**
 * @param {HTMLElement} main
 * @param {Cluster} cluster
 */
export function openData(main, cluster) {
  const [output, source, list, footer] = [
    create("div"),
    soft(),
    panel(),
    create("div", { class: "buttons" }),
  ];
  const menu = create("div", { class: "panel menu", role: "group", "aria-label": "Collections" });
  const prefix = searchField("Keys that begin with", () => {});
  /** @type {Collections | null} */
  let overview = null;
  /** @type {string | undefined} */
  let collection;
  /** @type {(string | undefined)[]} The `after` of each page up to the one that is shown. */
  let trail = [undefined];
  let [reads, isOpened] = [0, false];

  /** @param {DataSource} answer */
  const showSource = ({ "node-id": node, index, stale }) => {
    update(source, `from node ${node} at log entry ${count(index)}, read at ${timeOfDay(Date.now())}`);
    const text = `No leader has confirmed this data. It is what node ${node} has, and may be out of date.`;
    update(output, stale && notice("warning", text));
  };
  const drawMenu = () => {
    const items = (overview?.collections ?? []).map(({ name, keys, more }) => {
      const open = () => {
        [collection, prefix.value] = [name, ""];
        return showPage([undefined]);
      };
      const item = button(collectionTitle(name), output, open, {
        "aria-pressed": String(name === collection),
      });
      item.append(" ", soft(`${count(keys)}${more ? "+" : ""}`));
      return item;
    });
    update(menu, items, overview?.complete === false && placeholder("There may be more collections."));
  };
  /** @param {Entry} entry */
  const openEntry = async ({ collection, key }) => {
    /** @type {Entries} */
    const { entries, index } = await read(cluster, "/v1/data/entries", { collection, key });
    const [entry] = entries;
    if (!entry) throw new Error(`the key ${key} does not exist any more`);
    await showDialog(
      `${collectionTitle(collection)} ${key}`,
      { class: "large" },
      create("p", { class: "soft" }, `${entry.format}, ${bytes(entry.bytes)}, at log entry ${count(index)}`),
      panel(create("pre", {}, entry.format === "json" ? indented(entry.value) : valueText(entry))),
      create("form", { method: "dialog", class: "buttons" }, create("button", {}, "Close")),
    );
  };
  /** @param {(string | undefined)[]} pages */
  const showPage = async (pages) => {
    reads += 1;
    const [number, begin] = [reads, prefix.value];
    drawMenu();
    // The entries of another collection must not stay under this name, if the read fails.
    update(list);
    update(footer);
    if (collection === undefined) return update(list, placeholder("The module has stored nothing."));
    /** @type {Entries} */
    const page = await read(cluster, "/v1/data/entries", {
      collection,
      prefix: begin || undefined,
      after: pages.at(-1),
    });
    if (number !== reads) return;
    trail = pages;
    showSource(page);
    const view = table(
      [
        { title: "Key", value: ({ key }) => (key ? create("code", {}, key) : soft("none")), style: "name" },
        {
          title: "Value",
          value: (entry) => create("code", {}, valueText(entry), entry.cut && "…"),
          style: "wide",
        },
        { title: "Size", value: (entry) => bytes(entry.bytes), style: "number" },
        { title: "", value: (entry) => button("Open", output, () => openEntry(entry)), style: "actions" },
      ],
      page.entries,
      page.next === undefined ? "No key matches." : "No key matches so far. The next page may have some.",
    );
    update(list, view);
    update(
      footer,
      trail.length > 1 && button("Previous page", output, () => showPage(trail.slice(0, -1))),
      page.next !== undefined && button("Next page", output, () => showPage([...trail, page.next])),
    );
  };
  const reload = async () => {
    /** @type {Collections} */
    const answer = await read(cluster, "/v1/data");
    overview = answer;
    showSource(answer);
    if (!answer.collections.some(({ name }) => name === collection))
      collection = answer.collections.at(0)?.name;
    await showPage([undefined]);
  };
  const search = create(
    "form",
    { class: "buttons" },
    prefix,
    button("Read", output, reload, { type: "submit" }),
  );
  main.append(
    heading("Data", source, search),
    output,
    create("div", { class: "browser" }, menu, create("div", {}, list, footer)),
  );
  return async () => {
    if (isOpened) return;
    cluster.readerId();
    isOpened = true;
    await reload().catch((error) => showError(output, error));
  };
}
