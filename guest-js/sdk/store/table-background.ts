// Converts the rows of a table and fills its staged indexes, while commands run (docs/internals/module-abi.md,
// "Background work").
//
// Each activation begins this work anew, and a timer does it in steps. It goes through a list of stages. A stage
// visits the keys that existed when it began, because commands write all later ones as they should be. Only the
// end of the last stage marks the work as done.

import { Refusal } from "../errors.ts";
import { type Bytes, host } from "../runtime.ts";
import { BACKGROUND_BYTES, Budget } from "./budget.ts";
import type { Keys, PreviousIndexes } from "./collection.ts";
import { DESCENDING, KEYS_ONLY } from "./cursor.ts";
import { NOTES, updateNote } from "./duplicates.ts";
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

/** The leader decides how long commands have for themselves between two steps. */
const PAUSE_MICROS = 1000;
/** Counting a row costs this many bytes of the budget. */
const COUNTED_ROW_BYTES = 8;

interface Stage {
  readonly prefix: Bytes;
  /** True if the stage only counts the keys. */
  readonly counts?: boolean;
  visit(key: Bytes, value: Bytes): void;
}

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
  rowsLeft: number;
}

export class TableBackground<K, V> {
  /** The payload of this timer is a `Position`. */
  readonly timerKey: Bytes;
  rowsPerStep = Number.POSITIVE_INFINITY;
  readonly #keys: Keys<K>;
  readonly #versions: RowVersions<V>;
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
    if (!record || lastKey(prefix) === undefined) return;
    const { oldest, newest } = record;
    if (newest > this.#versions.newest) {
      const advice = `keep the upgrade, or replace it with .version(${newest})`;
      throw new Refusal(Refusal.MALFORMED_STATE, `the rows of ${name} have version ${newest}: ${advice}`);
    }
    if (isConverting(record) && oldest < this.#versions.oldest) throw stillConverting(name);
  }

  /** Records what is left to do after an activation. Returns false if there is nothing. */
  begin(previous: PreviousIndexes): boolean {
    const { name, prefix } = this.#keys;
    const { newest } = this.#versions;
    let oldest = newest;
    if (newest > 1 && lastKey(prefix) !== undefined) {
      const recorded = readRecord(name)?.oldest ?? 1;
      oldest = Math.min(Math.max(recorded, this.#versions.oldest), newest);
    }
    const unfilled = this.#table.indexes.filter((index) => index.isStaged && !previous.kept(name, index));
    const record = { oldest, newest, filling: unfilled.map((index) => index.name), done: 0, total: 0 };
    writeRecord(name, record);
    if (hasWork(record)) this.#continueLater({ stage: 0, next: "", end: "" });
    return hasWork(record);
  }

  /** Runs a step. Returns true if it has ended the work. */
  step(payload: Bytes): boolean {
    const { name } = this.#keys;
    const record = readRecord(name);
    // Another version may have set the timer.
    if (!record || !hasWork(record)) return false;
    const budget = new Budget(BACKGROUND_BYTES);
    const step: Step = { budget, position: decodePosition(payload), rowsLeft: this.rowsPerStep };
    for (const stage of this.#stages(record, budget).slice(step.position.stage)) {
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

  #stages(record: TableRecord, budget: Budget): Stage[] {
    const filling = this.#table.indexes.filter(
      ({ name, isStaged }) => isStaged && record.filling.includes(name),
    );
    // Another version may have left entries and notes under the name of an index.
    const cleanups = filling.flatMap((index): Stage[] => [
      {
        prefix: index.prefix,
        visit: (entry, value) => this.#table.removeIfStale(index, entry, value, budget),
      },
      { prefix: NOTES + index.prefix, visit: updateNote },
    ]);
    const { prefix } = this.#keys;
    const updateRow = (key: Bytes, value: Bytes) => {
      record.done++;
      this.#updateRow(key, value, record, filling);
    };
    return [...cleanups, { prefix, counts: true, visit: () => record.total++ }, { prefix, visit: updateRow }];
  }

  /** An exception keeps the work at this row, and the cluster repeats the step until someone corrects the cause. */
  #updateRow(key: Bytes, value: Bytes, record: TableRecord, filling: StoredIndex<unknown, K, V>[]): void {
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
    if (row === undefined) return;
    for (const [index, entry] of this.#table.entriesOfRow(key, row)) {
      if (filling.includes(index)) this.#table.fill(index, entry, key);
    }
  }

  #continueLater({ stage, next, end }: Position): void {
    const payload = host.toLittleEndian(stage, 4) + host.toLittleEndian(next.length, 4) + next + end;
    setTimer(this.timerKey, host.time() + PAUSE_MICROS, payload);
  }

  /** Returns a report for operators, if work is left or a staged index has duplicates. */
  describe(): object | undefined {
    const staged = this.#table.indexes.filter((index) => index.isStaged);
    const duplicates = staged.flatMap((index) =>
      this.#table.duplicateRows(index).map((rows) => ({ index: index.name, rows })),
    );
    const record = readRecord(this.#keys.name);
    const work = record && hasWork(record) ? record : null;
    return work || duplicates.length > 0 ? { table: this.#keys.name, work, duplicates } : undefined;
  }
}

/** Returns false if the step ends before the stage. */
function runStage(stage: Stage, step: Step): boolean {
  const { position, budget } = step;
  if (position.end === "") {
    const last = lastKey(stage.prefix);
    if (last === undefined) return true;
    position.next = stage.prefix;
    position.end = after(last);
  }
  while (position.next < position.end) {
    const batch = host.scan(position.next, position.end, stage.counts ? KEYS_ONLY : 0, 256);
    if (batch.length === 0) break;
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

function decodePosition(payload: Bytes): Position {
  const end = 8 + Number(host.fromLittleEndian(payload, 4, 4));
  const stage = Number(host.fromLittleEndian(payload, 0, 4));
  return { stage, next: payload.slice(8, end), end: payload.slice(end) };
}

function lastKey(prefix: Bytes): Bytes | undefined {
  return host.scan(prefix, past(prefix), DESCENDING | KEYS_ONLY, 1)[0];
}
