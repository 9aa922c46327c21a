// Clears the *leftovers* of an index with totals: the entries and totals that an earlier version of the module has
// stored under its name. The *totals* of an index are stored counts and sums of its entries (totals.ts).
//
// Say that version 1 has the totals, version 2 lacks them, and version 3 has them again. Version 2 changes the entries,
// but not the totals. So version 3 can trust neither. It deletes both, and fills the index from nothing.
//
// Clearing takes many steps. Meanwhile a *marker* is stored, whose value is the next key to delete. The key of the
// marker is the prefix of the index's totals. While an index with totals has a marker, and is *staged* (filled in the
// background), writes to the table do not update it.

import { Refusal } from "../errors.ts";
import { type Bytes, host } from "../runtime.ts";
import { type Budget, visit } from "./budget.ts";
import { type IndexDescription, prefixOf } from "./collection.ts";
import { firstKey } from "./cursor.ts";
import { put, remove } from "./store.ts";
import { isValueOfEntry, prefixOfTotals } from "./totals.ts";

/** Stores the marker if there are leftovers. Call this unless the previous version has kept the index up to date. */
export function beginClearing({ name, totals }: IndexDescription): void {
  const marker = prefixOfTotals(name);
  // Old totals are leftovers even if the index has no totals now. Old entries alone are leftovers only if it has some.
  const hasOldTotals = firstKey(marker) !== undefined;
  const hasOldEntries = totals !== undefined && firstKey(prefixOf(name)) !== undefined;
  if (hasOldTotals || hasOldEntries) put(marker, prefixOf(name));
}

export function isClearing(index: string): boolean {
  return host.has(prefixOfTotals(index));
}

/** Deletes leftovers until the budget ends. Returns true if none are left. */
export function continueClearing(index: string, budget: Budget): boolean {
  const marker = prefixOfTotals(index);
  const from = host.get(marker);
  if (from === undefined) return true;
  const next = deleteWithTotals(index, from, budget, (value) => checkValueOfEntry(index, value));
  if (next === undefined) remove(marker);
  else put(marker, next);
  return next === undefined;
}

/**
 * Deletes the entries of a collection or index, and then its totals, from the stored key `from` on. Returns the key at
 * which to continue, if the budget ends first. `checkValue` can refuse to delete an entry.
 */
export function deleteWithTotals(
  name: string,
  from: Bytes,
  budget: Budget,
  checkValue?: (value: Bytes) => void,
): Bytes | undefined {
  const totals = prefixOfTotals(name);
  const areEntriesDeleted = from.startsWith(totals);
  if (!areEntriesDeleted) {
    const next = visit(prefixOf(name), from, budget, (key, value) => {
      checkValue?.(value);
      remove(key);
    });
    if (next !== undefined) return next;
  }
  return visit(totals, from, budget, remove);
}

/** Throws if a value under the name of an index belongs to another collection of the same name. */
export function checkValueOfEntry(index: string, value: Bytes): void {
  if (isValueOfEntry(value)) return;
  const message = `the index ${index} has the name of another collection: rename the index`;
  throw new Refusal(Refusal.MALFORMED_STATE, message);
}
