// Describes a type for the check before a deployment (docs/internals/module-abi.md, "Stored types").

import { Definitions, type JsonSchema } from "../types/definitions.ts";
import { timestamp } from "../types/numbers.ts";
import type { AnyType } from "../types/type.ts";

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

type Source = (definitions: Definitions) => JsonSchema;

/** Deeper parts, and further named ones, are described as `any`. */
const DEPTH_MAX = 30;
const NAMED_MAX = 5000;

/** Puts each named type in its place. A type inside itself becomes any JSON. */
class Inlining extends Definitions {
  private readonly outer: Source[] = [];
  private count = 0;

  override refer(_name: string, schema: Source): JsonSchema {
    if (schema === TIMESTAMP) return { type: "timestamp" };
    if (this.outer.includes(schema) || ++this.count > NAMED_MAX) return {};
    this.outer.push(schema);
    const inlined = schema(this);
    this.outer.pop();
    return inlined;
  }
}

/** A module may give the name "Timestamp" to a type of its own, so only the function identifies ours. */
const TIMESTAMP = timestamp.schema({ refer: (_: string, schema: Source) => ({ schema }) } as never).schema;

export function storedType(type: AnyType): StoredType {
  return convert(type.schema(new Inlining("received")), 0);
}

function convert(schema: JsonSchema, depth: number): StoredType {
  const inner = (part: unknown) => convert(part as JsonSchema, depth + 1);
  if (depth > DEPTH_MAX) return "any";
  if (Array.isArray(schema.anyOf)) return { union: schema.anyOf.map(inner) };
  if (Array.isArray(schema.type)) return { union: schema.type.map((type) => inner({ ...schema, type })) };
  switch (schema.type) {
    case "object": {
      if (!schema.properties) return { map: ["string", inner(schema.additionalProperties)] };
      const fields = Object.entries(schema.properties as Record<string, JsonSchema>);
      const names = (name: string, field: JsonSchema) => [name, ...((field["x-aliases"] ?? []) as string[])];
      // A field is absent only if its type has both `undefined` and `null`.
      const type = (name: string, field: JsonSchema) =>
        (schema.required as string[]).includes(name) ? inner(field) : { optional: inner(field) };
      return { fields: fields.map(([name, field]) => [names(name, field), type(name, field)]) };
    }
    case "array":
      return Array.isArray(schema.prefixItems)
        ? { tuple: schema.prefixItems.map(inner) }
        : { list: inner(schema.items) };
    case "string": {
      const literals = ("const" in schema ? [schema.const] : schema.enum) as string[] | undefined;
      if (literals) return { variants: literals.map((literal) => [[literal], "null"]) };
      if (schema.format === "uuid") return "uuid";
      return schema.contentEncoding ? "bytes" : "string";
    }
    case "integer":
      return (schema.format as string).replace("uint", "u").replace("int", "i");
    case "number":
      return "f64";
    case "boolean":
      return "bool";
    default:
      return (schema.type as string | undefined) ?? "any";
  }
}

/** Returns the types of the fields of a key, without those that have no bytes. */
export function keyFields(type: AnyType): string[] {
  const fieldsOf = (schema: JsonSchema): string[] => {
    if (Array.isArray(schema.prefixItems)) return schema.prefixItems.flatMap(fieldsOf);
    // A date is a string in a value, but not in a key.
    const stored = schema.format === "date" ? "date" : convert(schema, 0);
    return stored === "null" ? [] : [typeof stored === "string" ? stored : "string"];
  };
  return fieldsOf(type.schema(new Inlining("received")));
}
