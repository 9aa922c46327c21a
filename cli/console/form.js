// A form for the commands and queries of a module, made from its schema.

import { create } from "/elements.js";

/** Follows a reference to a named type. */
function resolve(schema, type) {
  const name = /^#\/\$defs\/(.+)$/.exec(type?.$ref ?? "")?.[1];
  return name ? { ...resolve(schema, schema.$defs[name]), ...type, $ref: undefined } : type;
}

/** Returns `{ name, description, returns, content }` for each variant. `content` is null if it has no fields. */
function variants(schema, kind) {
  const type = resolve(schema, schema[kind]) ?? {};
  return (type.oneOf ?? type.anyOf ?? [type]).flatMap((variant) => {
    const { properties, description = "", "x-returns": returns } = variant;
    const words = variant.enum ?? (variant.const === undefined ? [] : [variant.const]);
    if (words.length > 0) return words.map((name) => ({ name, description, returns, content: null }));
    return Object.entries(properties ?? {}).map(([name, content]) => ({
      name,
      description,
      returns,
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

/** Writes a type as in TypeScript. Only the outermost named type is written out. */
function typeText(schema, written, isInner = false) {
  if (written?.$ref && isInner) return written.$ref.split("/").pop();
  const type = resolve(schema, written) ?? {};
  const inner = (part) => typeText(schema, part, true);
  if (type.const !== undefined) return JSON.stringify(type.const);
  if (type.enum) return type.enum.map((value) => JSON.stringify(value)).join(" | ");
  const choices = type.oneOf ?? type.anyOf;
  if (choices) return choices.map((choice) => typeText(schema, choice, isInner)).join(" | ");
  const field = ([name, part]) => `${name}${type.required?.includes(name) ? "" : "?"}: ${inner(part)}`;
  const text = (name) => {
    if (name === "array") return type.prefixItems ? `[${type.prefixItems.map(inner).join(", ")}]` : `Array<${inner(type.items)}>`;
    return name === "object" && type.properties ? `{ ${Object.entries(type.properties).map(field).join(", ")} }` : name;
  };
  return [type.type ?? "any"].flat().map(text).join(" | ");
}

/** Returns the type of the result of a command or query. */
function resultText(schema, kind, { name, returns }) {
  const results = kind === "command" ? "response" : "answer";
  const tagged = variants(schema, results).find((variant) => variant.name === returns);
  if (tagged?.content === null) return JSON.stringify(returns);
  if (tagged) return `{ ${returns}: ${typeText(schema, tagged.content)} }`;
  return typeText(schema, schema.results?.[kind]?.[name] ?? schema[results]);
}

/** Lists the named errors of the module, if it has any. */
function errorList(schema) {
  const item = ({ name, code, description, fields }) => {
    const hasFields = Object.keys(fields?.properties ?? {}).length > 0;
    const type = create("code", {}, hasFields ? `${name} ${typeText(schema, fields)}` : name);
    return create("li", {}, type, ` code ${code}${description ? `: ${description}` : ""}`);
  };
  if (!schema.errors?.length) return [];
  return [create("details", { class: "soft" }, create("summary", {}, "Errors"), create("ul", {}, schema.errors.map(item)))];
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
  const result = create("code", {});
  const fields = create("div", { class: "fields" });
  const open = (choice) => {
    const { name, content } = choice;
    description.textContent = choice.description;
    result.textContent = resultText(schema, kind, choice);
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
  const types = [create("p", { class: "soft" }, "Returns ", result), ...errorList(schema)];
  if (choices.length === 0) {
    // The payload is no enum, so there is only the field for JSON.
    result.textContent = resultText(schema, kind, {});
    element.replaceChildren(...types);
    return;
  }
  element.replaceChildren(select, description, fields, ...types);
  open(choices[0]);
}
