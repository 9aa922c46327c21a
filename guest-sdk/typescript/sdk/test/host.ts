// The functions of the runtime (../host.d.ts) with which a collection reads a key, written for Node.js. They let the
// rules of a test use the module's own code for its keys, values and row upgrades.

import { toHex } from "../bytes.ts";
import { type Bytes, host } from "../runtime.ts";
import { Kind } from "../types/shape.ts";
import { parse, stringify } from "./json.ts";

const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

let lookUp: ((key: Bytes) => Bytes | undefined) | undefined;

/** Runs `read`, in which the collections find their stored values with `get`. */
export function withStore<T>(get: (key: Bytes) => Bytes | undefined, read: () => T): T {
  lookUp = get;
  try {
    return read();
  } finally {
    lookUp = undefined;
  }
}

/** Adds the hyphens to the 32 digits of a UUID. */
export function hyphenated(hex: string): string {
  return hex.replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

function get(key: Bytes): Bytes | undefined {
  if (lookUp) return lookUp(key);
  throw new TypeError(
    "a test reads a collection only through the state of a step, as in step.after.get(rows, key)",
  );
}

const toUtf8 = (text: string): Bytes => Buffer.from(text).toString("latin1");
const fromUtf8 = (bytes: Bytes): string => UTF8.decode(Buffer.from(bytes, "latin1"));
/** A signed integer is stored with this added to it, so that negative numbers sort first. */
const biasOf = (width: number, isSigned: boolean) => (isSigned ? 1n << BigInt(8 * width - 1) : 0n);

Object.assign(host, {
  get,
  has: (key) => get(key) !== undefined,
  callPure: (work, argument) => work(argument),
  toUtf8,
  fromUtf8,
  fromJson: (json) => parse(fromUtf8(json)),
  toJsonWithin: (value) => toUtf8(stringify(value)),
  toStringKey: (text) => `${toUtf8(text).replaceAll("\0", "\0\xff")}\0\x01`,
  toIntegerKey(value, width, isSigned) {
    const digits = (BigInt(value) + biasOf(width, isSigned)).toString(16).padStart(2 * width, "0");
    return Buffer.from(digits, "hex").toString("latin1");
  },
  fromIntegerKey(bytes, offset, width, isSigned) {
    const value = BigInt(`0x${toHex(bytes.slice(offset, offset + width))}`) - biasOf(width, isSigned);
    return Number.isSafeInteger(Number(value)) ? Number(value) : value;
  },
  // These two may give up, and the library then converts the key itself. It relies on them only to decode a UUID.
  toKeyAs: () => undefined,
  fromKeyAs(shape, bytes, offset) {
    const isUuid = shape[0] === Kind.uuid && bytes.length === offset + 16;
    return isUuid ? hyphenated(toHex(bytes.slice(offset))) : undefined;
  },
} satisfies Partial<QuorateHost>);
