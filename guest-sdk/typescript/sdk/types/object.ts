// The type `t.object()`: an object with fixed fields. type.ts explains `read`, `write` and `BAD`.

import type { Definitions, JsonSchema } from "./definitions.ts";
import { DROPPED, fit, inexact } from "./fit.ts";
import { BAD, inside, mismatch, NO_SUCH_FIELD } from "./mismatch.ts";
import { objectShape } from "./shape.ts";
import { type AnyType, type Infer, type Presence, Type } from "./type.ts";

export type Fields = Record<string, AnyType>;

type Flat<T> = { [Name in keyof T]: T[Name] } & {};

/**
 * The object with these fields. The *presence* of a field is "required", "optional" or "default". Fields with a
 * presence in `Absent` may be left out.
 */
export type ObjectOf<F extends Fields, Absent extends Presence = "optional"> = Flat<
  { [Name in keyof F as F[Name]["presence"] extends Absent ? never : Name]: Infer<F[Name]> } & {
    [Name in keyof F as F[Name]["presence"] extends Absent ? Name : never]?: Infer<F[Name]>;
  }
>;

/** Tells tsc the fields that a write must have, in a row upgrade or a migration. The method does not exist. */
export interface RequiredFields<Names> {
  "~required"?(names: Names): void;
}

/** The fields that a write to `Collection` must have, as far as tsc knows them. */
export type RequiredBy<Collection> =
  Collection extends RequiredFields<infer Names> ? Extract<Names, string> : never;

/** The names of the fields that have no default, and are neither optional nor nullable. */
export type RequiredNames<F extends Fields> = {
  [Name in keyof F]: [F[Name]["presence"], Extract<Infer<F[Name]>, null | undefined>] extends [
    "required",
    never,
  ]
    ? Name
    : never;
}[keyof F];

/** The conversion of one field, whose name may differ between the module and JSON. */
interface FieldConversion {
  from: string;
  to: string;
  convert: (value: unknown) => unknown;
}

/** A field that JSON may still have under an alias. */
interface Rename {
  old: string;
  name: string;
}

interface Field {
  name: string;
  /** The name in JSON. */
  json: string;
  type: AnyType;
}

export function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/**
 * The content of these classes is not in fields, so they do not count as objects. Otherwise a type with only optional
 * fields would accept a `Map`, and lose all its entries.
 */
const WITHOUT_FIELDS = [Uint8Array, Map, Set, Date, Promise, RegExp];

/** Returns true for an object whose content is in its fields. */
export function hasFields(value: unknown): value is Record<string, unknown> {
  return (
    isObject(value) &&
    (value.constructor === Object || !WITHOUT_FIELDS.some((Class) => value instanceof Class))
  );
}

/** Returns a function that converts the fields of an object in order, either from JSON or to JSON. */
function converter(steps: FieldConversion[]): (value: unknown) => never {
  // A missing field with a name such as `constructor` must not get the value of the prototype.
  const fields = steps.map((step) => ({ ...step, isInherited: step.from in Object.prototype }));
  const known = new Set(steps.map((step) => step.from));
  return (value) => {
    if (!hasFields(value)) return mismatch("an object", value) as never;
    const result: Record<string, unknown> = {};
    // In QuickJS, `for ... of` would take several times as long.
    for (let at = 0; at < fields.length; at++) {
      const { from, to, convert, isInherited } = fields[at] as (typeof fields)[number];
      const converted = convert(isInherited && !Object.hasOwn(value, from) ? undefined : value[from]);
      // `inside` adds the name of this field to the path in the error.
      if (converted === BAD) return inside(from) as never;
      // An absent field gets no property, unless that property must hide one of the prototype.
      if (converted !== undefined || isInherited) result[to] = converted;
    }
    // Unknown fields are usually dropped silently. `fit` has the settings of the running conversion, and two of them
    // need a search for such fields.
    if (fit.isComparing || fit.refusesUnknown) {
      const refused = searchUnknownFields(value, known);
      if (refused !== undefined) {
        mismatch(NO_SUCH_FIELD, value[refused]);
        return inside(refused) as never;
      }
    }
    return result as never;
  };
}

/** Adds each unknown field to `fit.distance`. Stops at the first one that `fit` refuses, and returns its name. */
function searchUnknownFields(value: Record<string, unknown>, known: Set<string>): string | undefined {
  for (const name in value) {
    if (known.has(name) || value[name] === undefined) continue;
    // A union tries its variants, and takes the one with the smallest `distance`: the one that changes the least.
    fit.distance += DROPPED;
    const isToleratedNull = fit.refusesUnknown === "not-null" && value[name] === null;
    if (fit.refusesUnknown && !isToleratedNull) return name;
  }
  return undefined;
}

/** Returns a function that gives fields their current names before it calls `read`. */
function renaming(renames: Rename[], read: (json: unknown) => never): typeof read {
  if (renames.length === 0) return read;
  return (json) => {
    if (!isObject(json)) return read(json);
    const renamed = { ...json };
    for (const { old, name } of renames) {
      if (!Object.hasOwn(json, old)) continue;
      if (Object.hasOwn(renamed, name))
        return mismatch(`only one of \`${name}\` and \`${old}\``, json) as never;
      // `inexact` counts the rename, so that a union prefers a variant that needs none (fit.ts).
      renamed[name] = inexact(json[old]);
      delete renamed[old];
    }
    return read(renamed);
  };
}

/** `jsonName` returns the name of a field in JSON. */
export function object<F extends Fields>(fields: F, jsonName = (name: string) => name): Type<ObjectOf<F>> {
  const all = checkedFields(fields, jsonName);
  const renames = all.flatMap(({ json, type }) => type.aliases.map((old) => ({ old, name: json })));
  const jsonNames = [...all.map(({ json }) => json), ...renames.map(({ old }) => old)];
  const repeated = jsonNames.find((name, at) => jsonNames.indexOf(name) !== at);
  if (repeated !== undefined) throw new TypeError(`two fields have the name or alias ${repeated}`);
  const readSteps = all.map(({ name, json, type }) => ({ from: json, to: name, convert: type.read }));
  const writeSteps = all.map(({ name, json, type }) => ({ from: name, to: json, convert: type.write }));
  return new Type({
    read: renaming(renames, converter(readSteps)),
    write: converter(writeSteps),
    schema: (definitions) => schemaOf(all, definitions),
    shape: objectShape(all.map(({ name, json, type }) => ({ name, json, shape: type.shape }))),
    fieldNames: new Set([...all.map(({ name }) => name), ...jsonNames]),
    fields: new Map(Object.entries(fields)),
    fieldPositions: Object.fromEntries(
      all.flatMap(({ json, type }, at) => [json, ...type.aliases].map((name) => [name, at])),
    ),
  });
}

/** Lists the fields that the author has declared, and throws for an invalid one. */
function checkedFields(fields: Fields, jsonName: (name: string) => string): Field[] {
  const all = Object.entries(fields).map(([name, type]): Field => {
    if (!(type instanceof Type)) throw new TypeError(`the field ${name} needs a type, such as t.string()`);
    if (type.storedName === "__proto__") throw new TypeError("a field cannot have the name __proto__");
    return { name, json: type.storedName ?? jsonName(name), type };
  });
  // In an object literal, `__proto__: type` sets the prototype instead of a field.
  if (Object.hasOwn(fields, "__proto__") || Object.getPrototypeOf(fields) instanceof Type) {
    throw new TypeError("a field cannot have the name __proto__");
  }
  return all;
}

function schemaOf(fields: Field[], definitions: Definitions): JsonSchema {
  const properties = fields.map(({ json, type }) => {
    const schema = type.schema(definitions);
    return [json, type.aliases.length > 0 ? { ...schema, "x-aliases": type.aliases } : schema];
  });
  const isRequired = ({ type }: Field) => {
    // Clients send this object to the module, and may leave out fields that are optional or have a default.
    if (definitions.isSent) return type.presence === "required";
    // The module writes `undefined` as `null`. It leaves a field out only if the type must tell the two apart.
    return !(type.hasNull && type.hasUndefined);
  };
  return {
    type: "object",
    properties: Object.fromEntries(properties),
    required: fields.filter(isRequired).map(({ json }) => json),
  };
}

/** Turns `payOut` into `pay-out`, and `getURL` into `get-url`. */
export function kebabCase(name: string): string {
  return name
    .replace(/([a-z0-9])(?=[A-Z])|([A-Z])(?=[A-Z][a-z])/g, "$1$2-")
    .replaceAll("_", "-")
    .toLowerCase();
}
