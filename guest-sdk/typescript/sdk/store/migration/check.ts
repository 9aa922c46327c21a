// Decodes all stored data before a deployment, to prove that the new module can read it
// (specified in host/core/src/data_check.rs).
//
// The host calls `checkData` with the empty key. The call decodes up to 1000 entries, each with the type of its
// collection, and returns the key at which the next call begins. This repeats until the returned key is empty.

import { FunctionFailed, malformedPayload, Refusal } from "../../errors.ts";
import { isLibraryKey } from "../../place.ts";
import { registry } from "../../registry.ts";
import { type Bytes, host } from "../../runtime.ts";
import { FEED_RECORDS } from "../feed/log.ts";
import { after, past } from "../store.ts";
import { NOTES } from "../table/duplicates.ts";
import { isClearing } from "../table/leftovers.ts";
import { RECORDS } from "../table/table-record.ts";
import { TOTALS } from "../table/totals.ts";
import { atRow } from "./stored.ts";

const ENTRIES_MAX = 1000;
/** The name of an unknown collection is cut to this length. */
const NAME_BYTES_MAX = 64;

/** Decodes one part of the data, from the key `start` on. Throws a `Refusal` at the first entry that is invalid. */
export function checkData(start: Bytes): Bytes {
  // Scans to the end of the store (""), without flags. In the result, keys and values alternate.
  const entries = host.scan(start, "", 0, ENTRIES_MAX);
  const unknown = new Set<Bytes>();
  let decoded = 0;
  // Stays empty only if the scan has found nothing, which ends the check.
  let next = "";
  let at = 0;
  // Each round handles the entries of one collection.
  while (at < entries.length) {
    const first = entries[at] as Bytes;
    // A key begins with the name of its collection or index, and a zero byte. Without that byte, it has no owner.
    const name = first.split("\0", 1)[0] as Bytes;
    const hasName = name !== first;
    const owner = hasName ? registry.collections.find((collection) => collection.name === name) : undefined;
    const end = hasName ? past(`${name}\0`) : `${first}\0`;
    const firstAt = at;
    try {
      for (; at < entries.length && (entries[at] as Bytes) < end; at += 2) {
        owner?.checkEntry(entries[at] as Bytes, entries[at + 1] as Bytes);
      }
    } catch (error) {
      throw atRow(name, entries[at] as Bytes, error);
    }
    next = after(entries[at - 2] as Bytes);
    if (owner) decoded += (at - firstAt) / 2;
    else if (hasName && isIndex(name)) next = end;
    else if (!belongsToLibrary(first)) unknown.add(name.slice(0, NAME_BYTES_MAX));
  }
  // The result: the number of decoded entries, the next key with its length, and the names of unknown collections.
  const unknownNames = [...unknown].join("\0");
  return host.toLittleEndian(decoded, 4) + host.toLittleEndian(next.length, 4) + next + unknownNames;
}

/**
 * Applies the tests of a write to rows of a table, except for uniqueness, and returns their entries in all indexes. In
 * `rows` and in the result, stored keys and values alternate, and each follows its length in four bytes.
 */
export function listEntries(table: string, rows: Bytes): Bytes {
  const entries = registry.collections.find(({ name }) => name === table)?.listEntries?.(rows);
  if (entries === undefined) throw malformedPayload("check", `the module has no table ${table}`);
  return entries;
}

/** Changes the code of a failed function, because the host answers `MALFORMED_STATE` with advice about types. */
export function errorOfCheck(error: unknown): unknown {
  return error instanceof FunctionFailed ? new Refusal(Refusal.NOT_ENCODABLE, error.message) : error;
}

/** Returns true if the module declares this index, or is clearing it. */
function isIndex(name: string): boolean {
  const isDeclared = registry.collections.some(({ indexes }) => indexes.some((index) => index.name === name));
  return isDeclared || (name.length <= NAME_BYTES_MAX && isClearing(name));
}

/** Returns true if the library uses the key for its own bookkeeping, such as the totals of an index. */
function belongsToLibrary(key: Bytes): boolean {
  return isLibraryKey(key) || [RECORDS, NOTES, TOTALS, FEED_RECORDS].some((prefix) => key.startsWith(prefix));
}
