// Brings the collections up to date when the module replaces another version
// (specified in guest-sdk/src/store/migration/activation.rs).
//
// Suppose that version 1 has the index `byDate` of the table `orders`, and version 2 adds the index `byCustomer`:
//
// 1. The host calls `describeIndexes` of version 1. The result, its *description*, lists `byDate` as up to date.
// 2. The host finds that version 2 computes the same entries for `byDate`, and adds that to the description. An index
//    with both records is *valid*.
// 3. The host passes the description to `prepare` of version 2. That function leaves `byDate` alone, and fills
//    `byCustomer` from the rows. With many rows, this takes several calls, or *steps*.

import { NIL_SESSION } from "../../context.ts";
import { registry } from "../../registry.ts";
import { type Bytes, host } from "../../runtime.ts";
import { checkActivation } from "../../split/chosen-numbers.ts";
import { BAD } from "../../types/mismatch.ts";
import { t } from "../../types/t.ts";
import type { IndexDescription, PreviousIndexes } from "../collection.ts";
import { startSchedules } from "../jobs/schedules.ts";
import { sessionAfter } from "../session-hooks.ts";
import { isClearing } from "../table/leftovers.ts";
import { checkRemovedIndexes, markRemovedIndexes, removedIndexes } from "../table/removed-indexes.ts";
import { continueLater } from "../table/table-background.ts";
import { forgetEarlierRebuilds, forgetRebuilds } from "../table/table-record.ts";

/** Takes the place of the table in the records that the host adds to a description. */
const VALID = "quorate.valid";

/**
 * Encodes one record of a description, such as `["orders", "orders-by-date", false]`: the table, its index, and whether
 * the index is unique. The next three functions each write one kind of record.
 */
const INDEX = t.tuple(t.string(), t.string(), t.boolean()).key;

/**
 * Describes an index that is up to date. If the index also stores counts or sums, its *totals*, their kind is appended
 * to the name of the table, as in "orders\0sum".
 */
function encodeKept(table: string, { name, isUnique, totals }: IndexDescription): Bytes {
  return INDEX.encode([totals ? `${table}\0${totals.label}` : table, name, isUnique]);
}

/**
 * Returns the record that ends a description. It tells the next version that it may add totals to an existing index,
 * because this module could still read that index after a rollback. Release 0.1.3 and older cannot, and leave it out.
 */
function encodeKnowsTotals(): Bytes {
  return INDEX.encode(["", "", false]);
}

/** Describes an index that is still being filled in the background. The empty table name marks it as incomplete. */
function encodeFilling({ name }: IndexDescription): Bytes {
  return INDEX.encode(["", name, false]);
}

/** Takes the place of the table in a second record of an incomplete index, which has its options. */
const resumable = (table: string) => `\0${table}`;

/** Tells the next version which indexes this one keeps up to date. */
export function describeIndexes(): Bytes {
  const descriptions = registry.collections.flatMap((collection) => {
    const { kept = [], filling = [] } = collection.describeIndexes?.() ?? {};
    return [
      ...kept.map((index) => encodeKept(collection.name, index)),
      ...filling.map((index) => encodeFilling(index) + encodeKept(resumable(collection.name), index)),
    ];
  });
  return descriptions.length === 0 ? "" : descriptions.join("") + encodeKnowsTotals();
}

/** Tells operators what the tables do in the background. */
export function describeBackgroundWork(): Bytes {
  const tables = registry.collections.flatMap((collection) => collection.background?.describe() ?? []);
  for (const table of removedIndexes())
    tables.push({ table, work: null, duplicates: [], "removed-index": true });
  return host.toUtf8(JSON.stringify(tables));
}

/** Reads the result of the previous module's `describeIndexes`. */
export function readDescription(description: Bytes): PreviousIndexes {
  const listed = new Set<Bytes>();
  const all: { table: string; name: string }[] = [];
  const reader = { bytes: description, at: 0 };
  for (let index = INDEX.decode(reader); index !== BAD; index = INDEX.decode(reader)) {
    const [table, name] = index;
    listed.add(INDEX.encode(index));
    if (table !== VALID && name !== "") all.push({ table: table.split("\0", 1)[0] as string, name });
  }
  const isConfirmed = (name: string) => listed.has(INDEX.encode([VALID, name, false]));
  const isValid = (table: string, index: IndexDescription) =>
    isConfirmed(index.name) && listed.has(encodeKept(table, index)) && !isClearing(index.name);
  return {
    all,
    isValid,
    isResumable: (table, index) => isValid(resumable(table), index),
    isFilling: (index) => listed.has(encodeFilling(index)),
    // An existing index must not gain totals if the previous module could not read it again after a rollback.
    preventsTotals: ({ name }) =>
      all.some((index) => index.name === name) && !listed.has(encodeKnowsTotals()),
  };
}

/**
 * Lets the collections fill their indexes, from `cursor` on, until the budget of one step is used up. Returns the cursor
 * for the next step, or `undefined` if all collections are prepared.
 *
 * A cursor is the position of a collection in four bytes, followed by its own position. It is empty at first.
 */
function prepareCollections(previous: PreviousIndexes, cursor: Bytes): Bytes | undefined {
  const first = cursor === "" ? 0 : Number(host.fromIntegerKey(cursor, 0, 4, false));
  for (const [position, collection] of registry.collections.entries()) {
    if (position < first) continue;
    const fromKey = position === first ? cursor.slice(4) : "";
    const nextKey = collection.prepare?.(previous, fromKey);
    if (nextKey !== undefined) return `${host.toIntegerKey(position, 4, false)}${nextKey}`;
  }
  return undefined;
}

/**
 * Runs one step of the preparation. The result for the host has one of these forms:
 *
 * - The byte 2 and a cursor: another step is needed, to which the host passes this cursor.
 * - The byte 0: the preparation has ended.
 * - The bytes 0 and 1, and the first stored session id, if any: it has ended, and the module asks which sessions exist.
 */
export function prepare(description: Bytes, cursor: Bytes): Bytes {
  // On one of several partitions, this refuses a module that is not ready for partitions (../../place.ts).
  checkActivation();
  const previous = readDescription(description);
  if (cursor === "") {
    checkRemovedIndexes();
    forgetEarlierRebuilds();
  }
  const nextCursor = prepareCollections(previous, cursor);
  if (nextCursor !== undefined) return `\x02${nextCursor}`;

  forgetRebuilds();
  markRemovedIndexes(previous);
  // The timer of any table clears them. Choose a table of the previous module, which then knows it after a rollback.
  if (removedIndexes().length > 0) continueLater(previous.all.find(({ table }) => table !== "")?.table ?? "");
  const { collections } = registry;
  // All collections are prepared, so they may now set their timers.
  for (const collection of collections) collection.activate?.(previous);
  startSchedules();
  // This module may have a shorter retention than the previous one.
  for (const retention of registry.feeds) retention.setTimer();
  // A collection of jobs stores the sessions of its workers. It may have missed some that began or ended under the
  // other version, so ask the host about them (session-hooks.ts).
  const followsSessions = collections.some((collection) => collection.sessionsPrefix !== undefined);
  return followsSessions ? `\0\x01${sessionAfter(NIL_SESSION)}` : "\0";
}
