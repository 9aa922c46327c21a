// Shows stored values to people: in a cell, as a list of fields, and as the difference between two versions.
//
// Values arrive as JSON text. A number is shown as it is stored, so it keeps all its digits. If `cut` is true, the node
// has sent only the start of the text. A `Column` is a field of the rows, with the type that the module declares.

/** @import { Content } from "./elements.js" */
/** @import { Fields } from "./json-text.js" */
/** @import { Collection, Column, Entry, Excerpt } from "./types.js" */
import { create, detail, soft } from "./elements.js";
import { dateAndTime, indented } from "./format.js";
import { decodeEntry } from "./stored.js";

/** The types of columns whose numbers are microseconds since 1970. */
export const TIME_TYPES = ["timestamp", "optional timestamp"];
/** The start of the year 9999. A larger number is not shown as a time. */
const TIME_MS_MAX = Date.UTC(9999, 0);
/** An opening quote, followed by plain characters and complete escapes, such as `\n` or `\u00e9`. */
const INTACT_START = /^"(?:[^"\\]|\\u[0-9a-fA-F]{4}|\\[^u])*/;
/** @type {Fields} The fields of a row that does not exist. */
const NO_FIELDS = new Map();

/**
 * Returns the column of a field. A column has several names if its field was renamed.
 * @param {Collection} collection
 * @param {string} name
 */
export const columnOf = ({ columns }, name) => columns.find(({ names }) => names.includes(name));

/**
 * Shows the JSON of a field. A string appears without quotes. Other values are styled as code, so that the number 12
 * does not look like the string "12".
 * @param {Excerpt} json
 * @param {Column} [column]
 * @returns {HTMLElement}
 */
export function valueView({ text, cut }, column) {
  if (text.startsWith('"')) {
    // An empty string keeps its quotes, or else it would be invisible.
    if (text === '""') return create("code", { class: "soft" }, text);
    return create("bdi", {}, cut ? `${startOfString(text)}…` : JSON.parse(text));
  }
  const time = timeOf(text, column);
  if (time !== null) return create("time", { class: "literal", title: text }, time);
  if (text === "null") return create("code", { class: "soft" }, text);
  const isNested = text.startsWith("{") || text.startsWith("[");
  return create("code", { class: isNested ? undefined : "literal" }, text, cut && "…");
}

/**
 * Decodes a string in JSON whose end was cut off, perhaps in the middle of an escape.
 * @param {string} text
 * @returns {string}
 */
function startOfString(text) {
  const intact = INTACT_START.exec(text)?.[0];
  return JSON.parse(`${intact}"`);
}

/**
 * Returns the local time that a number stands for. Returns null if the column has no times.
 * @param {string} json
 * @param {Column | undefined} column
 */
export function timeOf(json, column) {
  if (!column || !TIME_TYPES.includes(column.type) || !/^\d+$/.test(json)) return null;
  const milliseconds = Number(json) / 1000;
  return milliseconds < TIME_MS_MAX ? dateAndTime(milliseconds) : null;
}

/**
 * Shows a whole value: an object as the list of its fields, and anything else as its text.
 * @param {Collection} collection
 * @param {Entry} entry
 */
export function entryView(collection, entry) {
  const { version, text, fields } = decodeEntry(entry);
  if (!fields || fields.size === 0) return create("pre", {}, indented(text));
  const lines = [...fields].map(([name, json]) => {
    // A stored row has the version of its type, and the columns describe only rows of the newest version.
    const column = version === collection.version ? columnOf(collection, name) : undefined;
    const value = valueView({ text: indented(json), cut: false }, column);
    return create("div", {}, create("dt", {}, name, column && detail(column.type)), create("dd", {}, value));
  });
  return create("dl", { class: "record" }, lines);
}

/**
 * Shows how two values of a key differ. Of two objects, it shows only the fields that differ.
 * @param {Entry | null} before Null stands for no row.
 * @param {Entry | null} after
 * @returns {Content}
 */
export function differenceView(before, after) {
  const oldValue = before && decodeEntry(before);
  const newValue = after && decodeEntry(after);
  const oldFields = oldValue ? oldValue.fields : NO_FIELDS;
  const newFields = newValue ? newValue.fields : NO_FIELDS;
  // A value that is not an object has no fields, so show both values whole.
  if (!oldFields || !newFields) return changeView(oldValue?.text, newValue?.text);

  const names = new Set([...newFields.keys(), ...oldFields.keys()]);
  const changed = [...names].filter((name) => oldFields.get(name) !== newFields.get(name));
  const lines = changed.flatMap((name) => [
    create("dt", {}, name),
    create("dd", {}, changeView(oldFields.get(name), newFields.get(name))),
  ]);
  const isConverted = oldValue && newValue && oldValue.version !== newValue.version;
  return [
    isConverted && detail(`converted from version ${oldValue.version} to ${newValue.version}`),
    lines.length > 0 ? create("dl", { class: "difference" }, lines) : soft("No field differs."),
  ];
}

/**
 * @param {string | undefined} before
 * @param {string | undefined} after
 */
const changeView = (before, after) =>
  create(
    "div",
    { class: "change" },
    before !== undefined && create("del", {}, create("code", {}, before)),
    before !== undefined && after !== undefined && soft(" → "),
    after !== undefined && create("ins", {}, create("code", {}, after)),
  );
