// Reads and writes JSON without losing the precision of numbers.
//
// `JSON.parse` rounds integers above 2^53, and `JSON.stringify` cannot write a `bigint`. Neither tells
// the float 1.0 from the integer 1. So each value is converted together with its *shape*, a small
// description of the type that the module declares for it.
//
// A received value goes through `parse`, which makes every integer a `bigint`, and then through
// `decode`, which gives each integer its final type. A value to be sent goes through `encode`.
//
// The parameter `applied` is only copied into errors. It tells the program if its command took effect.

import { dateOf, isInteger, microsOf } from "./dates.ts";
import { ADVICE, QuorateError } from "./errors.ts";
import { type ModuleTypes, NO_TYPES } from "./module-types.ts";
import { randomDigits } from "./platform.ts";

/** A type of the module. A `wide` integer may exceed 2^53. A `named` shape is a key of `ModuleTypes.shapes`. */
type JsonShape =
  | "any"
  | "null"
  | "boolean"
  | "string"
  | "float"
  | "integer"
  | "wide"
  | "date"
  | ["constant", string]
  | ["named", string]
  | ["list", JsonShape]
  | ["tuple", JsonShape[]]
  | ["union", JsonShape[]]
  | ObjectShape;

/** `otherKeys` is the shape of the values whose keys are not among the fields. */
type ObjectShape = [kind: "object", fields: FieldShape[], otherKeys?: JsonShape];
type FieldShape = [name: string, shape: JsonShape, isRequired: boolean];

function shapeOf(types: ModuleTypes, name: string): JsonShape {
  return types.shapes[name] ?? "any";
}

/**
 * Returns the shape of the result of the command or query at `path`, such as `/set`. If the module
 * declares none for it, returns the common shape of all responses or answers.
 */
function resultShape(types: ModuleTypes, kind: "response" | "answer", path: string): JsonShape {
  return types.shapes[kind + path] ?? shapeOf(types, kind);
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** A field that is inherited or `undefined` does not count. */
function hasField(object: Record<string, unknown>, name: string): boolean {
  return Object.getOwnPropertyDescriptor(object, name) !== undefined && object[name] !== undefined;
}

/**
 * Matches a number in JSON, or a run of other text, in which a string counts whole so that its digits
 * are skipped. Long runs save calls, and their limit saves the stack.
 */
const RUN_OR_NUMBER = /(?:[^"\d-]|"[^"\\]*(?:\\.[^"\\]*)*"){1,200}|-?\d[\d.eE+-]*/g;
const JSON_INTEGER = /^(0|-?[1-9]\d*)$/;
/**
 * Matches each *doubtful* number, which `JSON.parse` may round, or turn from a float into an integer: a very
 * large one, and one such as `1.0`, `0.99999999999999999`, `1e3` or `-0`. It also matches a few harmless texts.
 */
const DOUBTFUL_NUMBER =
  /(?:^|[:,[])\s*(?:-0\b|-?(?:9\d{15}|\d{17}|\d{10}\d*\.|\d+\.(?:0+\b|0{6}|9{6})|[\d.]+[eE]))/;

/** Parses JSON. Every integer becomes a `bigint`. */
function parse(text: string): unknown {
  try {
    if (!DOUBTFUL_NUMBER.test(text)) return withExactNumbers(JSON.parse(text), undefined);
    // To get past `JSON.parse` unchanged, each whole number becomes a string that begins with a random mark.
    const mark = randomDigits();
    const marked = text.replace(RUN_OR_NUMBER, (token) => {
      return isWholeNumber(token) ? `"${mark}${token}"` : token;
    });
    return withExactNumbers(JSON.parse(marked), mark);
  } catch {
    throw new QuorateError("http", `the response is not JSON: ${text}`, "unknown");
  }
}

/** Returns true for an integer, and for a float that `JSON.parse` would turn into one. */
function isWholeNumber(token: string): boolean {
  if (!/^-?\d/.test(token)) return false;
  return JSON_INTEGER.test(token) || Number.isInteger(Number(token));
}

/** Turns each integer into a `bigint`, and restores each marked number, in place. A reviver is far slower. */
function withExactNumbers(value: unknown, mark: string | undefined): unknown {
  if (typeof value === "number") return Number.isInteger(value) ? BigInt(value) : value;
  if (typeof value === "string") {
    if (mark === undefined || !value.startsWith(mark)) return value;
    const number = value.slice(mark.length);
    return JSON_INTEGER.test(number) ? BigInt(number) : JSON.parse(number);
  }
  if (Array.isArray(value)) return value.map((item) => withExactNumbers(item, mark));
  if (!isObject(value)) return value;
  for (const name of Object.keys(value)) {
    const field = value[name];
    if (mark !== undefined || typeof field !== "string")
      value[name] = withExactNumbers(field, mark);
  }
  return value;
}

/** Gives each integer of a parsed value the type that the module declares. */
function decode(
  types: ModuleTypes,
  value: unknown,
  declared: JsonShape,
  applied: "yes" | "no" = "yes",
): unknown {
  const shape = selectShape(types, value, declared);
  if (shape === "date" && isInteger(value)) return dateOf(value, applied);
  if (typeof value === "bigint") return decodeInteger(value, shape);
  if (Array.isArray(value)) {
    return value.map((item, position) => decode(types, item, innerShape(shape, position), applied));
  }
  if (!isObject(value)) return value;
  // Several live queries may share the parsed value, so each gets a copy.
  const fields = { ...value };
  for (const name of Object.keys(fields)) {
    const field = fields[name];
    // A string is the same in each shape.
    if (typeof field !== "string")
      fields[name] = decode(types, field, innerShape(shape, name), applied);
  }
  return fields;
}

function decodeInteger(value: bigint, shape: JsonShape): number | bigint {
  if (shape === "float") return Number(value);
  // An integer of an unknown type stays a `bigint` if a `number` would round it.
  return shape === "wide" || !Number.isSafeInteger(Number(value)) ? value : Number(value);
}

/** Writes JSON. */
function encode(
  types: ModuleTypes,
  given: unknown,
  declared: JsonShape,
  applied: QuorateError["applied"],
): string {
  // A date is sent as microseconds. This comes first, because `toJSON` would make it a string.
  if (given instanceof Date && selectShape(types, given, declared) === "date") {
    return microsOf(given, applied);
  }
  const toJson = isObject(given) ? (given as { toJSON?: unknown }).toJSON : undefined;
  const value = typeof toJson === "function" ? toJson.call(given) : given;
  const shape = selectShape(types, value, declared);
  if (shape === "date") return microsOf(value, applied);
  if (typeof value === "bigint") return String(value);
  if (typeof value === "number") return encodeNumber(value, shape, applied);
  if (Array.isArray(value)) {
    // Unlike `map`, `Array.from` also visits the holes of an array.
    const items = Array.from(value, (item, position) => {
      return encode(types, item, innerShape(shape, position), applied);
    });
    return `[${items.join(",")}]`;
  }
  if (!isObject(value)) return JSON.stringify(value) ?? "null";
  const fields: string[] = [];
  for (const [name, field] of Object.entries(value)) {
    if (field === undefined || typeof field === "function") continue;
    fields.push(
      `${JSON.stringify(name)}:${encode(types, field, innerShape(shape, name), applied)}`,
    );
  }
  return `{${fields.join(",")}}`;
}

function encodeNumber(value: number, shape: JsonShape, applied: QuorateError["applied"]): string {
  if (!Number.isFinite(value)) {
    throw new QuorateError("invalid-payload", `JSON has no number ${value}`, applied);
  }
  if (!Number.isInteger(value)) return String(value);
  if (shape === "integer" || shape === "wide") {
    if (!Number.isSafeInteger(value)) throw largeNumber(value, applied);
    return String(value);
  }
  // This is a whole number that is not declared as an integer. The module would read plain digits as an
  // integer, so write `1e+21`, `-0.0` and `1.0`.
  if (!Number.isSafeInteger(value)) return value.toExponential();
  if (shape === "float" && Object.is(value, -0)) return "-0.0";
  if (shape === "float") return `${value}.0`;
  return String(value);
}

function largeNumber(value: number, applied: QuorateError["applied"]): QuorateError {
  const message = `the integer ${value} is too large for a \`number\`; pass a \`bigint\``;
  return new QuorateError("large-number", message, applied);
}

/** Returns the shape of an item of an array, or of a field of an object. */
function innerShape(shape: JsonShape, key: number | string): JsonShape {
  if (typeof shape === "string") return "any";
  switch (shape[0]) {
    case "list":
      return shape[1];
    case "tuple":
      return shape[1][Number(key)] ?? "any";
    case "object": {
      const [, fields, otherKeys = "any"] = shape;
      const field = fields.find(([name]) => name === key);
      return field === undefined ? otherKeys : field[1];
    }
    default:
      return "any";
  }
}

/**
 * A `strict` match demands the right kind of number, and no unknown fields. A `loose` match ignores
 * both.
 */
type ShapeMatch = "strict" | "loose";

/**
 * Resolves a `named` shape. Of a union, picks the first variant that `value` fits strictly, or else the
 * first that it fits loosely.
 */
function selectShape(types: ModuleTypes, value: unknown, shape: JsonShape): JsonShape {
  if (typeof shape === "string") return shape;
  if (shape[0] === "named") return selectShape(types, value, shapeOf(types, shape[1]));
  if (shape[0] !== "union") return shape;
  const [, variants] = shape;
  const best =
    variants.find((variant) => fits(types, value, variant, "strict")) ??
    variants.find((variant) => fits(types, value, variant, "loose"));
  return selectShape(types, value, best ?? "any");
}

function fits(types: ModuleTypes, value: unknown, shape: JsonShape, match: ShapeMatch): boolean {
  if (typeof shape === "string") return fitsScalar(value, shape, match);
  switch (shape[0]) {
    case "constant":
      return value === shape[1];
    case "named":
      return fits(types, value, shapeOf(types, shape[1]), match);
    case "union":
      return shape[1].some((variant) => fits(types, value, variant, match));
    case "object":
      return fitsObject(types, value, shape, match);
    default:
      // The shape is a list or a tuple.
      if (!Array.isArray(value)) return false;
      if (shape[0] === "tuple" && shape[1].length !== value.length) return false;
      return value.every((item, position) => fits(types, item, innerShape(shape, position), match));
  }
}

function fitsScalar(value: unknown, shape: JsonShape & string, match: ShapeMatch): boolean {
  if (shape === "any") return true;
  if (shape === "null") return value === null;
  if (shape === "boolean" || shape === "string") return typeof value === shape;
  if (shape === "date" && value instanceof Date) return true;

  // All remaining shapes are kinds of numbers.
  if (typeof value !== "number" && typeof value !== "bigint") return false;
  if (match === "loose") return true;
  if (shape === "date") return isInteger(value);
  if (shape === "float") return typeof value === "number";
  // Only a float can be -0.
  if (Object.is(value, -0)) return false;
  // A wide integer is always a `bigint`. So a `number` belongs to another variant.
  if (shape === "wide") return typeof value === "bigint";
  return Number.isSafeInteger(Number(value));
}

function fitsObject(
  types: ModuleTypes,
  value: unknown,
  shape: ObjectShape,
  match: ShapeMatch,
): boolean {
  if (!isObject(value) || value instanceof Date) return false;
  const [, fields, otherKeys] = shape;
  const lacksField = fields.some(([name, , isRequired]) => isRequired && !hasField(value, name));
  if (lacksField) return false;
  for (const [name, fieldShape] of fields) {
    if (hasField(value, name) && !fits(types, value[name], fieldShape, match)) return false;
  }

  const unknownKeys = Object.keys(value).filter((key) => {
    return hasField(value, key) && !fields.some(([name]) => name === key);
  });
  if (otherKeys === undefined) return unknownKeys.length === 0 || match === "loose";
  return unknownKeys.every((key) => fits(types, value[key], otherKeys, match));
}

/**
 * Unwraps a result of the form `"name"` or `{ name: content }`. `name` is the variant that the call is
 * declared to return, such as `value` in `{"value":"1"}`. Without a name, the result stays as it is.
 */
function variantOf(result: unknown, name: string | undefined): unknown {
  if (name === undefined) return result;
  if (result === name) return undefined;
  if (isObject(result) && hasField(result, name)) return result[name];
  const message = `expected \`${name}\`, not ${encode(NO_TYPES, result, "any", "yes")}${ADVICE}`;
  throw new QuorateError("other-module", message, "yes");
}

export { decode, encode, isObject, type JsonShape, parse, resultShape, shapeOf, variantOf };
