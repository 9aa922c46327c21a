// JSON with exact numbers. `JSON.parse` and `JSON.stringify` would round integers above 2^53.

import { dateOf, isInteger, microsOf } from "./dates.ts";
import { randomDigits } from "./platform.ts";
import { ADVICE, QuorateError } from "./errors.ts";

/** A type of the module, as far as it tells integers from floats. `wide` may exceed 2^53. */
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
  | ["object", [name: string, shape: JsonShape, isRequired: boolean][], others?: JsonShape];

/** True if wide integers have the type `bigint`. */
const EXACT: boolean = false;
const SHAPES: Record<string, JsonShape> = {};

function shapeOf(name: string): JsonShape {
  return SHAPES[name] ?? "any";
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

function has(object: Record<string, unknown>, name: string): boolean {
  return Object.getOwnPropertyDescriptor(object, name) !== undefined && object[name] !== undefined;
}

/** Parses JSON. Every integer becomes a `bigint`. */
function parse(text: string): unknown {
  let mark = "";
  const marked = text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g, (token) => {
    if (!/^(0|-?[1-9]\d*)$/.test(token)) return token;
    mark ||= randomDigits();
    return `"${mark}${token}"`;
  });
  try {
    if (mark === "") return JSON.parse(text);
    return JSON.parse(marked, (_, value) =>
      typeof value === "string" && value.startsWith(mark) ? BigInt(value.slice(32)) : value,
    );
  } catch {
    throw new QuorateError("http", `the response is not JSON: ${text}`, "unknown");
  }
}

/** Gives each integer of a parsed value the type that the module declares. `applied` is for errors. */
function decode(value: unknown, declared: JsonShape, applied: "yes" | "no" = "yes"): unknown {
  const shape = select(value, declared);
  if (shape === "date" && isInteger(value)) return dateOf(value, applied);
  if (typeof value === "bigint") {
    const isSafe = Number.isSafeInteger(Number(value));
    if (shape === "float" || (isSafe && !(EXACT && shape === "wide"))) return Number(value);
    if (EXACT) return value;
    throw largeNumber(value, applied);
  }
  const part = (item: unknown, key: number | string) => decode(item, partOf(shape, key), applied);
  if (Array.isArray(value)) return value.map(part);
  if (!isObject(value)) return value;
  return Object.fromEntries(Object.entries(value).map(([name, it]) => [name, part(it, name)]));
}

/** Writes JSON. `applied` is for errors. */
function encode(given: unknown, declared: JsonShape, applied: QuorateError["applied"]): string {
  if (given instanceof Date && select(given, declared) === "date") return microsOf(given, applied);
  const { toJSON } = (isObject(given) ? given : {}) as { toJSON?: unknown };
  const value: unknown = typeof toJSON === "function" ? toJSON.call(given) : given;
  const shape = select(value, declared);
  if (shape === "date") return microsOf(value, applied);
  if (typeof value === "bigint") return String(value);
  if (typeof value === "number") {
    if (!Number.isFinite(value)) {
      throw new QuorateError("invalid-payload", `JSON has no number ${value}`, applied);
    }
    if (!Number.isInteger(value)) return String(value);
    if (shape === "integer" || shape === "wide") {
      if (!Number.isSafeInteger(value)) throw largeNumber(value, applied);
      return String(value);
    }
    // These forms tell the module that the number is a float.
    if (!Number.isSafeInteger(value)) return value.toExponential();
    if (shape === "float" && Object.is(value, -0)) return "-0.0";
    return EXACT && shape === "float" ? `${value}.0` : String(value);
  }
  if (Array.isArray(value)) {
    return `[${Array.from(value, (item, at) => encode(item, partOf(shape, at), applied))}]`;
  }
  if (!isObject(value)) return JSON.stringify(value) ?? "null";
  const fields = Object.entries(value)
    .filter(([, it]) => it !== undefined && typeof it !== "function")
    .map(([name, it]) => `${JSON.stringify(name)}:${encode(it, partOf(shape, name), applied)}`);
  return `{${fields}}`;
}

function largeNumber(value: number | bigint, applied: QuorateError["applied"]): QuorateError {
  const remedy = EXACT ? "pass a `bigint`" : "`quorate generate ts --exact` uses `bigint`";
  const message = `the integer ${value} is too large for a \`number\`; ${remedy}`;
  return new QuorateError("large-number", message, applied);
}

/** Returns the shape of an item or a field. */
function partOf(shape: JsonShape, key: number | string): JsonShape {
  if (typeof shape === "string") return "any";
  if (shape[0] === "list") return shape[1];
  if (shape[0] === "tuple") return shape[1][Number(key)] ?? "any";
  if (shape[0] !== "object") return "any";
  return shape[1].find(([name]) => name === key)?.[1] ?? shape[2] ?? "any";
}

/** Follows names, and returns the variant of a union that describes `value` best. */
function select(value: unknown, shape: JsonShape): JsonShape {
  if (typeof shape === "string") return shape;
  if (shape[0] === "named") return select(value, shapeOf(shape[1]));
  if (shape[0] !== "union") return shape;
  const find = (isStrict: boolean) => shape[1].find((variant) => fits(value, variant, isStrict));
  return select(value, find(true) ?? find(false) ?? "any");
}

/** Without `isStrict`, unknown fields and the kind of a number do not matter. */
function fits(value: unknown, shape: JsonShape, isStrict: boolean): boolean {
  const isNumber = typeof value === "number" || typeof value === "bigint";
  if (shape === "any") return true;
  if (shape === "null") return value === null;
  if (shape === "date") return value instanceof Date || (isStrict ? isInteger(value) : isNumber);
  if (shape === "float") return isStrict ? typeof value === "number" : isNumber;
  if (shape === "integer" || shape === "wide") {
    if (!isNumber || !isStrict) return isNumber;
    if (Object.is(value, -0)) return false;
    if (shape === "wide" && typeof value === "bigint") return true;
    return Number.isSafeInteger(Number(value)) && !(EXACT && shape === "wide");
  }
  if (typeof shape === "string") return typeof value === shape;
  if (shape[0] === "constant") return value === shape[1];
  if (shape[0] === "named") return fits(value, shapeOf(shape[1]), isStrict);
  if (shape[0] === "union") return shape[1].some((variant) => fits(value, variant, isStrict));
  if (shape[0] !== "object") {
    if (!Array.isArray(value)) return false;
    if (shape[0] === "tuple" && shape[1].length !== value.length) return false;
    return value.every((item, at) => fits(item, partOf(shape, at), isStrict));
  }
  if (!isObject(value) || value instanceof Date) return false;
  const [, fields, others] = shape;
  const unknown = Object.keys(value).filter(
    (key) => has(value, key) && !fields.some(([name]) => name === key),
  );
  return (
    fields.every(([name, , isRequired]) => !isRequired || has(value, name)) &&
    fields.every(([name, field]) => !has(value, name) || fits(value[name], field, isStrict)) &&
    unknown.every((key) => (others === undefined ? !isStrict : fits(value[key], others, isStrict)))
  );
}

function variantOf(result: unknown, name: string | undefined): unknown {
  if (name === undefined) return result;
  if (result === name) return undefined;
  if (isObject(result) && has(result, name)) return result[name];
  const message = `expected \`${name}\`, not ${encode(result, "any", "yes")}${ADVICE}`;
  throw new QuorateError("other-module", message, "yes");
}

export { decode, encode, isObject, parse, SHAPES, shapeOf, variantOf };
