// Brings the collections up to date when the module replaces another version
// (specified in guest-sdk/src/store/activation.rs). The other version may have lacked an index or a whole collection.
//
// The host asks the old module for a *description* of the indexes that it has kept up to date (`describeIndexes`).
// It then passes that description to each step of the new module's preparation (`prepare`).
//
// An index is *kept* if it is up to date. A *staged* index is filled in the background, and may be incomplete.
//
// An index with *totals* also stores counts and sums (totals.ts). This file also has the report on background work for
// operators (`describeBackgroundWork`).

import { NIL_SESSION } from "../context.ts";
import { checkActivation } from "../place.ts";
import { registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import { BAD } from "../types/mismatch.ts";
import { t } from "../types/t.ts";
import { Budget, STEP_BYTES } from "./budget.ts";
import type { IndexDescription, PreviousIndexes } from "./collection.ts";
import { startSchedules } from "./schedules.ts";
import { sessionAfter } from "./session-hooks.ts";

/** The name of a table, the name of its index, and whether the index is unique. */
const INDEX = t.tuple(t.string(), t.string(), t.boolean()).key;

/** For an index with totals, a zero byte and their kind follow the name of the table. */
function encodeKept(table: string, { name, isUnique, totals }: IndexDescription): Bytes {
  return INDEX.encode([totals ? `${table}\0${totals.label}` : table, name, isUnique]);
}

/**
 * Returns the marker that ends a description. It says that the module can take over an index that had totals. The
 * libraries up to 0.1.3 cannot, because they refuse index entries with values.
 */
function encodeKnowsTotals(): Bytes {
  return INDEX.encode(["", "", false]);
}

/** Describes a staged index that is still being filled. The empty table name keeps it apart from the kept indexes. */
function encodeFilling({ name }: IndexDescription): Bytes {
  return INDEX.encode(["", name, false]);
}

/** Tells the next version which indexes this one keeps up to date. */
export function describeIndexes(): Bytes {
  const descriptions = registry.collections.flatMap((collection) => {
    const { kept = [], filling = [] } = collection.describeIndexes?.() ?? {};
    return [...kept.map((index) => encodeKept(collection.name, index)), ...filling.map(encodeFilling)];
  });
  return descriptions.length === 0 ? "" : descriptions.join("") + encodeKnowsTotals();
}

/** Tells operators what the tables do in the background. */
export function describeBackgroundWork(): Bytes {
  const tables = registry.collections.flatMap((collection) => collection.backgroundWork?.() ?? []);
  return host.toUtf8(JSON.stringify(tables));
}

/** Reads the result of the previous module's `describeIndexes`. */
function readDescription(description: Bytes): PreviousIndexes {
  const listed = new Set<Bytes>();
  const names = new Set<string>();
  const reader = { bytes: description, at: 0 };
  for (let index = INDEX.decode(reader); index !== BAD; index = INDEX.decode(reader)) {
    const [, name] = index;
    listed.add(INDEX.encode(index));
    names.add(name);
  }
  return {
    kept: (table, index) => listed.has(encodeKept(table, index)),
    isFilling: (index) => listed.has(encodeFilling(index)),
    // An existing index must not gain totals if the previous module could not read it again after a rollback.
    preventsTotals: ({ name }) => names.has(name) && !listed.has(encodeKnowsTotals()),
  };
}

/**
 * Runs one step of the preparation, and returns its outcome for the host. The cursor says where to continue: the
 * position of a collection in four bytes, followed by a stored key. It is empty for the first step.
 */
export function prepare(description: Bytes, cursor: Bytes): Bytes {
  // On one of several partitions, this refuses a module that is not ready for partitions (../place.ts).
  checkActivation();
  const previous = readDescription(description);
  const { collections } = registry;
  const first = cursor === "" ? 0 : Number(host.fromIntegerKey(cursor, 0, 4, false));
  const budget = new Budget(STEP_BYTES);
  for (const [position, collection] of collections.entries()) {
    if (position < first) continue;
    const from = position === first ? cursor.slice(4) : "";
    const next = collection.prepare?.(previous, from, budget);
    // The outcome 2 asks for another step, with this cursor.
    if (next !== undefined) return `\x02${host.toIntegerKey(position, 4, false)}${next}`;
  }

  for (const collection of collections) collection.activate?.(previous);
  startSchedules();
  // The outcome 0 ends the preparation. If a collection keeps entries for sessions, the byte 1 follows, and then the
  // first session in the data. That asks the host to compare these sessions with its own (session-hooks.ts).
  const followsSessions = collections.some((collection) => collection.sessionsPrefix !== undefined);
  return followsSessions ? `\0\x01${sessionAfter(NIL_SESSION)}` : "\0";
}
