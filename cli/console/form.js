// A form for the commands and queries of a module, made from its schema.

import { create } from "/elements.js";

/** Follows a reference to a named type. */
function resolve(schema, type) {
  const name = /^#\/\$defs\/(.+)$/.exec(type?.$ref ?? "")?.[1];
  return name ? { ...resolve(schema, schema.$defs[name]), ...type, $ref: undefined } : type;
}

/** Returns `{ name, description, content }` for each variant. `content` is null if it has no fields. */
function variants(schema, kind) {
  const type = resolve(schema, schema[kind]);
  return (type.oneOf ?? type.anyOf ?? [type]).flatMap((variant) => {
    const { properties, description = "" } = variant;
    const words = variant.enum ?? (variant.const === undefined ? [] : [variant.const]);
    if (words.length > 0) return words.map((name) => ({ name, description, content: null }));
    return Object.entries(properties ?? {}).map(([name, content]) => ({
      name,
      description,
      content: resolve(schema, content),
    }));
  });
}

/** Returns the type of a field that a simple input can have: `string`, `integer`, `number` or `boolean`. */
function simpleType(field) {
  const types = [field.type].flat().filter((type) => type !== "null");
  const isSimple = types.length === 1 && ["string", "integer", "number", "boolean"].includes(types[0]);
  return isSimple ? types[0] : null;
}

/** Creates the input of a field. `read` returns its JSON text, or undefined if it is empty. */
function input(schema, name, content, isRequired, changed) {
  const field = resolve(schema, content);
  const type = simpleType(field);
  const properties = { name, oninput: changed, autocomplete: "off", spellcheck: "false" };
  const element = create("input", type === "boolean" ? { ...properties, type: "checkbox" } : properties);
  const read = () => {
    if (type === "boolean") return String(element.checked);
    if (element.value === "" && !isRequired) return undefined;
    if (type === "string") return JSON.stringify(element.value);
    if (element.value === "") return "null";
    // Other values are JSON. Their text is only checked, because JavaScript would round numbers.
    JSON.parse(element.value);
    return element.value.trim();
  };
  const hint = [type ?? "JSON", isRequired ? "" : "optional", field.description ?? ""].filter(Boolean).join(", ");
  const label = create("label", {}, create("span", {}, name, create("small", {}, ` ${hint}`)), element);
  return { label, name, read };
}

/**
 * Fills an element with a form for one kind, `command` or `query`. Calls `show` with the JSON text after
 * each change. An invalid value leaves the text as it is.
 */
export function fillForm(element, schema, kind, show) {
  const choices = variants(schema, kind);
  const description = create("p", { class: "soft" });
  const fields = create("div", { class: "fields" });
  const open = (choice) => {
    const { name, content } = choice;
    description.textContent = choice.description;
    const isObject = content?.properties !== undefined;
    const inputs = [];
    const changed = () => {
      try {
        const values = inputs.map((input) => [input.name, input.read()]).filter(([, value]) => value !== undefined);
        const object = (entries) => `{${entries.map(([key, json]) => `${JSON.stringify(key)}:${json}`)}}`;
        const whole = isObject ? object(values) : values[0]?.[1];
        show(content === null ? JSON.stringify(name) : object([[name, whole]]));
      } catch {
        // The user is still typing.
      }
    };
    if (isObject) {
      const required = content.required ?? [];
      const each = ([key, type]) => input(schema, key, type, required.includes(key), changed);
      inputs.push(...Object.entries(content.properties).map(each));
    } else if (content !== null) {
      inputs.push(input(schema, name, content, true, changed));
    }
    fields.replaceChildren(...inputs.map(({ label }) => label));
    changed();
  };
  const select = create(
    "select",
    { "aria-label": kind, onchange: () => open(choices[select.selectedIndex]) },
    choices.map(({ name }) => create("option", {}, name)),
  );
  element.replaceChildren(select, description, fields);
  open(choices[0]);
}
