// Clears the *leftovers* of an index with totals: the entries and totals that an earlier version of the module has
// stored under its name. The *totals* of an index are stored counts and sums of its entries (totals.ts).
//
// Say that version 1 declares the index with totals, version 2 without, and version 3 with totals again. Version 2
// changes the entries, so the old totals no longer match them. Version 3 deletes both, and fills the index again.
//
// Clearing can take many steps, each with a *budget* that limits its work. Between them, a stored *marker* has the next
// key to delete. The marker's own key is `prefixOfTotals(index)`, with nothing appended.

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
  // `firstKey` looks for any key with this prefix. Old totals must go even if the index has no totals now.
  const hasOldTotals = firstKey(marker) !== undefined;
  // If the index has totals now, its old entries must go too, because no total counts them.
  const hasOldEntries = totals !== undefined && firstKey(prefixOf(name)) !== undefined;
  // Clearing begins with the entries, so the first key to delete is their prefix.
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
  // If an earlier step has stopped among the totals, it has already deleted all entries.
  const areEntriesDeleted = from.startsWith(totals);
  if (!areEntriesDeleted) {
    const next = visit(prefixOf(name), from, budget, (key, value) => {
      checkValue?.(value);
      remove(key);
    });
    if (next !== undefined) return next;
  }
  // If `from` is still the key of an entry, `visit` ignores it, and begins at the first total.
  return visit(totals, from, budget, remove);
}

/** Throws unless the value can be that of an index entry, so that clearing spares a collection with the same name. */
export function checkValueOfEntry(index: string, value: Bytes): void {
  if (isValueOfEntry(value)) return;
  const message = `the index ${index} has the name of another collection: rename the index`;
  throw new Refusal(Refusal.MALFORMED_STATE, message);
}
