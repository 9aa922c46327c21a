// Converts the rows of a table and fills its staged indexes, while commands run
// (specified in guest-sdk/src/store/table/table_background.rs).
//
// For example, a deployment raises the rows of `users` from version 1 to 2. It also adds a *staged* index by email,
// which the module writes but does not read yet. `begin` stores this work in the table's *record*, and sets a timer.
//
// Each run of the timer is a *step*, which ends when its budget is spent, and sets the timer again. The work has four
// parts, each of which can take many steps:
//
// 1. Clear the index, in which an earlier module may have left entries.
// 2. Count the users, so that operators can see the progress.
// 3. Convert each user to version 2, and add it to the index.
// 4. Clear the indexes that the module no longer has (removed-indexes.ts).

import { Refusal } from "../../errors.ts";
import { registry } from "../../registry.ts";
import { type Bytes, host } from "../../runtime.ts";
import type { FiredTimer, Keys, PreviousIndexes, Values } from "../collection.ts";
import { DESCENDING, KEYS_ONLY, walk } from "../cursor.ts";
import { isStepSpent, stepTest } from "../migration/budget.ts";
import { atRow, keyText } from "../migration/stored.ts";
import { after, past, put, setTimer } from "../store.ts";
import { beginClearing, continueClearing, isClearing } from "./leftovers.ts";
import { removedIndexes } from "./removed-indexes.ts";
import type { RowVersions } from "./row-versions.ts";
import { fillAll, type StoredIndex } from "./table-index.ts";
import {
  hasWork,
  isConverting,
  readRecord,
  stillConverting,
  type TableRecord,
  writeRecord,
} from "./table-record.ts";

/** The name of a table follows this prefix in the key of its timer. The payload is a `Position`. */
const BACKGROUND_TIMER: Bytes = "\0background\0";
/** The libraries up to 0.1.4 may have left such a timer, which is dropped. */
const REPAIR_TIMER: Bytes = "\0repair\0";
/** The least time between two steps. The leader waits longer while clients send commands. */
const PAUSE_MICROS = 1000;
/** Counting this many rows is one unit of work. */
const COUNTED_ROWS = 64;
/** Maximum number of duplicates that the report shows for one index. */
const DUPLICATES_MAX = 10;

const Stage = { counting: 0, updating: 1 } as const;

/** The point at which the next step continues. */
interface Position {
  stage: number;
  /** The keys that the stage has not visited are in `[next, end)`. Both are empty before the counting begins. */
  next: Bytes;
  end: Bytes;
}

/** Sets the timer for the next step, which by default is the first. */
export function continueLater(
  table: string,
  position: Position = { stage: Stage.counting, next: "", end: "" },
): void {
  setTimer(BACKGROUND_TIMER + table, host.time() + PAUSE_MICROS, encodePosition(position));
}

/** Runs a step. Returns false for any other timer. */
export function fireBackgroundTimer({ key, payload }: FiredTimer): boolean {
  if (!key.startsWith(BACKGROUND_TIMER)) return key.startsWith(REPAIR_TIMER);
  const name = key.slice(BACKGROUND_TIMER.length);
  const table = registry.collections.find((collection) => collection.name === name)?.background;
  try {
    const isTableDone = table?.step(payload) ?? true;
    if (isTableDone && !removedIndexes().every((index) => continueClearing(index))) continueLater(name);
  } catch (error) {
    // The cluster repeats a timer that fails. Log the cause, so that an operator can fix it.
    if (error instanceof Refusal) console.error(error.message);
    throw error;
  }
  return true;
}

export class TableBackground<K, V> {
  /** A further limit on each step, which tests set with `Table.rowsPerStep`. */
  rowsPerStep: number | undefined;
  readonly #keys: Keys<K>;
  readonly #values: Values<V>;
  readonly #versions: RowVersions<V>;
  readonly #indexes: StoredIndex<unknown, K, V>[];

  constructor(
    keys: Keys<K>,
    values: Values<V>,
    versions: RowVersions<V>,
    indexes: StoredIndex<unknown, K, V>[],
  ) {
    this.#keys = keys;
    this.#values = values;
    this.#versions = versions;
    this.#indexes = indexes;
  }

  /** Throws if the previous module has left rows of a version that this table does not read. */
  checkRowVersions(): void {
    const { name, prefix } = this.#keys;
    const record = readRecord(name);
    // Without a record, all rows have version 1. An empty table has no row that could be unreadable.
    if (!record || lastKey(prefix) === undefined) return;
    const { oldest, newest } = record;
    if (newest > this.#versions.newest) {
      const advice = `keep the upgrade, or replace it with .version(${newest})`;
      throw new Refusal(Refusal.MALFORMED_STATE, `the rows of ${name} have version ${newest}: ${advice}`);
    }
    if (isConverting(record) && oldest < this.#versions.oldest) throw stillConverting(name);
  }

  /** Records the work after an activation, and sets the timer for its first step. */
  begin(previous: PreviousIndexes): void {
    const { name } = this.#keys;
    const { newest } = this.#versions;
    const oldest = this.#oldestStoredVersion();
    const unfilled = this.#indexes.filter((index) => index.isStaged && !previous.isValid(name, index));
    const record = { oldest, newest, filling: unfilled.map((index) => index.name), done: 0, total: 0 };
    if (unfilled.every((index) => previous.isResumable(name, index)) && hasBegun(name, record)) return;
    writeRecord(name, record);
    record.filling.forEach(beginClearing);
    if (hasWork(record)) continueLater(name);
  }

  /** Returns the oldest version that a stored row may have. */
  #oldestStoredVersion(): number {
    const { name, prefix } = this.#keys;
    const { oldest, newest } = this.#versions;
    if (newest === 1 || lastKey(prefix) === undefined) return newest;
    const recorded = readRecord(name)?.oldest ?? 1;
    // Clamp the recorded version to those that this table reads.
    return Math.min(Math.max(recorded, oldest), newest);
  }

  /** Runs a step. Returns true if no work is left, and otherwise sets the timer again. */
  step(payload: Bytes): boolean {
    const { name } = this.#keys;
    const record = readRecord(name);
    if (!record || !hasWork(record)) return true;
    const position = decodePosition(payload);
    const filling = this.#indexes.filter((index) => index.isStaged && record.filling.includes(index.name));
    const isDone =
      filling.every((index) => continueClearing(index.name)) &&
      this.#countRows(record, position) &&
      this.#updateRows(record, position, filling);
    const { newest } = record;
    writeRecord(name, isDone ? { oldest: newest, newest, filling: [], done: 0, total: 0 } : record);
    if (!isDone) continueLater(name, position);
    return isDone;
  }

  /** Returns true if all rows are counted. */
  #countRows(record: TableRecord, position: Position): boolean {
    if (position.stage !== Stage.counting) return true;
    const { prefix } = this.#keys;
    if (position.end === "") {
      position.next = prefix;
      // Stop after the last key that exists now, because commands write new rows in their final form.
      position.end = after(lastKey(prefix) ?? prefix);
    }
    while (position.next < position.end) {
      if (isStepSpent()) return false;
      // Keys and values alternate.
      const batch = host.scan(position.next, position.end, KEYS_ONLY, COUNTED_ROWS);
      if (batch.length === 0) break;
      record.total += batch.length / 2;
      position.next = after(batch[batch.length - 2] as Bytes);
    }
    position.stage = Stage.updating;
    position.next = prefix;
    return true;
  }

  /**
   * Upgrades rows, and adds their entries to the indexes in `filling`. Returns true if no row is left. After an
   * exception, the cluster repeats the step until someone corrects the cause.
   */
  #updateRows(record: TableRecord, position: Position, filling: StoredIndex<unknown, K, V>[]): boolean {
    const versions = this.#versions;
    const hasOldRows = isConverting(record);
    const { mark } = versions;
    const { decode } = this.#values;
    const next = walk(position.next, position.end, limited(this.rowsPerStep), (key, stored) => {
      record.done++;
      let row: V;
      try {
        const isOld = hasOldRows && !stored.startsWith(mark);
        const value = isOld ? mark + versions.upgraded(stored) : stored;
        if (isOld) put(key, value);
        if (filling.length === 0) return;
        row = decode(value);
      } catch (error) {
        throw atRow(this.#keys.name, key, error);
      }
      fillAll(filling, key, row);
    });
    position.next = next ?? position.end;
    return next === undefined;
  }

  /** Returns a report for operators, if work is left or a staged index has duplicates. */
  describe(): object | undefined {
    const duplicates = [];
    let hasMore = false;
    for (const index of this.#indexes) {
      if (!index.isStaged || isClearing(index.name)) continue;
      const pairs = index.notedDuplicates(DUPLICATES_MAX + 1);
      hasMore ||= pairs.length > DUPLICATES_MAX;
      for (const pair of pairs.slice(0, DUPLICATES_MAX)) {
        duplicates.push({ index: index.name, rows: pair.map((key) => keyText(this.#keys, key)) });
      }
    }
    const record = readRecord(this.#keys.name);
    const work = record && hasWork(record) ? record : null;
    if (!work && duplicates.length === 0) return undefined;
    return { table: this.#keys.name, work, duplicates, "more-duplicates": hasMore };
  }
}

/** Returns true if the stored record and the timer stand for exactly this filling, so that both can stay. */
function hasBegun(table: string, { oldest, newest, filling }: TableRecord): boolean {
  const begun = filling.length > 0 ? readRecord(table) : undefined;
  if (begun?.oldest !== oldest || begun.newest !== newest) return false;
  // The activation may have replaced the timer in order to clear a removed index.
  return begun.filling.join("\0") === filling.join("\0") && removedIndexes().length === 0;
}

/** As `isStepSpent`, but the step also ends after this many rows, if a number is given. */
function limited(rows: number | undefined): () => boolean {
  if (rows === undefined) return stepTest();
  let left = rows;
  return () => left-- === 0 || isStepSpent();
}

/** The payload has the stage and the length of `next`, in four bytes each, and then `next` and `end`. */
function encodePosition({ stage, next, end }: Position): Bytes {
  return host.toLittleEndian(stage, 4) + host.toLittleEndian(next.length, 4) + next + end;
}

function decodePosition(payload: Bytes): Position {
  const stage = Number(host.fromLittleEndian(payload, 0, 4));
  const nextLength = Number(host.fromLittleEndian(payload, 4, 4));
  const keys = payload.slice(8);
  return { stage, next: keys.slice(0, nextLength), end: keys.slice(nextLength) };
}

function lastKey(prefix: Bytes): Bytes | undefined {
  return host.scan(prefix, past(prefix), DESCENDING | KEYS_ONLY, 1)[0];
}
