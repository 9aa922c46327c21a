// Reads the schema of a module: its commands and queries, their fields and their results.
// The schema is JSON Schema. A variant is one alternative of a payload type, such as the command `add`.

/** @import { CallKind, Schema, Type } from "./types.js" */

/** Limits the recursion, because types can contain themselves. */
const DEPTH_MAX = 8;

/**
 * @typedef {object} Variant
 * @property {string} name
 * @property {string} description
 * @property {string} [returns] The name of the variant with which the module replies.
 * @property {Type | null} content Null if the name is the whole payload.
 * @property {boolean} isWrapped The payload is `{ name: content }`, and not only the content.
 */

/**
 * Follows a reference to a named type.
 * @param {Schema} schema
 * @param {Type | undefined} type
 * @returns {Type}
 */
export function resolve(schema, type, depth = 0) {
  const name = /^#\/\$defs\/(.+)$/.exec(type?.$ref ?? "")?.[1];
  if (!name || depth > DEPTH_MAX) return type ?? {};
  return { ...resolve(schema, schema.$defs?.[name], depth + 1), ...type, $ref: undefined };
}

/**
 * Lists the variants of a payload. A response is the reply to a command, and an answer is the reply to a query.
 * A variant is a bare name (`"reset"`), a wrapped value (`{"add": 5}`), or an object, which may have a tag
 * (`{"type": "add", "n": 5}`).
 * @param {Schema} schema
 * @param {CallKind | "response" | "answer"} kind
 * @returns {Variant[]}
 */
export function variants(schema, kind) {
  const type = resolve(schema, schema[kind]);
  const choices = type.oneOf ?? type.anyOf;
  const isUnion = Boolean(choices);
  return (choices ?? [type]).flatMap((choice) => variantsOf(schema, resolve(schema, choice), kind, isUnion));
}

/**
 * Lists the variants in one alternative of a payload.
 * @param {Schema} schema
 * @param {Type} choice
 * @param {string} kind
 * @param {boolean} isUnion False if the payload is one plain type. Even a single property is then a field.
 * @returns {Variant[]}
 */
function variantsOf(schema, choice, kind, isUnion) {
  const { description = "", "x-returns": returns } = choice;
  const bareNames = (choice.enum ?? [choice.const]).filter((word) => typeof word === "string");
  if (bareNames.length > 0) {
    return bareNames.map((name) => ({ name, description, returns, content: null, isWrapped: false }));
  }

  const properties = Object.entries(choice.properties ?? {});
  if (properties.length === 0) return [];
  const tag = properties.map(([, property]) => property.const).find((value) => typeof value === "string");
  const isWrapped = isUnion && properties.length === 1 && tag === undefined;
  if (isWrapped) {
    const [[name, content]] = properties;
    return [{ name, description, returns, content: resolve(schema, content), isWrapped: true }];
  }
  // An object is named after its tag, or else after the kind of the payload.
  return [{ name: tag ?? kind, description, returns, content: choice, isWrapped: false }];
}

/**
 * Returns the field names of an object, if possible in the order in which the module declares them. Only the
 * list `required` keeps this order, while `properties` is sorted by name.
 * @param {Type} type
 * @param {string[]} first Names whose order is known.
 */
export function fieldNames({ properties = {}, required = [] }, first = []) {
  const names = new Set([...first, ...required, ...Object.keys(properties)]);
  return [...names].filter((name) => Object.hasOwn(properties, name));
}

/**
 * Returns a small value of a type.
 * @param {Schema} schema
 * @param {Type | undefined} written The type as the schema has it, which may be a reference.
 * @returns {unknown}
 */
export function example(schema, written, depth = 0) {
  const type = resolve(schema, written);
  /** @param {Type | undefined} part */
  const inner = (part) => (depth < DEPTH_MAX ? example(schema, part, depth + 1) : null);
  const choice = (type.oneOf ?? type.anyOf)?.[0];
  if (choice) return inner(choice);
  if (type.const !== undefined || type.enum) return type.const ?? type.enum?.[0];
  const name = [type.type].flat()[0];
  // A tuple has the types of its elements in `prefixItems`. Any other array may be empty.
  if (name === "array") return (type.prefixItems ?? []).map(inner);
  if (name === "object") {
    return Object.fromEntries((type.required ?? []).map((key) => [key, inner(type.properties?.[key])]));
  }
  if (name === "integer" || name === "number") return type.minimum ?? 0;
  if (name === "boolean") return false;
  return name === "string" ? "" : null;
}

/**
 * Returns the first part of a value that does not fit its type, or undefined. It checks only kinds, fixed values and
 * the ranges of numbers.
 * @param {Schema} schema
 * @param {Type | undefined} written
 * @param {any} value
 * @param {string} path The field path of the value, such as `order.items[0]`.
 * @returns {{ path: string, expected: string } | undefined}
 */
export function findMismatch(schema, written, value, path) {
  const type = resolve(schema, written);
  const mismatch = { path, expected: `the type \`${typeText(schema, written, 1)}\`` };
  const choices = type.oneOf ?? type.anyOf;
  if (choices)
    return choices.every((choice) => findMismatch(schema, choice, value, path)) ? mismatch : undefined;
  const fixedValues = type.const === undefined ? type.enum : [type.const];
  if (fixedValues && !fixedValues.includes(value)) return mismatch;
  const kind = value === null ? "null" : Array.isArray(value) ? "array" : typeof value;
  const fits = (/** @type {string} */ name) =>
    name === kind || (name === "integer" && Number.isInteger(value));
  if (type.type && ![type.type].flat().some(fits)) return mismatch;
  if (kind === "number") {
    if (value < (type.minimum ?? -Infinity)) return { path, expected: `at least ${type.minimum}` };
    if (value > (type.maximum ?? Infinity)) return { path, expected: `at most ${type.maximum}` };
  }
  if (kind === "array") {
    /** @type {(item: unknown, at: number) => ReturnType<typeof findMismatch>} */
    const check = (item, at) =>
      findMismatch(schema, type.prefixItems?.[at] ?? type.items, item, `${path}[${at}]`);
    return value.map(check).find(Boolean);
  }
  if (kind !== "object") return undefined;
  const names = fieldNames(type).filter((name) => name in value || type.required?.includes(name));
  return names
    .map((name) => findMismatch(schema, type.properties?.[name], value[name], `${path}.${name}`))
    .find(Boolean);
}

/**
 * Writes a type as in TypeScript, such as `{ id: integer, owner?: User }`. A named type shows its fields only at
 * `depth` 0, and otherwise its name.
 * @param {Schema} schema
 * @param {Type | undefined} written
 * @returns {string}
 */
export function typeText(schema, written, depth = 0) {
  if (written?.$ref && depth > 0) return written.$ref.replace(/.*\//, "");
  const type = resolve(schema, written);
  /** @param {Type | undefined} part */
  const inner = (part) => typeText(schema, part, depth + 1);
  if (type.const !== undefined) return JSON.stringify(type.const);
  if (type.enum) return type.enum.map((value) => JSON.stringify(value)).join(" | ");
  const choices = type.oneOf ?? type.anyOf;
  if (choices) return choices.map(inner).join(" | ");
  // In JSON Schema, `type` is one name or a list, such as `["string", "null"]`.
  const jsonTypes = [type.type ?? "any"].flat();
  return jsonTypes.map((jsonType) => jsonTypeText(type, jsonType, inner)).join(" | ");
}

/**
 * Writes one of the JSON types that `type` allows, such as `array`.
 * @param {Type} type
 * @param {string} jsonType
 * @param {(part: Type | undefined) => string} inner Writes the type of an element or field.
 */
function jsonTypeText(type, jsonType, inner) {
  if (jsonType === "array" && type.prefixItems) return `[${type.prefixItems.map(inner).join(", ")}]`;
  if (jsonType === "array") return `Array<${inner(type.items)}>`;
  if (jsonType !== "object" || !type.properties) return jsonType;
  const fields = fieldNames(type).map((name) => {
    const optionalMark = type.required?.includes(name) ? "" : "?";
    return `${name}${optionalMark}: ${inner(type.properties?.[name])}`;
  });
  return `{ ${fields.join(", ")} }`;
}

/**
 * Writes the type of the result of the command or query `variant`. The first of these that exists is used:
 * 1. The variant of the reply that `variant.returns` names.
 * 2. The type that `schema.results` lists under the name of the command or query.
 * 3. The type of all replies.
 * @param {Schema} schema
 * @param {CallKind} kind
 * @param {Variant} [variant]
 */
export function resultText(schema, kind, variant) {
  const replyKind = kind === "command" ? "response" : "answer";
  const reply = variants(schema, replyKind).find(({ name }) => name === variant?.returns);
  if (!reply) return typeText(schema, schema.results?.[kind]?.[variant?.name ?? ""] ?? schema[replyKind]);
  if (reply.content === null) return JSON.stringify(reply.name);
  const content = typeText(schema, reply.content);
  return reply.isWrapped ? `{ ${reply.name}: ${content} }` : content;
}
