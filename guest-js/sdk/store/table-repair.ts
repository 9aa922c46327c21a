// Makes the indexes of a table match its rows, when the module replaces another version. That version may have lacked
// an index, or computed its field differently.
//
// A *repair* first removes the *stale* entries, which match no row, and then adds the missing ones. It usually runs in
// the preparation, while commands wait. A large table whose indexes look right is repaired afterwards, by a timer.
//
// All this concerns the *readable* indexes. The others are staged, and left to table-background.ts.

import type { Context } from "../context.ts";
import { malformedState, Refusal, refusalOf } from "../errors.ts";
import { type Bytes, host } from "../runtime.ts";
import { BACKGROUND_BYTES, Budget, visit } from "./budget.ts";
import {
  type Collection,
  checkEmpty,
  type FiredTimer,
  type Keys,
  type PreviousIndexes,
  type Values,
} from "./collection.ts";
import { cursor, DESCENDING } from "./cursor.ts";
import { deleteNotes, firstDuplicates, hasNotes, updateNote } from "./duplicates.ts";
import { convert, forgetVersions, type Pass } from "./migration.ts";
import type { RowVersions } from "./row-versions.ts";
import { checkKey, KEY_BYTES_MAX, past, put, remove, setTimer } from "./store.ts";
import { keyText } from "./stored.ts";
import { TableBackground } from "./table-background.ts";
import type { StoredIndex } from "./table-index.ts";
import { readRecord } from "./table-record.ts";

/** A table is large if its rows exceed this budget: 4,096 rows or 1 MiB at most. */
const SMALL_TABLE_BYTES = 1 << 20;
/** The sample from each end of a large table, and of each index: at most 128 entries. */
const SAMPLE_BYTES = 32 << 10;
/** The least time between two steps of the timer that repairs a large table. */
const PAUSE_MICROS = 10_000;

type IndexEntry<K, V> = [index: StoredIndex<unknown, K, V>, entry: Bytes];

/** The `Collection` of a table, so it also receives the checks and timers for the background work. */
export class TableRepair<K, V> implements Collection {
  readonly name: string;
  readonly indexes: StoredIndex<unknown, K, V>[];
  readonly background: TableBackground<K, V>;
  private readonly keys: Keys<K>;
  private readonly values: Values<V>;
  private readonly versions: RowVersions<V>;
  /** The payload of this timer is the next stored key. */
  private readonly timerKey: Bytes;

  constructor(
    keys: Keys<K>,
    values: Values<V>,
    versions: RowVersions<V>,
    indexes: StoredIndex<unknown, K, V>[],
  ) {
    this.name = keys.name;
    this.indexes = indexes;
    this.keys = keys;
    this.values = values;
    this.versions = versions;
    this.background = new TableBackground(keys, versions, this);
    this.timerKey = `\0repair\0${keys.name}`;
  }

  checkEntry(key: Bytes, value: Bytes): void {
    const index = this.indexOf(key);
    if (!index) {
      this.keys.decode(key);
      this.values.decode(value);
      return;
    }
    // The background work removes the entries that do not fit.
    if (index.isStaged) return;
    const rowKey = index.rowKeyOf(key);
    if (rowKey === undefined) throw malformedState(index.name, "a key of another type");
    this.keys.decode(rowKey);
    checkEmpty(index.name, value);
  }

  checkIndexes(key: Bytes, value: Bytes, budget: Budget): void {
    const index = this.wrongIndex(key, value, budget);
    if (!index) return;
    const advice = "give the index a new name, or call migrate on the table in a new state version";
    throw new Refusal(Refusal.MALFORMED_STATE, `the index ${index.name} does not match its table: ${advice}`);
  }

  /** A staged index counts as kept once it is complete, and has no duplicates. */
  describeIndexes() {
    const unfinished = readRecord(this.name)?.filling ?? [];
    const filling = this.indexes.filter(({ name, isStaged }) => isStaged && unfinished.includes(name));
    const complete = this.indexes.filter((index) => !filling.includes(index));
    const hasDuplicates = (index: StoredIndex<unknown, K, V>) =>
      index.isStaged && index.isUnique && hasNotes(index.prefix);
    const kept = complete.filter((index) => !hasDuplicates(index));
    return { kept, filling };
  }

  backgroundWork(): object | undefined {
    return this.background.describe();
  }

  undoUpgrades(target: number): void {
    if (!this.versions.goesBackTo(target)) return;
    const undo: Pass = (from, budget) =>
      visit(this.keys.prefix, from, budget, (key, value) => {
        const undone = this.versions.undone(value, target);
        if (undone === undefined) return;
        budget.spend(undone.length);
        put(key, undone);
      });
    convert(this.name, [undo, forgetVersions(this.name)]);
  }

  /**
   * If the previous version has kept an index up to date, it is wrong only if its function has changed. Only a
   * comparison of all rows can tell, and commands must not wait for that at each deployment. So for a large table with
   * matching samples, a timer compares the rows afterwards.
   */
  prepare(previous: PreviousIndexes, from: Bytes, budget: Budget): Bytes | undefined {
    if (from === "") {
      this.background.checkRowVersions();
      this.checkStaging(previous);
      if (this.wasKept(previous) && this.isLarge() && this.samplesMatch()) return undefined;
    }
    return this.run(from, budget);
  }

  /** Throws if a formerly staged index is not ready: it has duplicates, or it is large and incomplete. */
  private checkStaging(previous: PreviousIndexes): void {
    for (const index of this.readableIndexes()) {
      const rows = this.duplicateRows(index)[0];
      if (rows) throw cannotFill(index.name, Refusal.NOT_UNIQUE, rows.join(" or "));
      if (previous.isFilling(index) && this.isLarge()) {
        throw new Refusal(Refusal.WORK_PENDING, `the active module is still filling the index ${index.name}`);
      }
    }
  }

  /** Returns the first pairs of rows that got the same field while this unique index was staged. */
  duplicateRows(index: StoredIndex<unknown, K, V>): string[][] {
    if (!index.isUnique) return [];
    const budget = new Budget(BACKGROUND_BYTES);
    const isCurrent = (entry: Bytes) => !this.isStale(index, entry, budget);
    const rowText = (entry: Bytes) => keyText(this.keys, index.rowKeyOf(entry) as Bytes);
    const duplicates = firstDuplicates(index.prefix).filter((entries) => entries.every(isCurrent));
    return duplicates.map((entries) => entries.map(rowText));
  }

  activate(previous: PreviousIndexes): void {
    for (const index of this.readableIndexes()) if (index.isUnique) deleteNotes(index.prefix);
    // If there is background work, `timer` starts the comparison when that work ends.
    const hasBackgroundWork = this.background.begin(previous);
    if (!hasBackgroundWork && this.wasKept(previous) && this.isLarge()) this.compareLater("");
  }

  private compareLater(from: Bytes): void {
    setTimer(this.timerKey, host.time() + PAUSE_MICROS, from);
  }

  timer(_cx: Context, { key, payload }: FiredTimer): boolean {
    if (key !== this.timerKey && key !== this.background.timerKey) return false;
    const refusal = refusalOf(() => {
      if (key === this.timerKey) {
        const next = this.run(payload, new Budget(BACKGROUND_BYTES));
        if (next !== undefined) this.compareLater(next);
      } else {
        const hasFinished = this.background.step(payload);
        if (hasFinished && this.isLarge()) this.compareLater("");
      }
    });
    if (!refusal) return true;
    console.error(refusal.message);
    throw refusal;
  }

  /** Repairs the indexes from the stored key `from` on. Returns the key at which to continue. */
  run(from: Bytes, budget: Budget): Bytes | undefined {
    const indexes = this.readableIndexes();
    if (indexes.length === 0) return undefined;
    // `from` is in one of the indexes, or in the rows, which come last. At the start, it is in neither.
    const first = this.prefixes().findIndex((prefix) => from.startsWith(prefix));
    // Stale entries go first, because they would make a field look taken.
    for (const index of indexes.slice(Math.max(first, 0))) {
      const next = visit(index.prefix, from, budget, (entry, value) =>
        this.removeIfStale(index, entry, value, budget),
      );
      if (next !== undefined) return next;
    }
    return visit(this.keys.prefix, from, budget, (key, value) => {
      for (const [index, entry] of this.entriesOf(key, value)) {
        budget.spend(entry.length);
        this.fill(index, entry, key);
      }
    });
  }

  removeIfStale(index: StoredIndex<unknown, K, V>, entry: Bytes, value: Bytes, budget: Budget): void {
    if (value !== "") {
      const message = `the index ${index.name} has the name of another collection: rename the index`;
      throw new Refusal(Refusal.MALFORMED_STATE, message);
    }
    if (this.isStale(index, entry, budget)) remove(entry);
  }

  /** Adds an entry for the row with this key, unless the index has it already. */
  fill(index: StoredIndex<unknown, K, V>, entry: Bytes, key: Bytes): void {
    const refusal = refusalOf(() => index.checkUnique(checkKey(entry), key));
    if (refusal) throw cannotFill(index.name, refusal.code, keyText(this.keys, key));
    if (!host.has(entry)) put(entry, "");
    const note = index.noteKeyOf(entry, key);
    if (note !== undefined) updateNote(note);
  }

  private readableIndexes(): StoredIndex<unknown, K, V>[] {
    return this.indexes.filter((index) => !index.isStaged);
  }

  /** Returns true if the previous version has kept all readable indexes up to date. */
  private wasKept(previous: PreviousIndexes): boolean {
    return this.readableIndexes().every((index) => previous.kept(this.name, index));
  }

  /** A table without readable indexes has nothing to compare, and counts as small. */
  private isLarge(): boolean {
    if (this.readableIndexes().length === 0) return false;
    const budget = new Budget(SMALL_TABLE_BYTES);
    visit(this.keys.prefix, "", budget, () => {});
    return budget.isSpent;
  }

  /** Returns true if the first and last entries of the table and of its indexes match. */
  private samplesMatch(): boolean {
    for (const prefix of this.prefixes()) {
      for (const flags of [0, DESCENDING]) {
        const next = cursor(prefix, past(prefix), flags);
        const budget = new Budget(SAMPLE_BYTES);
        for (let entry = next(); entry && !budget.isSpent; entry = next()) {
          const key = entry[0];
          const value = entry[1];
          budget.spend(key.length + value.length);
          if (this.wrongIndex(key, value, budget)) return false;
        }
      }
    }
    return true;
  }

  private prefixes(): Bytes[] {
    return [...this.readableIndexes().map((index) => index.prefix), this.keys.prefix];
  }

  private indexOf(key: Bytes) {
    return this.indexes.find((index) => key.startsWith(index.prefix));
  }

  /** Returns the index that lacks an entry for this stored row, or in which this entry is stale. */
  private wrongIndex(key: Bytes, value: Bytes, budget: Budget) {
    const index = this.indexOf(key);
    if (index) {
      const isWrong = !index.isStaged && this.isStale(index, key, budget);
      return isWrong ? index : undefined;
    }
    if (this.indexes.length === 0) return undefined;
    const missing = this.entriesOf(key, value).find(
      ([, entry]) => entry.length > KEY_BYTES_MAX || !host.has(entry),
    );
    return missing?.[0];
  }

  /**
   * Returns the entries that the readable indexes must have for a stored row. A row that cannot be decoded has none,
   * and the check of the data reports it. An error here would prevent a rollback in an emergency.
   */
  private entriesOf(key: Bytes, value: Bytes): IndexEntry<K, V>[] {
    if (refusalOf(() => this.keys.decode(key))) return [];
    const row = this.decoded(value);
    if (row === undefined) return [];
    return this.entriesOfRow(key, row).filter(([index]) => !index.isStaged);
  }

  /** Returns the entries of a row in all indexes. An index's function may change the row, so all run, as in a write. */
  entriesOfRow(key: Bytes, row: V): IndexEntry<K, V>[] {
    const entries: IndexEntry<K, V>[] = [];
    for (const index of this.indexes) {
      const entry = index.entryOf(key, row);
      if (entry !== undefined) entries.push([index, entry]);
    }
    return entries;
  }

  /** Returns true if no row has this entry. A row that cannot be decoded keeps its entries. */
  private isStale(index: StoredIndex<unknown, K, V>, entry: Bytes, budget: Budget): boolean {
    const key = index.rowKeyOf(entry);
    if (key === undefined || key.length > KEY_BYTES_MAX) return true;
    const value = host.get(key);
    if (value === undefined) return true;
    budget.spend(value.length);
    const row = this.decoded(value);
    if (row === undefined) return false;
    // An index's function may change the row, as `sort` does. So the earlier functions run first, as in a write.
    for (const earlier of this.indexes.slice(0, this.indexes.indexOf(index))) earlier.entryOf(key, row);
    return index.entryOf(key, row) !== entry;
  }

  private decoded(value: Bytes): V | undefined {
    try {
      return this.values.decode(value);
    } catch (error) {
      if (error instanceof Refusal) return undefined;
      throw error;
    }
  }
}

function cannotFill(index: string, code: number, row: string): Refusal {
  const cause =
    code === Refusal.NOT_UNIQUE ? "two rows have the same field" : "the field of a row is too long";
  // Operators see only the first 200 characters, so the key comes last.
  return new Refusal(
    code,
    `cannot fill the index ${index}: ${cause}. Change the index, or first fix the row ${row}`,
  );
}
