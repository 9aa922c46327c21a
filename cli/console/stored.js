// Reads what the module has stored, for the pages Data and Jobs.
//
// The *catalog* lists the collections, with their kinds, columns and indexes. Each read of the data leaves a line in
// the audit log, so a page reads only when the user asks for it, or has changed something.

/** @import { Cluster } from "./cluster.js" */
/** @import { Fields } from "./json-text.js" */
/** @import { Catalog, CollectionSize, DataSource, Entries, Entry, SizePage } from "./types.js" */
import { showError } from "./actions.js";
import { getFromNode, hasCode, queryText } from "./api.js";
import { create, notice, panel, placeholder } from "./elements.js";
import { count, isJson, timeOfDay } from "./format.js";
import { OUTDATED } from "./intention.js";
import { splitObject } from "./json-text.js";

/** A table whose row type has several versions stores the version before the JSON of a row, as in `v2 {"room":1}`. */
const VERSION_MARKER = /^v(\d+) /;

/**
 * Reads from the node with the newest data. If there is no leader, it accepts a stale answer, which is marked as such.
 * @param {Cluster} cluster
 * @param {string} path
 * @param {Record<string, string | undefined>} parameters
 */
export function readData(cluster, path, parameters = {}) {
  const stale = cluster.leader ? undefined : "true";
  return getFromNode(cluster.readerId(), `${path}?${queryText({ ...parameters, stale })}`);
}

/**
 * @param {Cluster} cluster
 * @returns {Promise<Catalog>}
 */
export function readCatalog(cluster) {
  return readData(cluster, "/v1/data/catalog");
}

/**
 * Counts the rows and bytes of each collection and index that has data. Returns null if the result is no longer wanted.
 * @param {Cluster} cluster
 * @param {() => boolean} isWanted
 */
export async function readSizes(cluster, isWanted) {
  /** @type {Map<string, CollectionSize>} */
  const totals = new Map();
  /** @type {string | undefined} */
  let from;
  do {
    /** @type {SizePage} */
    const page = await readData(cluster, "/v1/data/sizes", { rows: "true", from });
    if (!isWanted()) return null;
    for (const [name, size] of Object.entries(page.sizes)) {
      const total = totals.get(name) ?? { keys: 0, bytes: 0 };
      totals.set(name, { keys: total.keys + size.keys, bytes: total.bytes + size.bytes });
    }
    from = page.next;
  } while (from !== undefined);
  return totals;
}

/**
 * Reads a whole value. Returns null if the key has none.
 * @param {Cluster} cluster
 * @param {string} collection
 * @param {string} key
 */
export async function readEntry(cluster, collection, key) {
  /** @type {Entries} */
  const { entries } = await readData(cluster, "/v1/data/entries", { collection, key });
  // If the key is absent, the node offers a similar one, such as the string "42" for the number 42.
  return entries.find((entry) => entry.key === key) ?? null;
}

/**
 * @typedef {object} StoredValue
 * @property {number} version The version of the row's type. It is 1 if the row has no marker.
 * @property {string} text The value as the module reads it, or else as stored, without the marker of its version.
 * @property {boolean} isJson
 * @property {Fields | null} fields Null unless the value is an object in JSON.
 */

/**
 * Splits a stored value into its version and its JSON. Any other value, or one that was cut off, becomes plain text.
 * @param {Entry} entry
 * @returns {StoredValue}
 */
export function decodeEntry({ format, value, read, cut }) {
  const marker = VERSION_MARKER.exec(value);
  const json = read ?? value.slice(marker?.[0].length ?? 0);
  if (format !== "hex" && !cut && isJson(json)) {
    return { version: Number(marker?.[1] ?? 1), text: json, isJson: true, fields: splitObject(json) };
  }
  const text = `${format === "hex" ? "0x" : ""}${read ?? value}${cut ? "…" : ""}`;
  return { version: 1, text, isJson: false, fields: null };
}

/**
 * Returns the function that the console calls regularly to refresh a page. That function calls `read` only once, as
 * soon as a node answers. Afterwards, only the user's own changes make the page read again.
 * @param {HTMLElement} main
 * @param {Cluster} cluster
 * @param {() => Promise<void>} read
 */
export function readOnce(main, cluster, read) {
  main.addEventListener(OUTDATED, read);
  let hasRead = false;
  return async () => {
    if (hasRead) return;
    // This throws while no node answers. The next refresh tries again.
    cluster.readerId();
    hasRead = true;
    await read();
  };
}

/** Says which state a page shows, and warns if no leader has confirmed it. */
export class SourceView {
  remark = create("span", { class: "soft source" });
  warning = create("div");

  /** @param {DataSource} source */
  show({ "node-id": node, index, stale }) {
    this.remark.textContent = `from node ${node} at log entry ${count(index)}, read at ${timeOfDay(Date.now())}`;
    const text = `No leader has confirmed this data. It is what node ${node} has, and may be out of date.`;
    this.warning.replaceChildren(stale ? notice("warning", text) : "");
  }
}

/**
 * Shows why the catalog could not be read. An identity without the right to read data, such as a viewer, gets a plain
 * remark instead of an error.
 * @param {Element} output
 * @param {unknown} error
 */
export function showCatalogError(output, error) {
  if (!hasCode(error, "not-allowed") || !(error instanceof Error)) return showError(output, error);
  output.replaceChildren(panel(placeholder(`Your identity cannot open this page: ${error.message}`)));
}
