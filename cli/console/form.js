// A form for one command or query of a module, made from its schema.
// The page Call shows it. A variant is one command or query in that schema (schema.js).

/** @import { Variant } from "./schema.js" */
/** @import { Schema, Type } from "./types.js" */
import { create, detail, docComment } from "./elements.js";
import { isJson } from "./format.js";
import { joinObject } from "./json-text.js";
import { example, fieldNames, findMismatch, resolve, typeText } from "./schema.js";

/**
 * Creates the control of a field: a menu if its type has fixed values, and otherwise a text input. `read` returns the
 * field's JSON text, or undefined to leave the field out.
 * @param {Schema} schema
 * @param {Type} field
 * @param {boolean} isRequired
 * @returns {{ control: HTMLInputElement | HTMLSelectElement, read: () => string | undefined }}
 */
function controlOf(schema, field, isRequired) {
  // In JSON Schema, `type` is one name or a list, such as `["string", "null"]` for a string that may be null.
  const nonNullTypes = [field.type].flat().filter((type) => type !== "null");
  const type = nonNullTypes.length === 1 ? nonNullTypes[0] : undefined;
  // Collect the fixed values of each alternative. An alternative that allows other values adds undefined.
  const choices = (field.oneOf ?? [field]).flatMap((choice) => choice.enum ?? [choice.const]);
  const values = type === "boolean" ? [false, true] : choices;
  const hasFixedValues = !values.includes(undefined);
  return hasFixedValues ? menuOf(values, isRequired) : inputOf(schema, field, type, isRequired);
}

/**
 * @param {unknown[]} values
 * @param {boolean} isRequired
 */
function menuOf(values, isRequired) {
  // The empty option leaves an optional field out.
  const texts = [...(isRequired ? [] : [""]), ...values.map((value) => JSON.stringify(value))];
  const options = texts.map((text) => create("option", {}, text));
  const control = create("select", {}, options);
  return { control, read: () => texts[control.selectedIndex] || undefined };
}

/**
 * @param {Schema} schema
 * @param {Type} field
 * @param {string | undefined} type The field's JSON type, if it has only one besides null.
 * @param {boolean} isRequired
 */
function inputOf(schema, field, type, isRequired) {
  const sample = isRequired ? example(schema, field) : field.default;
  const hint = type === "string" ? String(sample ?? "") : JSON.stringify(sample ?? undefined);
  const control = create("input", { autocomplete: "off", spellcheck: "false", placeholder: hint });
  const read = () => {
    if (control.value === "" && !isRequired) return undefined;
    if (control.value === "null" && [field.type].flat().includes("null")) return "null";
    if (type === "string") return JSON.stringify(control.value);
    // Other values are typed in as JSON. Pass the text on unchanged, because parsing would round large numbers.
    const text = control.value.trim() || "null";
    control.setCustomValidity(isJson(text) ? "" : "This is not JSON. A string needs quotes.");
    return text;
  };
  return { control, read };
}

/**
 * Joins names and JSON texts into the text of an object. Leaves out the names whose text is undefined.
 * @param {[string, string | undefined][]} entries
 */
function objectText(entries) {
  return joinObject(entries.flatMap(([name, json]) => (json === undefined ? [] : [[name, json]])));
}

/** @typedef {ReturnType<typeof controlOf> & { key: string, type?: Type, elements: HTMLElement[] }} Field */

/**
 * @param {Schema} schema
 * @param {string} key
 * @param {Type | undefined} type
 * @param {boolean} isRequired
 * @returns {Field}
 */
function fieldOf(schema, key, type, isRequired) {
  const resolved = resolve(schema, type);
  const { control, read } = controlOf(schema, resolved, isRequired);
  control.id = `field-${key}`;
  // With the depth 1, a named type shows its name instead of its fields.
  const kind = `${typeText(schema, type, 1)}${isRequired ? "" : ", optional"}`;
  const label = create("label", { for: control.id }, `${key} `, detail(kind));
  const description = create("span", { class: "soft" }, docComment(resolved.description ?? ""));
  return { key, type, control, read, elements: [label, control, description] };
}

/**
 * Creates the fields for the arguments of a variant. `readPayload` returns the JSON text of the whole variant.
 *
 * For a variant `get`, that is `"get"` if it has no arguments. Otherwise it is `{"get": arguments}` if the variant
 * `isWrapped`, and just the arguments if it is not.
 * @param {Schema} schema
 * @param {Variant} variant Its `content` is the type of the arguments.
 * @param {string[]} order
 * @returns {{ fields: Field[], readPayload: () => string }}
 */
function argumentsOf(schema, { name, content, isWrapped }, order) {
  if (content === null) return { fields: [], readPayload: () => JSON.stringify(name) };

  /** @param {string | undefined} json */
  const payloadOf = (json) => (isWrapped ? objectText([[name, json]]) : (json ?? "null"));
  const { properties, required } = content;
  if (!properties) {
    // The only argument is a single value, such as a number.
    const field = fieldOf(schema, name, content, true);
    return { fields: [field], readPayload: () => payloadOf(field.read()) };
  }

  const fields = fieldNames(content, order).map((key) => {
    const isRequired = required?.includes(key) ?? false;
    return fieldOf(schema, key, properties[key], isRequired);
  });
  const readObject = () => objectText(fields.map(({ key, read }) => [key, read()]));
  return { fields, readPayload: () => payloadOf(readObject()) };
}

/**
 * Returns a sentence about the field if its input does not fit its type.
 * @param {Schema} schema
 * @param {Field} field
 */
function mistakeOf(schema, { key, type, control, read }) {
  const json = read();
  if (json === undefined) return [];
  if (!isJson(json)) return [`The field \`${key}\` is not JSON. A string needs quotes.`];
  const mismatch = findMismatch(schema, type, JSON.parse(json), key);
  if (!mismatch) return [];
  const problem = control.value === "" ? "is empty, but needs" : "needs";
  return [`The field \`${mismatch.path}\` ${problem} ${mismatch.expected}.`];
}

/**
 * @typedef {object} Form
 * @property {HTMLElement} element
 * @property {() => string} json Returns the JSON text of the whole variant.
 * @property {() => Map<string, string>} inputs Returns the text in each field, by its name.
 * @property {() => string[]} mistakes Names the fields that do not fit their types. Only the module has the last word.
 */

/**
 * @param {Schema} schema
 * @param {Variant} variant
 * @param {string[]} order Names of fields, as the module has declared them.
 * @param {() => void} oninput
 * @param {Map<string, string>} [inputs] The text with which the fields begin.
 * @returns {Form}
 */
export function formOf(schema, variant, order, oninput, inputs) {
  const { fields, readPayload } = argumentsOf(schema, variant, order);
  for (const { key, control } of fields) control.value = inputs?.get(key) ?? control.value;
  const elements = fields.flatMap((field) => field.elements);
  return {
    element: create("div", { class: "fields", oninput }, elements),
    json() {
      // Clear the old errors. Reading sets those that still apply.
      for (const { control } of fields) control.setCustomValidity("");
      return readPayload();
    },
    inputs: () => new Map(fields.map(({ key, control }) => [key, control.value])),
    mistakes: () => fields.flatMap((field) => mistakeOf(schema, field)),
  };
}
