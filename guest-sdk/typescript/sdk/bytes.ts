// Conversions of `Bytes`, the library's form of binary data: a string with one character, 0 to 255, for each byte.

import { type Bytes, host } from "./runtime.ts";
import { Kind, type Shape } from "./types/shape.ts";

/** Selects the runtime's conversion for a UUID as a key, which is just its 16 bytes (types/shape.ts). */
const UUID: Shape = [Kind.uuid];
const DIGIT_PAIRS = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"));

/** Returns the length of a string in UTF-8. Limits on keys and values count these bytes. */
export function byteLength(text: string): number {
  return host.toUtf8(text).length;
}

/** Cuts a string to a number of bytes, and replaces halves of surrogate pairs. */
export function truncate(text: string, length: number): string {
  const bytes = host.toUtf8(text.slice(0, length).toWellFormed());
  let end = Math.min(length, bytes.length);
  // A continuation byte of UTF-8 at `end` means that the cut would split a character.
  while (end < bytes.length && (bytes.charCodeAt(end) & 0xc0) === 0x80) end--;
  return host.fromUtf8(bytes.slice(0, end));
}

/** Returns `undefined` if the bytes are not UTF-8. */
export function toText(bytes: Bytes): string | undefined {
  try {
    return host.fromUtf8(bytes);
  } catch (error) {
    if (error instanceof TypeError) return undefined;
    throw error;
  }
}

export function toHex(bytes: Bytes): string {
  let hex = "";
  for (let at = 0; at < bytes.length; at++) hex += DIGIT_PAIRS[bytes.charCodeAt(at)];
  return hex;
}

/** `hex` must be valid: this does not check it. */
export function fromHex(hex: string): Bytes {
  let bytes = "";
  for (let at = 0; at < hex.length; at += 2) {
    bytes += String.fromCharCode(Number.parseInt(hex.slice(at, at + 2), 16));
  }
  return bytes;
}

export function toUuid(bytes: Bytes): string {
  return host.fromKeyAs(UUID, bytes, 0) as string;
}

/** `uuid` must be valid: this does not check it. */
export function fromUuid(uuid: string): Bytes {
  // The runtime converts faster, but may decline. Its last argument is a prefix for the key.
  return host.toKeyAs(UUID, uuid, "") ?? fromHex(uuid.replaceAll("-", ""));
}

export function toArray(bytes: Bytes): Uint8Array {
  const array = new Uint8Array(bytes.length);
  for (let at = 0; at < bytes.length; at++) array[at] = bytes.charCodeAt(at);
  return array;
}

export function fromArray(array: Uint8Array): Bytes {
  let bytes = "";
  // In parts, because the number of arguments of a call is limited.
  for (let at = 0; at < array.length; at += 4096) {
    bytes += Reflect.apply(String.fromCharCode, null, array.subarray(at, at + 4096));
  }
  return bytes;
}

/** QuickJS and Node.js have these functions, but the types of ES2024 lack them. */
const Native = Uint8Array as unknown as {
  fromBase64(text: string): Uint8Array;
  prototype: { toBase64(this: Uint8Array): string };
};

export function toBase64(array: Uint8Array): string {
  return Native.prototype.toBase64.call(array);
}

/** Returns `undefined` unless `text` is base64 as `toBase64` writes it. The library for Rust is equally strict. */
export function fromBase64(text: string): Uint8Array | undefined {
  try {
    const array = Native.fromBase64(text);
    return toBase64(array) === text ? array : undefined;
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error;
    return undefined;
  }
}

/** Formats bytes for an error message. It avoids backslashes, which nodes would escape again. */
export function percentEncoded(bytes: Bytes): string {
  return bytes.replace(/[^\w .@-]/g, (byte) => `%${toHex(byte)}`);
}
