// Describes a type for the check before a deployment (specified in host/upgrade/src/description.rs).
//
// The host compares the stored types of two modules, to find data that the new one would lose or reinterpret. Both
// libraries describe them in the same small language, `StoredType`. This file translates a JSON Schema to it.

import { Definitions, type JsonSchema } from "../../types/definitions.ts";
import { timestamp } from "../../types/numbers.ts";
import type { AnyType } from "../../types/type.ts";

/** A field or variant. Its first name is the current one, and the others are aliases. */
type Member = [names: string[], type: StoredType];

export type StoredType =
  | string
  | { optional: StoredType }
  | { list: StoredType }
  | { map: [StoredType, StoredType] }
  | { tuple: StoredType[] }
  | { fields: Member[] }
  | { variants: Member[] }
  | { union: StoredType[] };

/** The function that returns the schema of a named type. It also serves as the identity of that type. */
type Source = (definitions: Definitions) => JsonSchema;

/** A part that is nested deeper than this is described as `any`. */
const DEPTH_MAX = 30;
/** After this many named types have been inlined, the others are described as `any`. */
const NAMED_MAX = 5000;

/** Inlines each named type instead of referring to it. A recursive use becomes `{}`, the schema of any JSON. */
class Inlining extends Definitions {
  /** The named types around the current one. */
  private readonly outer: Source[] = [];
  private count = 0;

  override refer(_name: string, schema: Source): JsonSchema {
    if (schema === TIMESTAMP) return { type: "timestamp" };
    if (this.outer.includes(schema)) return {};
    this.count++;
    if (this.count > NAMED_MAX) return {};
    this.outer.push(schema);
    const inlined = schema(this);
    this.outer.pop();
    return inlined;
  }
}

/**
 * Returns the `Source` of a named type. The type does not expose it, but its `schema` passes it to `refer`. So this
 * calls `schema` with a fake `Definitions`, whose `refer` hands the function back.
 */
function sourceOf(named: AnyType): unknown {
  const recorder = { refer: (_name: string, source: Source) => ({ source }) };
  return named.schema(recorder as never).source;
}

/** Identifies `t.timestamp()`. Its name would not do, because a module may call a type of its own "Timestamp". */
const TIMESTAMP = sourceOf(timestamp);

export function storedType(type: AnyType): StoredType {
  return convert(storedSchema(type), 0);
}

/** The smallest and the largest value of the integers at each field path, such as `.seats`. */
type Limits = Record<string, [min: number, max: number]>;

/** Returns the fields `value`, `formats` and `limits` of a collection's description. */
export function storedValue(type: AnyType): {
  value: StoredType;
  formats: Record<string, string>;
  limits: Limits;
} {
  const schema = storedSchema(type);
  const parts = Object.entries((schema.properties ?? { "": schema }) as Record<string, JsonSchema>);
  const dates = parts.filter(([, part]) => isDate(part)).map(([name]) => [name, "date"]);
  const limits: Limits = {};
  addLimits(schema, "", 0, limits);
  return { value: convert(schema, 0), formats: Object.fromEntries(dates), limits };
}

function addLimits(schema: JsonSchema, path: string, depth: number, limits: Limits): void {
  if (depth > DEPTH_MAX) return;
  const { minimum, maximum, properties = {}, additionalProperties } = schema;
  if (typeof minimum === "number" && typeof maximum === "number") {
    // The variants of a union share their path.
    const [min, max] = limits[path] ?? [minimum, maximum];
    limits[path] = [Math.min(min, minimum), Math.max(max, maximum)];
  }
  const add = (part: unknown, inner: string) => {
    if (part instanceof Object) addLimits(part as JsonSchema, inner, depth + 1, limits);
  };
  for (const part of [schema.anyOf, schema.prefixItems, schema.items].flat()) add(part, path);
  for (const [name, field] of Object.entries(properties as object)) add(field, `${path}.${name}`);
  add(additionalProperties, `${path}.*`);
}

function storedSchema(type: AnyType): JsonSchema {
  // A type has one schema for values that clients send, and one for values that they have "received". The second one
  // describes what the module writes, and so also what it stores. In it, a field with a default is always present.
  return type.schema(new Inlining("received"));
}

/** Returns true for a date, which may be optional. */
function isDate(schema: JsonSchema): boolean {
  if (!Array.isArray(schema.anyOf)) return schema.format === "date";
  const variants = (schema.anyOf as JsonSchema[]).filter(({ type }) => type !== "null");
  return variants.length > 0 && variants.every(isDate);
}

function convert(schema: JsonSchema, depth: number): StoredType {
  const inner = (part: unknown) => convert(part as JsonSchema, depth + 1);
  if (depth > DEPTH_MAX) return "any";
  if (Array.isArray(schema.anyOf)) return { union: schema.anyOf.map(inner) };
  if (Array.isArray(schema.type)) return { union: schema.type.map((type) => inner({ ...schema, type })) };
  switch (schema.type) {
    case "object":
      if (schema.properties) return { fields: convertFields(schema, depth + 1) };
      return { map: ["string", inner(schema.additionalProperties)] };
    case "array":
      return Array.isArray(schema.prefixItems)
        ? { tuple: schema.prefixItems.map(inner) }
        : { list: inner(schema.items) };
    case "string":
      return convertString(schema);
    case "integer":
      // "uint64" becomes "u64", and "int8" becomes "i8".
      return (schema.format as string).replace("uint", "u").replace("int", "i");
    case "number":
      return "f64";
    case "boolean":
      return "bool";
    default:
      return (schema.type as string | undefined) ?? "any";
  }
}

function convertFields(object: JsonSchema, depth: number): Member[] {
  const properties = object.properties as Record<string, JsonSchema>;
  const required = object.required as string[];
  return Object.entries(properties).map(([name, field]) => {
    const aliases = (field["x-aliases"] ?? []) as string[];
    const type = convert(field, depth);
    // `optional` means that the stored JSON may lack the field. That is rare, because the module stores `undefined` as
    // `null`. It leaves a field out only if its type allows both `undefined` and `null`, to tell the two apart.
    return [[name, ...aliases], required.includes(name) ? type : { optional: type }];
  });
}

function convertString(schema: JsonSchema): StoredType {
  const literals = ("const" in schema ? [schema.const] : schema.enum) as string[] | undefined;
  // A literal is a variant without content, as in an enum of Rust.
  if (literals) return { variants: literals.map((literal) => [[literal], "null"]) };
  if (schema.format === "uuid") return "uuid";
  return schema.contentEncoding ? "bytes" : "string";
}

/** Returns the types of the parts of a key, with nested tuples flattened. */
export function keyFields(type: AnyType): string[] {
  return keyFieldsOf(type.schema(new Inlining("received")));
}

function keyFieldsOf(schema: JsonSchema): string[] {
  if (Array.isArray(schema.prefixItems)) return schema.prefixItems.flatMap(keyFieldsOf);
  // `convert` would call a date a "string". That fits a value, but a date in a key has an encoding of its own.
  if (schema.format === "date") return ["date"];
  const stored = convert(schema, 0);
  // `null` has no bytes in a key.
  if (stored === "null") return [];
  // An enum is encoded like a string.
  return [typeof stored === "string" ? stored : "string"];
}
