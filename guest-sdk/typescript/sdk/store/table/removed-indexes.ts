// Clears the indexes that the module no longer declares, while commands run
// (specified in guest-sdk/src/store/table/removed_indexes.rs).

import { Refusal } from "../../errors.ts";
import { registry } from "../../registry.ts";
import { type Bytes, host } from "../../runtime.ts";
import type { PreviousIndexes } from "../collection.ts";
import { firstKey, KEYS_ONLY } from "../cursor.ts";
import { past, put } from "../store.ts";
import { firstDuplicates, NOTES } from "./duplicates.ts";
import { beginClearing, isClearing } from "./leftovers.ts";
import { prefixOfTotals, TOTALS } from "./totals.ts";

/** Returns the removed indexes that are not cleared yet. */
export function removedIndexes(): string[] {
  return namesUnder(TOTALS).filter((name) => kindOf(name) !== "index" && isClearing(name));
}

/** Takes over the unfinished clearing of earlier modules. Throws if a collection of this module has to wait for it. */
export function checkRemovedIndexes(): void {
  for (const name of removedIndexes()) {
    const marker = prefixOfTotals(name);
    const next = host.get(marker) as Bytes;
    if (!next.startsWith(`${name}\0`)) continue;
    if (!host.has(next)) {
      // A module that ignores the marker has changed the keys, so they may be its data now. Go on with the notes.
      put(marker, `${NOTES}${name}\0`);
    } else if (kindOf(name) !== undefined) {
      throw stillClearing(name);
    }
  }
}

/** Begins to clear the previous module's indexes whose names this module does not use. */
export function markRemovedIndexes(previous: PreviousIndexes): void {
  // The previous module does not describe a staged index with duplicates.
  const undescribed = namesUnder(NOTES).filter((name) => firstDuplicates(`${name}\0`, 1).length > 0);
  for (const { table, name } of [...previous.all, ...undescribed.map((name) => ({ table: "", name }))]) {
    const hasDroppedTable =
      table !== "" && kindOf(table) === undefined && firstKey(`${table}\0`) !== undefined;
    if (kindOf(name) === undefined && !hasDroppedTable) beginClearing(name);
  }
}

export function stillClearing(index: string): Refusal {
  const advice = "wait for that, or delete it in a migration";
  return new Refusal(Refusal.WORK_PENDING, `the removed index ${index} is not cleared yet: ${advice}`);
}

function kindOf(name: string): string | undefined {
  return registry.stored.find((stored) => stored.name === name && stored.kind !== "timers")?.kind;
}

/** Returns the names of the indexes that have totals or notes under this prefix. */
function namesUnder(prefix: Bytes): string[] {
  const names = [];
  const firstFrom = (start: Bytes) => host.scan(start, past(prefix), KEYS_ONLY, 1)[0];
  for (let key = firstFrom(prefix); key !== undefined;) {
    const name = key.slice(prefix.length).split("\0", 1)[0] as string;
    names.push(name);
    key = firstFrom(`${prefix}${name}\x01`);
  }
  return names;
}
