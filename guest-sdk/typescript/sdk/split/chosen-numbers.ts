// Finds the collections in which two partitions could choose the same number for a row
// (specified in guest-sdk/src/split/chosen_numbers.rs).

import { refusalOf } from "../errors.ts";
import { checkConfirmed, hashOf, partitioning, storedPlace } from "../place.ts";
import { registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import { DESCENDING } from "../store/cursor.ts";
import type { OwnedKeys } from "./declarations.ts";
import { calledById, forwardOf } from "./forwards.ts";
import { follow, idsOf, ownerOfEntry, partitionKeyIn, type Trail } from "./owners.ts";

/** The number of rows, from the largest key down, that show how a collection gets its numbers. */
const SAMPLED_ROWS = 32;

/** Returns the name under which `perPartition` confirms the numbers of a collection. */
export const numbersPart = ({ name }: OwnedKeys) => `numbers ${name}`;

/** Returns true if the module may choose the numbers of these rows, and nothing says that they are unique. */
export function mayChooseNumbers(rows: OwnedKeys): boolean {
  if (!rows.hasNumberedRows || typeof rows.rule !== "function") return false;
  return !rows.isNumbered && !calledById.has(rows) && !partitioning.confirmed.includes(numbersPart(rows));
}

/** Returns true if the number with this hash is the id of a followed row, as for the payment of an order. */
export const isBorrowed = (hash: number, { ids }: Trail) => ids.some((id) => id.hash === hash);

/** Returns the parts whose last rows have a number that `count` partitions would separate from its owner. */
export function partsWithChosenNumbers(count: number): string[] {
  const parts = [];
  for (const rows of registry.owned) {
    if (rows.kind === "rows" && mayChooseNumbers(rows) && hasChosenNumber(rows, count)) {
      parts.push(numbersPart(rows));
    }
  }
  return parts;
}

function hasChosenNumber(rows: OwnedKeys, count: number): boolean {
  const entries = host.scan(rows.keys.prefix, rows.keys.end, DESCENDING, SAMPLED_ROWS);
  let isChosen = false;
  for (let at = 0; at < entries.length && !isChosen; at += 2) {
    // Other checks report an unreadable row or a wrong owner.
    refusalOf(() => {
      const key = rows.keys.decode(entries[at] as Bytes);
      // An earlier split has accepted a number that has a forward.
      if (idsOf(rows, key).some((id) => forwardOf(id) !== undefined)) return;
      const hash = hashOf(partitionKeyIn(rows, key) as string);
      const trail = follow(ownerOfEntry(rows, key, entries[at + 1] as Bytes));
      isChosen = !isBorrowed(hash, trail) && (trail.hash ?? hash) % count !== hash % count;
    });
  }
  return isChosen;
}

/** Throws if a module with unconfirmed parts is being activated on one of several partitions. */
export function checkActivation(): void {
  const count = partitioning.hasStrictKeys ? (storedPlace()?.count ?? 1) : 1;
  if (count > 1) checkConfirmed([...partitioning.unconfirmed, ...partsWithChosenNumbers(count)]);
}
