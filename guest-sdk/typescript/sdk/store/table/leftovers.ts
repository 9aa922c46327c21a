// Clears an index: deletes its entries, its notes about duplicates, and its totals
// (specified in guest-sdk/src/store/table/leftovers.rs).
//
// Clearing can take many steps. Between them, a stored *marker* has the next key to delete. The marker's own key is
// `prefixOfTotals(index)`, with nothing appended.

import { Refusal } from "../../errors.ts";
import { type Bytes, host } from "../../runtime.ts";
import { firstKey, walk } from "../cursor.ts";
import { isStepSpent } from "../migration/budget.ts";
import { past, put, remove } from "../store.ts";
import { NOTES } from "./duplicates.ts";
import { isValueOfEntry, prefixOfTotals } from "./totals.ts";

/** Returns the prefixes of an index's keys, in the order of their deletion. */
function prefixesOf(index: string): Bytes[] {
  return [`${index}\0`, `${NOTES}${index}\0`, prefixOfTotals(index)];
}

/** Stores the marker, unless the index has no keys. */
export function beginClearing(index: string): void {
  const first = prefixesOf(index)
    .map(firstKey)
    .find((key) => key !== undefined);
  if (first !== undefined) put(prefixOfTotals(index), first);
}

export function isClearing(index: string): boolean {
  return host.has(prefixOfTotals(index));
}

/** Deletes keys until the budget ends. Returns true if none are left. */
export function continueClearing(index: string): boolean {
  const marker = prefixOfTotals(index);
  const from = host.get(marker);
  if (from === undefined) return true;
  const next = deleteWithTotals(index, from, removeEntry);
  if (next === undefined) remove(marker);
  else put(marker, next);
  return next === undefined;
}

/**
 * Deletes the entries of a collection or index, and then its notes and totals, from the stored key `from` on. Returns
 * the key at which to continue, if the budget ends first.
 */
export function deleteWithTotals(
  name: string,
  from: Bytes,
  deleteEntry: (key: Bytes, value: Bytes) => void = remove,
): Bytes | undefined {
  const prefixes = prefixesOf(name);
  const current = prefixes.findIndex((prefix) => from.startsWith(prefix));
  for (const [at, prefix] of prefixes.entries()) {
    if (at < current) continue;
    const next = walk(
      at === current ? from : prefix,
      past(prefix),
      isStepSpent,
      at === 0 ? deleteEntry : remove,
    );
    if (next !== undefined) return next;
  }
  return undefined;
}

/** Throws unless the value can be that of an index entry, so that clearing spares a collection with the same name. */
function removeEntry(key: Bytes, value: Bytes): void {
  if (!isValueOfEntry(value)) {
    const message = `the index ${key.split("\0", 1)[0]} has the name of another collection: rename the index`;
    throw new Refusal(Refusal.MALFORMED_STATE, message);
  }
  remove(key);
}
