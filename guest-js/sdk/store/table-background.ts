// Converts the rows of a table and fills its staged indexes, while commands run
// (specified in guest-sdk/src/store/table_background.rs).
//
// For example, a deployment raises the rows of `users` from version 1 to 2. It also adds a *staged* index by email,
// which the module writes but does not read yet. `begin` stores this work in the table's *record*, and sets a timer.
//
// Each run of the timer is a *step*. A step ends when it has spent its *budget*, a limit on the bytes that it handles,
// and then sets the timer again. The work has three *stages*, each of which can take many steps:
//
// 1. Remove outdated entries, which an earlier module may have left in an index of the same name.
// 2. Count the users, so that operators can see the progress.
// 3. Convert each user to version 2, and add it to the index.

import { Refusal } from "../errors.ts";
import { type Bytes, host } from "../runtime.ts";
import { BACKGROUND_BYTES, Budget } from "./budget.ts";
import type { Keys, PreviousIndexes } from "./collection.ts";
import { DESCENDING, KEYS_ONLY } from "./cursor.ts";
import { NOTES, updateNote } from "./duplicates.ts";
import { beginClearing, continueClearing } from "./leftovers.ts";
import { type RowVersions, versionOf, withVersion } from "./row-versions.ts";
import { after, past, put, setTimer } from "./store.ts";
import { keyText } from "./stored.ts";
import type { StoredIndex } from "./table-index.ts";
import {
  hasWork,
  isConverting,
  readRecord,
  stillConverting,
  type TableRecord,
  writeRecord,
} from "./table-record.ts";
import type { TableRepair } from "./table-repair.ts";

/** The least time between two steps. The leader waits longer while clients send commands. */
const PAUSE_MICROS = 1000;
/** Counting a row costs this many bytes of the budget. */
const COUNTED_ROW_BYTES = 8;
/** Maximum number of keys in one scan. */
const BATCH_KEYS = 256;

/** A pass over all keys with one prefix. */
interface Stage {
  readonly prefix: Bytes;
  /** True if the stage only counts the keys. */
  readonly counts?: boolean;
  visit(key: Bytes, value: Bytes): void;
}

/** The point at which the next step continues. */
interface Position {
  stage: number;
  /** The keys that the stage has not visited are in `[next, end)`. Both are empty before it begins. */
  next: Bytes;
  end: Bytes;
}

/** The state of one step. */
interface Step {
  readonly budget: Budget;
  position: Position;
  /** Counts down from `rowsPerStep`. */
  rowsLeft: number;
}

export class TableBackground<K, V> {
  /** The key of the timer that runs the next step. The timer's payload is a `Position`. */
  readonly timerKey: Bytes;
  /** A further limit on each step, which tests set with `Table.rowsPerStep`. */
  rowsPerStep = Number.POSITIVE_INFINITY;
  readonly #keys: Keys<K>;
  readonly #versions: RowVersions<V>;
  /** Has the table's indexes, and adds and removes their entries. */
  readonly #table: TableRepair<K, V>;

  constructor(keys: Keys<K>, versions: RowVersions<V>, table: TableRepair<K, V>) {
    this.timerKey = `\0background\0${keys.name}`;
    this.#keys = keys;
    this.#versions = versions;
    this.#table = table;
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

  /** Records the work after an activation, and sets the timer for its first step. Returns false without work. */
  begin(previous: PreviousIndexes): boolean {
    const { name } = this.#keys;
    const { newest } = this.#versions;
    const oldest = this.#oldestStoredVersion();
    // An index that the previous module has kept up to date is complete already.
    const unfilled = this.#table.indexes.filter((index) => index.isStaged && !previous.kept(name, index));
    const record = { oldest, newest, filling: unfilled.map((index) => index.name), done: 0, total: 0 };
    writeRecord(name, record);
    // An index can store counts and sums of its entries, and those of an earlier module may be wrong. Mark such an
    // index, so that `step` empties it before filling it.
    unfilled.forEach(beginClearing);
    if (hasWork(record)) this.#continueLater({ stage: 0, next: "", end: "" });
    return hasWork(record);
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

  /** Runs a step. Returns true if it has finished the work. */
  step(payload: Bytes): boolean {
    const { name } = this.#keys;
    const record = readRecord(name);
    // The timer may be left over from another version of the module, whose work is no longer needed. It is then not set
    // again.
    if (!record || !hasWork(record)) return false;
    const budget = new Budget(BACKGROUND_BYTES);
    const step: Step = { budget, position: decodePosition(payload), rowsLeft: this.rowsPerStep };
    // Before the first stage, empty the indexes that `begin` has marked. This too can take several steps.
    const isCleared = this.#fillingIndexes(record).every((index) => continueClearing(index.name, budget));
    if (!isCleared) {
      this.#continueLater(step.position);
      return false;
    }
    const stagesLeft = this.#stages(record, budget).slice(step.position.stage);
    for (const stage of stagesLeft) {
      if (!runStage(stage, step)) {
        writeRecord(name, record);
        this.#continueLater(step.position);
        return false;
      }
      step.position = { stage: step.position.stage + 1, next: "", end: "" };
    }
    writeRecord(name, { oldest: record.newest, newest: record.newest, filling: [], done: 0, total: 0 });
    return true;
  }

  #fillingIndexes(record: TableRecord): StoredIndex<unknown, K, V>[] {
    return this.#table.indexes.filter(({ name, isStaged }) => isStaged && record.filling.includes(name));
  }

  /** Returns the stages in the order of this file's header. They update the progress in `record`. */
  #stages(record: TableRecord, budget: Budget): Stage[] {
    const filling = this.#fillingIndexes(record);
    // Stage 1 has two passes for each index: one over its entries, and one over its *notes*. A unique index cannot
    // refuse duplicates while it is staged, so it stores a note for each value that several rows share. `updateNote`
    // removes a note whose value is no longer shared.
    const cleanups = filling.flatMap((index): Stage[] => [
      {
        prefix: index.prefix,
        visit: (entry, value) => this.#table.removeIfStale(index, entry, value, budget),
      },
      { prefix: NOTES + index.prefix, visit: updateNote },
    ]);
    const { prefix } = this.#keys;
    const countAndUpdate = (key: Bytes, value: Bytes) => {
      record.done++;
      this.#updateRow(key, value, record, filling, budget);
    };
    const counting: Stage = { prefix, counts: true, visit: () => record.total++ };
    const updating: Stage = { prefix, visit: countAndUpdate };
    return [...cleanups, counting, updating];
  }

  /**
   * Upgrades a row, and adds its entries to the indexes in `filling`. An exception keeps the work at this row, and the
   * cluster repeats the step until someone corrects the cause.
   */
  #updateRow(
    key: Bytes,
    value: Bytes,
    record: TableRecord,
    filling: StoredIndex<unknown, K, V>[],
    budget: Budget,
  ): void {
    const isOld = isConverting(record) && versionOf(value) !== record.newest;
    if (!isOld && filling.length === 0) return;
    let row: V | undefined;
    try {
      const json = this.#versions.upgraded(value);
      if (isOld) put(key, withVersion(record.newest, json));
      if (filling.length > 0) row = this.#versions.json.decode(json);
    } catch (error) {
      if (!(error instanceof Refusal)) throw error;
      throw new Refusal(error.code, `${error.message}, at the key ${keyText(this.#keys, key)}`);
    }
    // The row was not decoded, because there is no index to fill.
    if (row === undefined) return;
    for (const inIndex of this.#table.entriesOfRow(key, row)) {
      if (!filling.includes(inIndex.index)) continue;
      // `runStage` has charged the row to the budget, which covers one entry. Charge the others.
      budget.spendEntries(inIndex.entries.length - 1);
      this.#table.fill(inIndex, key, budget);
    }
  }

  #continueLater(position: Position): void {
    setTimer(this.timerKey, host.time() + PAUSE_MICROS, encodePosition(position));
  }

  /** Returns a report for operators, if work is left or a staged index has duplicates. */
  describe(): object | undefined {
    const staged = this.#table.indexes.filter((index) => index.isStaged);
    const duplicates = staged.flatMap((index) =>
      this.#table.duplicateRows(index).map((rows) => ({ index: index.name, rows })),
    );
    const record = readRecord(this.#keys.name);
    const work = record && hasWork(record) ? record : null;
    if (!work && duplicates.length === 0) return undefined;
    return { table: this.#keys.name, work, duplicates };
  }
}

/** Returns true if the stage is finished, and false if the step has run out of budget first. */
function runStage(stage: Stage, step: Step): boolean {
  const { position, budget } = step;
  const hasBegun = position.end !== "";
  if (!hasBegun) {
    const last = lastKey(stage.prefix);
    if (last === undefined) return true;
    position.next = stage.prefix;
    // Stop after the last key that exists now, because commands write new rows in their final form. `after` returns
    // the smallest key that follows its argument.
    position.end = after(last);
  }
  while (position.next < position.end) {
    const batch = host.scan(position.next, position.end, stage.counts ? KEYS_ONLY : 0, BATCH_KEYS);
    if (batch.length === 0) break;
    // Keys and values alternate.
    for (let at = 0; at < batch.length; at += 2) {
      if (budget.isSpent || step.rowsLeft === 0) return false;
      const key = batch[at] as Bytes;
      const value = batch[at + 1] as Bytes;
      if (stage.counts) {
        budget.spendExactly(COUNTED_ROW_BYTES);
      } else {
        budget.spend(key.length + value.length);
        step.rowsLeft--;
      }
      stage.visit(key, value);
      position.next = after(key);
    }
  }
  return true;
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
