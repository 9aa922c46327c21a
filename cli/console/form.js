// A form for one command or query of a module, made from its schema.
// The page Call shows it. A variant is one command or query in that schema (schema.js).

/** @import { Variant } from "./schema.js" */
/** @import { Schema, Type } from "./types.js" */
import { create, detail, docComment } from "./elements.js";
import { isJson } from "./format.js";
import { joinObject } from "./json-text.js";
import { example, fieldNames, resolve, typeText } from "./schema.js";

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

/** @typedef {ReturnType<typeof controlOf> & { key: string, elements: HTMLElement[] }} Field */

/**
 * Creates the fields of a variant. Calls `show` with the JSON text at once, and after each change.
 *
 * `content` is the type of the variant's arguments. For a variant `get`, the JSON is `"get"` if it has no arguments.
 * Otherwise it is `{"get": arguments}` if the variant `isWrapped`, and just the arguments if it is not.
 * @param {Schema} schema
 * @param {Variant} variant
 * @param {string[]} order Names of fields, as the module has declared them.
 * @param {(json: string) => void} show
 */
export function fieldsOf(schema, { name, content, isWrapped }, order, show) {
  /** @type {(key: string, type: Type | undefined, isRequired: boolean) => Field} */
  const fieldOf = (key, type, isRequired) => {
    const resolved = resolve(schema, type);
    const { control, read } = controlOf(schema, resolved, isRequired);
    control.id = `field-${key}`;
    // With the depth 1, a named type shows its name instead of its fields.
    const kind = `${typeText(schema, type, 1)}${isRequired ? "" : ", optional"}`;
    const label = create("label", { for: control.id }, `${key} `, detail(kind));
    const description = create("span", { class: "soft" }, docComment(resolved.description ?? ""));
    return { key, control, read, elements: [label, control, description] };
  };
  const contentField = () => (content === null ? [] : [fieldOf(name, content, true)]);
  const properties = content?.properties;
  /** @param {string} key */
  const isListedAsRequired = (key) => content?.required?.includes(key) ?? false;
  // An object has a field for each property. Other content is one field, and a variant without content has none.
  const fields = properties
    ? fieldNames(content, order).map((key) => fieldOf(key, properties[key], isListedAsRequired(key)))
    : contentField();
  const changed = () => {
    if (content === null) return show(JSON.stringify(name));
    // Clear the old errors. `read` sets those that still apply.
    for (const { control } of fields) control.setCustomValidity("");
    const json = properties ? objectText(fields.map(({ key, read }) => [key, read()])) : fields[0].read();
    show(isWrapped ? objectText([[name, json]]) : (json ?? "null"));
  };
  changed();
  const elements = fields.flatMap((field) => field.elements);
  return create("div", { class: "fields", oninput: changed }, elements);
}
