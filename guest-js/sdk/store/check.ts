// Decodes all stored data before a deployment, to prove that the new module can read it
// (specified in host/core/src/data_check.rs).
//
// The host calls `checkData` with the empty key. The call decodes up to 1000 entries, each with the type of its
// collection, and returns the key at which the next call begins. This repeats until the returned key is empty.

import { Refusal, refusalOf } from "../errors.ts";
import { isLibraryKey } from "../place.ts";
import { registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import { Budget, STEP_BYTES } from "./budget.ts";
import type { Collection } from "./collection.ts";
import { NOTES } from "./duplicates.ts";
import { after } from "./store.ts";
import { rowText } from "./stored.ts";
import { RECORDS } from "./table-record.ts";
import { TOTALS } from "./totals.ts";

const ENTRIES_MAX = 1000;
/** The name of an unknown collection is cut to this length. */
const NAME_BYTES_MAX = 64;

/**
 * Decodes one part of the data, from the key `start` on. Throws a `Refusal` at the first entry that is invalid.
 *
 * `isPrepared` is true if the new module has filled its indexes, so that they can be checked too. It is false if they
 * may be incomplete, as for rows that the old module has written during the check.
 */
export function checkData(start: Bytes, isPrepared: boolean): Bytes {
  const owners = ownersByName();
  // Scans to the end of the store (""), without flags. In the result, keys and values alternate.
  const entries = host.scan(start, "", 0, ENTRIES_MAX);
  const budget = new Budget(STEP_BYTES);
  const unknown = new Set<Bytes>();
  let decoded = 0;
  // Stays empty only if the scan has found nothing, which ends the check.
  let next = "";
  for (let at = 0; at < entries.length && !budget.isSpent; at += 2) {
    const key = entries[at] as Bytes;
    const value = entries[at + 1] as Bytes;
    // A key begins with the name of its collection or index, and a zero byte. Without that byte, it has no owner.
    const name = key.split("\0", 1)[0] as Bytes;
    const owner = name === key ? undefined : owners.get(name);
    next = after(key);
    budget.spend(value.length);
    if (!owner) {
      if (!belongsToLibrary(key)) unknown.add(name.slice(0, NAME_BYTES_MAX));
      continue;
    }
    // The entry of an index has the index's name, and its table as the owner.
    const isIndexEntry = name !== owner.name;
    if (isIndexEntry && !isPrepared) continue;
    checkEntry(owner, name, key, value);
    if (isPrepared) owner.checkIndexes?.(key, value, budget);
    decoded++;
  }
  // The result: the number of decoded entries, the next key with its length, and the names of unknown collections.
  const unknownNames = [...unknown].join("\0");
  return host.toLittleEndian(decoded, 4) + host.toLittleEndian(next.length, 4) + next + unknownNames;
}

/** Decodes one entry of the collection or index `name`. Adds the row's key to a refusal. */
function checkEntry(owner: Collection, name: Bytes, key: Bytes, value: Bytes): void {
  const refusal = refusalOf(() => owner.checkEntry(key, value));
  if (!refusal) return;
  const row = rowText(name, key);
  const where = row === "" ? "" : `, at the key ${row}`;
  throw new Refusal(refusal.code, refusal.message + where);
}

/** Returns the collections by their own names, and by the names of their indexes. */
function ownersByName(): Map<string, Collection> {
  const owners = new Map<string, Collection>();
  for (const collection of registry.collections) {
    owners.set(collection.name, collection);
    for (const index of collection.indexes) owners.set(index.name, collection);
  }
  return owners;
}

/** Returns true if the library uses the key for its own bookkeeping, such as the totals of an index. */
function belongsToLibrary(key: Bytes): boolean {
  return isLibraryKey(key) || [RECORDS, NOTES, TOTALS].some((prefix) => key.startsWith(prefix));
}
