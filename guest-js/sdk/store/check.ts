// Decodes all stored data before a deployment, to prove that the new module can read it
// (specified in host/core/src/data_check.rs). The host calls `checkData` once for each part of the data.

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
 * Decodes the entries from the key `start` on, up to a limit. Returns the number of decoded entries, the key at which
 * to continue (empty at the end), and the names of unknown collections.
 *
 * `isPrepared` is false if the *preparation*, which repairs indexes (activation.ts), has not run for these entries.
 */
export function checkData(start: Bytes, isPrepared: boolean): Bytes {
  const owners = ownersByName();
  // Scans to the end of the store (""), without flags. In the result, keys and values alternate.
  const entries = host.scan(start, "", 0, ENTRIES_MAX);
  const budget = new Budget(STEP_BYTES);
  const unknown = new Set<Bytes>();
  let decoded = 0;
  let next = "";
  for (let at = 0; at < entries.length && !budget.isSpent; at += 2) {
    const key = entries[at] as Bytes;
    const value = entries[at + 1] as Bytes;
    const name = key.split("\0", 1)[0] as Bytes;
    // A key without a zero byte belongs to no collection.
    const owner = name === key ? undefined : owners.get(name);
    next = after(key);
    budget.spend(value.length);
    if (!owner && !belongsToLibrary(key)) unknown.add(name.slice(0, NAME_BYTES_MAX));
    // Skip the entries of indexes before the preparation, which replaces those that do not fit. Such an entry begins
    // with the name of its index, and not with that of its owner, the table.
    if (!owner || (!isPrepared && name !== owner.name)) continue;
    const refusal = refusalOf(() => owner.checkEntry(key, value));
    if (refusal) {
      const row = rowText(name, key);
      throw new Refusal(refusal.code, refusal.message + (row && `, at the key ${row}`));
    }
    if (isPrepared) owner.checkIndexes?.(key, value, budget);
    decoded++;
  }
  const unknownNames = [...unknown].join("\0");
  return host.toLittleEndian(decoded, 4) + host.toLittleEndian(next.length, 4) + next + unknownNames;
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

/**
 * Returns true for the library's own records: on partitions, on tables, and on the duplicates and totals of indexes.
 */
function belongsToLibrary(key: Bytes): boolean {
  return isLibraryKey(key) || [RECORDS, NOTES, TOTALS].some((prefix) => key.startsWith(prefix));
}
