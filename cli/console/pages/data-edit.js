// The forms that correct a row: they add it, change some of its fields, replace it or delete it.
//
// The user writes each value as JSON, and its text is sent unchanged. Each form returns a sentence that says what was
// changed, or null if the user has left. `correction.js` has the dialog around the forms.
//
// An `Entry` is a stored row, and a `Column` is a field that the module declares for the rows. Two kinds of collections
// are special: an *item* is a single value without a key, and a *set* has keys without values.

/** @import { Cluster } from "../cluster.js" */
/** @import { Question } from "../correction.js" */
/** @import { Collection, Column, Correction, Entry } from "../types.js" */
import { askForCorrection } from "../correction.js";
import { create, detail, panel } from "../elements.js";
import { count, indented, isJson } from "../format.js";
import { joinObject } from "../json-text.js";
import { decodeEntry, readCatalog } from "../stored.js";
import { columnOf, entryView, timeOf } from "../values.js";
import { trimKey } from "./data-filter.js";
import { collectionTitle } from "./data-rows.js";

/** @typedef {(cluster: Cluster, collection: Collection, entry: Entry) => Promise<string | null>} Form */

const JSON_HELP = 'Write values as JSON, such as "text", 12, true or null.';

/**
 * @param {Collection} collection
 * @param {string} key
 */
export const rowTitle = ({ name }, key) => `${collectionTitle(name)} ${key}`.trimEnd();

/**
 * Returns true if an operator may add or change rows. The console writes values only as JSON, so a row whose value has
 * a different codec can only be deleted.
 * @param {Collection} collection
 */
export const canStoreRows = ({ editable, kind, codec }) => editable && (kind === "set" || codec === "json");

/**
 * Returns the corrections that the console offers for a row.
 * @param {Collection} collection
 * @param {Entry} entry
 * @returns {{ title: string, ask: Form }[]}
 */
export function correctionsFor(collection, entry) {
  if (!collection.editable) return [];
  const corrections = [];
  // A row with columns can be edited field by field, or replaced. For any other row, "Edit" replaces the whole value.
  if (canStoreRows(collection) && entry.unreadable !== undefined) {
    corrections.push({ title: "Replace", ask: replaceRow });
  } else if (canStoreRows(collection) && collection.kind !== "set") {
    const hasColumns = collection.columns.length > 0 && decodeEntry(entry).fields !== null;
    if (hasColumns) corrections.push({ title: "Edit", ask: patchRow });
    corrections.push({ title: hasColumns ? "Replace" : "Edit", ask: replaceRow });
  }
  return [...corrections, { title: "Delete", ask: deleteRow }];
}

/**
 * @param {Cluster} cluster
 * @param {Collection} collection
 */
export function addRow(cluster, collection) {
  const key = create("input", { autocomplete: "off", spellcheck: "false" });
  // `collection.key` has the types of the key's parts, such as `["string", "u64"]`.
  key.placeholder = collection.key?.join(",") ?? "";
  const partitionKey = create("input", { autocomplete: "off", spellcheck: "false" });
  partitionKey.placeholder = "only if the collection declares no owner";
  const hasPartitions = (cluster.report?.partitions ?? 1) > 1;
  const isSet = collection.kind === "set";
  const value = jsonArea(isSet ? "null" : emptyRow(collection));
  const content = [
    collection.kind !== "item" && create("label", {}, "Key", key),
    hasPartitions && create("label", {}, "Partition key", partitionKey),
    !isSet && create("label", {}, "JSON", value),
  ];
  /** @returns {Correction} */
  const read = () => {
    const trimmedKey = trimKey(key.value, collection.key);
    if (collection.kind !== "item" && trimmedKey === "") throw new Error("The row needs a key.");
    return {
      ...targetOf(collection, trimmedKey),
      action: "set",
      value: checkedJson(value.value, "The row"),
      "partition-key": partitionKey.value || undefined,
    };
  };
  const question = { title: `Add a row to ${collection.name}`, action: "Add", content, read };
  return correct(cluster, collection, question, (added) => `${rowTitle(collection, added)} was added`);
}

/** @type {Form} Sends only the fields that the user has changed. */
function patchRow(cluster, collection, entry) {
  /** @type {Map<string, string>} */
  const stored = decodeEntry(entry).fields ?? new Map();
  // Each field gets an input with its value. Each column that the row lacks gets an empty input. A column has several
  // `names` if its field was renamed.
  const unstoredColumns = collection.columns.filter(({ names }) => !names.some((name) => stored.has(name)));
  const fields = [...stored.keys(), ...unstoredColumns.map(({ names }) => names[0])];
  const inputs = fields.map((name) => fieldInput(name, stored.get(name) ?? "", columnOf(collection, name)));

  /** @returns {Correction} */
  const read = () => {
    const changed = inputs.filter(({ area }) => area.value.trim() !== area.defaultValue);
    if (changed.length === 0) throw new Error("You have changed no field.");
    const emptied = changed.find(({ area }) => area.value.trim() === "");
    if (emptied) throw new Error(`The field ${emptied.name} is empty. To remove a field, use "Replace".`);
    const value = joinObject(
      changed.map(({ name, area }) => [name, checkedJson(area.value, `The field ${name}`)]),
    );
    return { ...targetOf(collection, entry.key), action: "patch", value };
  };
  const content = [
    create("p", { class: "soft" }, JSON_HELP),
    create("div", { class: "editor" }, ...inputs.map(({ elements }) => elements)),
  ];
  const title = rowTitle(collection, entry.key);
  const question = { title: `Edit ${title}`, action: "Save", content, read, seen: entry };
  return correct(cluster, collection, question, () => `${title} was changed`);
}

/** @type {Form} Sends the whole row. */
function replaceRow(cluster, collection, entry) {
  // The stored values of an unreadable row are no start for the new ones, because their unit may have changed.
  const isUnread = entry.unreadable !== undefined && entry.read === undefined;
  const value = jsonArea(isUnread ? emptyRow(collection) : indented(decodeEntry(entry).text));
  const content = create("label", {}, "JSON", value);
  /** @returns {Correction} */
  const read = () => ({
    ...targetOf(collection, entry.key),
    action: "set",
    value: checkedJson(value.value, "The row"),
  });
  const title = rowTitle(collection, entry.key);
  const question = { title: `Replace ${title}`, action: "Save", content, read, seen: entry };
  return correct(cluster, collection, question, () => `${title} was changed`);
}

/** @type {Form} */
function deleteRow(cluster, collection, entry) {
  const warning = "The row and its entries in indexes are deleted. Rows and timers that refer to it stay.";
  const content = [create("p", {}, warning), panel(entryView(collection, entry))];
  /** @returns {Correction} */
  const read = () => ({ ...targetOf(collection, entry.key), action: "delete" });
  const title = rowTitle(collection, entry.key);
  const question = { title: `Delete ${title}?`, action: "Delete the row", content, read, seen: entry };
  return correct(cluster, collection, { ...question, isDestructive: true }, () => `${title} was deleted`);
}

/**
 * Shows a form in the dialog. Returns the sentence about the change, or null if the user has left.
 * @param {Cluster} cluster
 * @param {Collection} collection
 * @param {Question} question
 * @param {(key: string) => string} describe Says what was done with the row that has this key.
 */
async function correct(cluster, collection, question, describe) {
  const check = () => checkVersion(cluster, collection);
  const corrected = await askForCorrection(cluster, { ...question, check });
  if (corrected === null) return null;
  const partition = corrected.partition ? ` of partition ${corrected.partition}` : "";
  return `${describe(corrected.key ?? "")}, at log entry ${count(corrected.index)}${partition}.`;
}

/**
 * Throws if a deployment has changed the type of the rows, because the user's values are meant for the previous type.
 * @param {Cluster} cluster
 * @param {Collection} collection
 */
async function checkVersion(cluster, { name, version }) {
  const { collections } = await readCatalog(cluster);
  const current = collections.find((other) => other.name === name);
  if (current?.version === version) return;
  throw new Error(`A deployment has changed the type of ${name}. Press "Refresh", and begin again.`);
}

/**
 * Names a row in a correction. An item has no key.
 * @param {Collection} collection
 * @param {string} key
 */
const targetOf = ({ name, kind }, key) => ({ collection: name, key: kind === "item" ? undefined : key });

/**
 * Returns the JSON of a row in which each field is null, as a start for the user. A column's `names` are the name of
 * its field, and then its aliases.
 * @param {Collection} collection
 */
function emptyRow({ columns }) {
  if (columns.length === 0) return "";
  return indented(joinObject(columns.map(({ names }) => [names[0], "null"])));
}

/** @param {string} json */
const jsonArea = (json) => create("textarea", { class: "whole", spellcheck: "false" }, json);

/**
 * Creates the label and the input of one field. Below the input of a timestamp stands the time that it means.
 * @param {string} name
 * @param {string} json Empty if the row lacks the field.
 * @param {Column | undefined} column
 */
function fieldInput(name, json, column) {
  const id = crypto.randomUUID();
  const meaning = detail(timeOf(json, column));
  const oninput = () => {
    meaning.textContent = timeOf(area.value.trim(), column);
  };
  const area = create("textarea", { id, rows: 1, spellcheck: "false", oninput }, indented(json));
  const label = create("label", { for: id }, `${name} `, column && detail(column.type));
  return { name, area, elements: [label, create("div", {}, area, meaning)] };
}

/**
 * Returns the text, or throws if it is not JSON.
 * @param {string} text
 * @param {string} subject Begins the sentence of the error.
 */
function checkedJson(text, subject) {
  if (!isJson(text)) throw new Error(`${subject} is not JSON. ${JSON_HELP}`);
  return text.trim();
}
