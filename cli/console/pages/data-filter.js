// The form that selects the rows of a collection: by their keys or through an index, with bounds, an order and a
// filter on their fields. The form also counts these rows.

/** @import { Collection, Index } from "../types.js" */
import { button } from "../actions.js";
import { create, soft } from "../elements.js";
import { dateAndTime } from "../format.js";
import { columnOf, TIME_TYPES } from "../values.js";

/**
 * The parameters for `/v1/data/rows`. The bounds apply to the field of `index`, or without one to the key.
 * @typedef {Partial<Record<"index" | "eq" | "prefix" | "from" | "to" | "where" | "descending", string>>} RowSelection
 */

/** The title of each condition. */
const CONDITIONS = { prefix: "begins with", eq: "is", range: "is between" };

/**
 * Returns the conditions for a key or field, with the most useful one first.
 * @param {string[] | null} types The types of its parts, such as `["string", "u64"]`. Null if they are unknown.
 * @returns {(keyof typeof CONDITIONS)[]}
 */
function conditionsFor(types) {
  if (types === null) return ["prefix"];
  if (types[0] === "string") return ["prefix", "eq", "range"];
  return types.includes("string") ? ["eq", "prefix", "range"] : ["eq", "range"];
}

/**
 * Creates the menu entry of an index. It is disabled if the index is still being filled (*staged*), or if the types of
 * its field are unknown.
 * @param {Index} index
 */
function indexOption({ name, field, unique, staged }) {
  const isReadable = !staged && field !== null;
  const remarks = `${unique ? " (unique)" : ""}${staged ? " (staged)" : ""}`;
  return create("option", { value: name, disabled: !isReadable }, name, remarks);
}

/** The largest fraction of a second in each type of time. */
const LAST_FRACTIONS = new Map([
  ["timestamp", ".999999Z"],
  ["date-time", ".999999999Z"],
]);
/** A time as the page shows it. The seconds or the whole time of day may be missing. */
const LOCAL_TIME = /^\d{4}-\d\d-\d\d( \d\d:\d\d(:\d\d)?)?$/;
/** Matches a part of a key: a quoted string, or the text up to a comma. */
const KEY_PART = /\s*"(?:[^"\\]|\\.)*"|[^,]+/g;

/**
 * Removes the spaces around a key that the user has typed, and around its parts. Only quotes keep such spaces.
 * @param {string} text
 * @param {string[] | null} types The types of the parts. A comma in a single part separates nothing.
 */
export const trimKey = (text, types) =>
  (types?.length ?? 1) > 1 ? text.replace(KEY_PART, (part) => part.trim()) : text.trim();

/**
 * Converts the local times in a bound to RFC 3339. The page shows no fractions, so a time stands for its whole second,
 * minute or day, of which this takes the first or the last instant.
 * @param {string} bound
 * @param {string[]} types The types of the parts.
 * @param {"first" | "last"} instant
 */
function withExactTimes(bound, types, instant) {
  const remainingTypes = [...types];
  return bound.replace(KEY_PART, (part) => {
    const lastFraction = LAST_FRACTIONS.get(remainingTypes.shift() ?? "");
    const text = part.trim();
    if (!lastFraction || !LOCAL_TIME.test(text)) return part;
    const filler = instant === "first" ? "0000-00-00 00:00:00" : "0000-00-00 23:59:59";
    const time = Date.parse((text + filler.slice(text.length)).replace(" ", "T"));
    // JavaScript takes 31 February for a day in March. The node refuses it.
    if (Number.isNaN(time) || !dateAndTime(time).startsWith(text)) return part;
    return new Date(time).toISOString().replace(".000Z", instant === "first" ? "Z" : lastFraction);
  });
}

/** @param {string} label */
const boundField = (label) =>
  create("input", { type: "search", "aria-label": label, spellcheck: "false", autocomplete: "off" });

/** Splits a condition of the filter into its field, its operator and its value. */
const COMPARISON = /^([^=!<>]+)(<=|>=|=|<|>)(.*)$/;

/**
 * Converts a local time in a condition of the filter, as `withExactTimes` does in a bound. `=` becomes two conditions.
 * @param {Collection} collection
 * @param {string} condition
 */
function exactConditions(collection, condition) {
  const [, field = "", operator = "", value = ""] = COMPARISON.exec(condition) ?? [];
  const isTime = TIME_TYPES.includes(columnOf(collection, field.trim())?.type ?? "");
  if (!isTime || !LOCAL_TIME.test(value.trim())) return [condition];
  return (operator === "=" ? [">=", "<="] : [operator]).map((bound) => {
    const instant = bound === ">=" || bound === "<" ? "first" : "last";
    return field + bound + withExactTimes(value, ["timestamp"], instant);
  });
}

/**
 * Creates the inputs of the filter, one for each condition. Another input appears as soon as all are in use.
 * @param {Collection} collection
 */
function createConditions(collection) {
  const element = create("div", { class: "buttons filter" });
  const texts = () => [...element.querySelectorAll("input")].map((input) => input.value.trim());
  const offerInput = () => {
    if (texts().includes("")) return;
    const input = boundField("Filter");
    input.placeholder = `Filter, such as ${collection.columns.at(0)?.names[0] ?? "value"}=…`;
    input.oninput = offerInput;
    element.append(input);
  };
  if (collection.codec === "json") offerInput();
  const read = () => {
    const conditions = texts().filter(Boolean);
    return conditions.flatMap((condition) => exactConditions(collection, condition)).join("\n") || undefined;
  };
  return { element, read };
}

/**
 * Creates the form. `read` returns the parameters for `/v1/data/rows`.
 * @param {Collection} collection
 * @param {() => unknown} showRows Called when the user wants to see the selected rows.
 * @param {(selection: RowSelection, isWanted: () => boolean) => Promise<string>} countRows
 * @returns {{ element: HTMLElement, read: () => RowSelection }}
 */
export function createFilter(collection, showRows, countRows) {
  // `collection.key` has the types of the key's parts, or is null if they are unknown. A key without parts means that
  // the collection is a single value, so there is nothing to select.
  const hasOnlyOneValue = collection.key?.length === 0;
  if (hasOnlyOneValue) return { element: create("div"), read: () => ({}) };

  const keyOption = create("option", { value: "" }, "Key");
  const indexOptions = collection.indexes.map(indexOption);
  const index = create("select", { "aria-label": "Index" }, keyOption, indexOptions);
  const condition = create("select", { "aria-label": "Condition" });
  const value = boundField("Value");
  const upperBound = boundField("Last value");
  const order = create(
    "select",
    { "aria-label": "Order", hidden: collection.key === null },
    create("option", { value: "" }, "ascending"),
    create("option", { value: "true" }, "descending"),
  );

  const conditions = createConditions(collection);
  const countOutput = create("div", { "aria-live": "polite" });
  const apply = () => {
    countOutput.replaceChildren();
    showRows();
  };

  const chosenTypes = () => {
    const chosen = collection.indexes.find(({ name }) => name === index.value);
    return chosen ? chosen.field : collection.key;
  };
  const adaptToCondition = () => {
    upperBound.hidden = condition.value !== "range";
  };
  /** Offers the conditions that suit the chosen index, and clears the bounds. */
  const adaptToIndex = () => {
    const types = chosenTypes();
    const options = conditionsFor(types).map((name) => create("option", { value: name }, CONDITIONS[name]));
    condition.replaceChildren(...options);
    for (const field of [value, upperBound]) {
      field.value = "";
      field.placeholder = types?.join(",") ?? "";
    }
    adaptToCondition();
  };
  adaptToIndex();
  index.onchange = () => {
    adaptToIndex();
    apply();
  };
  condition.onchange = adaptToCondition;
  order.onchange = apply;

  const read = () => {
    // An empty field sets no bound.
    /** @type {(field: HTMLInputElement, instant: "first" | "last") => string | undefined} */
    const boundOf = (field, instant) =>
      withExactTimes(trimKey(field.value, chosenTypes()), chosenTypes() ?? [], instant) || undefined;
    const from = boundOf(value, "first");
    const to = boundOf(condition.value === "range" ? upperBound : value, "last");
    const isRange = condition.value === "range" || from !== to;
    const bounds = isRange ? { from, to } : { [condition.value]: from };
    const where = conditions.read();
    return { index: index.value || undefined, descending: order.value || undefined, where, ...bounds };
  };
  const count = async () => {
    apply();
    const result = soft("Counting …");
    countOutput.replaceChildren(result);
    // Another search or page removes `result`, which ends the count.
    result.textContent = await countRows(read(), () => result.isConnected);
  };
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    apply();
  };
  const actions = [create("button", {}, "Search"), button("Count", countOutput, count)];
  const controls = [index, condition, value, upperBound, order, ...actions];
  const firstLine = create("div", { class: "buttons filter" }, controls);
  return { element: create("form", { onsubmit }, firstLine, conditions.element, countOutput), read };
}
