// The reason why a value does not have a type. A check returns `BAD` and leaves the reason here: unions
// try several types, and an exception for each would be slow.

import { inspect } from "../inspect.ts";

export const BAD: unique symbol = Symbol("bad");
export type Bad = typeof BAD;

export const NO_SUCH_FIELD = "no such field";

const SHOWN_CHARS_MAX = 60;

export interface Mismatch {
  expected: string;
  value: unknown;
  /** The fields and indexes that lead to the value, such as `lines.0.price`. */
  path: string;
  /** True if a literal was expected, so that another variant of a union is probably meant. */
  isTag: boolean;
}

let last: Mismatch = { expected: "", value: undefined, path: "", isTag: false };

export function mismatch(expected: string, value: unknown, isTag = false): Bad {
  last = { expected, value, path: "", isTag };
  return BAD;
}

/** Notes that the last mismatch is inside this field or index. */
export function inside(field: string | number): Bad {
  last.path = last.path === "" ? `${field}` : `${field}.${last.path}`;
  return BAD;
}

export function lastMismatch(): Mismatch {
  return last;
}

export function restore(earlier: Mismatch): Bad {
  last = earlier;
  return BAD;
}

/** Describes the last mismatch. */
export function reason(): string {
  const { expected, value, path } = last;
  if (expected === NO_SUCH_FIELD) return `unknown field \`${path}\``;
  const isField = !/(^|\.)\d*$/.test(path);
  if (value === undefined && isField) return `missing field \`${path}\``;
  const shown = inspect(typeof value === "string" ? value.slice(0, SHOWN_CHARS_MAX) : value, 0);
  const got = shown.length > SHOWN_CHARS_MAX ? `${shown.slice(0, SHOWN_CHARS_MAX)}...` : shown;
  return `expected ${expected}, but got ${got}${path === "" ? "" : `, in the field \`${path}\``}`;
}

/** Returns the exception for the last mismatch, in a value that the module itself has made. */
export function wrongType(what: string): TypeError {
  return new TypeError(`${what} has the wrong type: ${reason()}`);
}
