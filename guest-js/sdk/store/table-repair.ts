// Makes the indexes of a table match its rows, when the module replaces a previous version.
//
// Suppose that a table of users has an index by city. For user 7, the index's function computes the *field* "Oslo", so
// the index stores the *entry* ("Oslo", 7). Then a version of the module without this index runs, and moves user 7 to
// Rome. We say that this version has not *kept* the index. When the index comes back, it needs a *repair* (`run`):
//
// 1. Remove each *stale* entry, which matches no row: ("Oslo", 7).
// 2. Add each missing entry: ("Rome", 7).
//
// The repair usually runs in the preparation of a deployment (`prepare`), while commands wait. If the table is large,
// and its indexes look right, a timer runs the repair afterwards (`timer`). `activate` starts that timer. But if the
// table has background work, the last step of that work starts the timer instead, for any large table.
//
// The repair covers only the *readable* indexes. The others are *staged*: the author has asked that they be filled in
// the background, which table-background.ts does.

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
import { deleteNotes, firstDuplicates, hasNotes } from "./duplicates.ts";
import { beginClearing, checkValueOfEntry, continueClearing } from "./leftovers.ts";
import { convert, forgetVersions, type Pass } from "./migration.ts";
import type { RowVersions } from "./row-versions.ts";
import { KEY_BYTES_MAX, past, put, setTimer } from "./store.ts";
import { keyText } from "./stored.ts";
import { TableBackground } from "./table-background.ts";
import type { StoredIndex } from "./table-index.ts";
import { readRecord } from "./table-record.ts";
import { type Integer, isValueOfEntry, TOTALS } from "./totals.ts";

/**
 * A table is large if reading its rows uses up a `Budget` of this many bytes. A budget limits the work of one step.
 * It charges each entry or row its size plus 256 bytes, so a table with 4,096 rows is always large.
 */
const SMALL_TABLE_BYTES = 1 << 20;
/** The budget for the sample from each end of a large table, and of each of its indexes. */
const SAMPLE_BYTES = 32 << 10;
/** The least time between two steps of the timer that repairs a large table. */
const PAUSE_MICROS = 10_000;
/** Some indexes (`isEach`) compute several fields from one row. Each field costs this many bytes of the budget. */
const FIELD_BYTES = 64;
/** The position before the first step. Later steps get the stored key at which to continue. */
const START: Bytes = "";

/** The entries that one row has in one index. There is at least one. */
interface RowEntries<K, V> {
  index: StoredIndex<unknown, K, V>;
  entries: Bytes[];
  /** The number that each of these entries adds to the *totals*, the count and sum that an index may store. */
  amount: Integer;
}

/**
 * Repairs the indexes of one table. The library also calls it, as the table's `Collection`, to check stored data and to
 * run the table's timers. It passes the work on staged indexes and row upgrades to `background`.
 */
export class TableRepair<K, V> implements Collection {
  readonly name: string;
  readonly indexes: StoredIndex<unknown, K, V>[];
  readonly background: TableBackground<K, V>;
  private readonly keys: Keys<K>;
  private readonly values: Values<V>;
  private readonly versions: RowVersions<V>;
  /** The timer that repairs a large table. Its payload is the stored key at which to continue. */
  private readonly repairTimerKey: Bytes;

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
    this.repairTimerKey = `\0repair\0${keys.name}`;
  }

  /** Throws unless the stored key and value can be decoded, as a row or as an entry of an index. */
  checkEntry(key: Bytes, value: Bytes): void {
    const index = this.indexOf(key);
    if (!index) {
      this.keys.decode(key);
      this.values.decode(value);
      return;
    }
    // A staged index may have entries that cannot be decoded. The background work removes them.
    if (index.isStaged) return;
    const rowKey = index.rowKeyOf(key);
    if (rowKey === undefined) throw malformedState(index.name, "a key of another type");
    this.keys.decode(rowKey);
    // An entry's value is empty, or says what it adds to the totals. For any other value, `checkEmpty` throws.
    if (!isValueOfEntry(value)) checkEmpty(index.name, value);
  }

  /** Throws if the stored key is a stale entry, or a row that lacks one of its entries. */
  checkIndexes(key: Bytes, value: Bytes, budget: Budget): void {
    const index = this.wrongIndex(key, value, budget);
    if (!index) return;
    const advice = "give the index a new name, or call migrate on the table in a new state version";
    throw new Refusal(Refusal.MALFORMED_STATE, `the index ${index.name} does not match its table: ${advice}`);
  }

  /**
   * Tells the next version of the module which indexes are kept, and which are still being filled. A complete staged
   * index with duplicates is in neither list, so the next version does not rely on it.
   */
  describeIndexes() {
    const unfinished = readRecord(this.name)?.filling ?? [];
    const filling = this.indexes.filter(({ name, isStaged }) => isStaged && unfinished.includes(name));
    const complete = this.indexes.filter((index) => !filling.includes(index));
    // A staged unique index accepts rows with the same field, and stores a note about each such field.
    const hasDuplicates = (index: StoredIndex<unknown, K, V>) =>
      index.isStaged && index.isUnique && hasNotes(index.prefix);
    const kept = complete.filter((index) => !hasDuplicates(index));
    return { kept, filling };
  }

  backgroundWork(): object | undefined {
    return this.background.describe();
  }

  /** In a migration: converts the rows back to the state version `target`, if all later upgrades can be undone. */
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
   * Runs one step of the preparation. Returns the key at which to continue, or `undefined` at the end.
   *
   * Even a kept index is wrong if the author has changed its function. Finding out takes a pass over all rows, and
   * commands must not wait for that at each deployment. So if a table is large, and all its indexes were kept, this
   * checks only samples. If they match, the full repair is left to a timer, which `activate` starts.
   */
  prepare(previous: PreviousIndexes, from: Bytes, budget: Budget): Bytes | undefined {
    const isFirstStep = from === START;
    if (isFirstStep) {
      this.background.checkRowVersions();
      this.checkFormerlyStaged(previous);
      this.checkNewTotals(previous);
      if (this.mayRepairLater(previous) && this.samplesMatch()) return undefined;
      this.beginClearingIndexes(previous);
    }
    const isCleared = this.readableIndexes().every((index) => continueClearing(index.name, budget));
    return isCleared ? this.run(from, budget) : positionWhileClearing();
  }

  /** Returns true if the table is large, and the previous version has kept all readable indexes up to date. */
  private mayRepairLater(previous: PreviousIndexes): boolean {
    return this.readableIndexes().every((index) => previous.kept(this.name, index)) && this.isLarge();
  }

  /** An index that was not kept may have old entries and totals, which must be deleted first (leftovers.ts). */
  private beginClearingIndexes(previous: PreviousIndexes): void {
    for (const index of this.readableIndexes()) if (!previous.kept(this.name, index)) beginClearing(index);
  }

  /**
   * Throws if an existing index gains totals, while the previous version has a library that knows no totals. That
   * library could not read the index again, so a rollback would be refused.
   */
  private checkNewTotals(previous: PreviousIndexes): void {
    const index = this.indexes.find((index) => index.totals && previous.preventsTotals(index));
    if (!index) return;
    const cause = `the index ${index.name} gains totals, which the library of the active module cannot read after a rollback`;
    throw new Refusal(Refusal.MALFORMED_STATE, `${cause}: give the index a new name`);
  }

  /** Throws if a formerly staged index is not ready: it has duplicates, or it is large and incomplete. */
  private checkFormerlyStaged(previous: PreviousIndexes): void {
    for (const index of this.readableIndexes()) {
      const rows = this.duplicateRows(index)[0];
      if (rows) throw cannotFill(index.name, Refusal.NOT_UNIQUE, rows.join(" or "));
      if (previous.isFilling(index) && this.isLarge()) {
        throw new Refusal(Refusal.WORK_PENDING, `the active module is still filling the index ${index.name}`);
      }
    }
  }

  /**
   * Returns up to ten pairs of rows that got the same field while this unique index was staged. Each row is given by
   * its key, as text.
   */
  duplicateRows(index: StoredIndex<unknown, K, V>): string[][] {
    if (!index.isUnique) return [];
    const budget = new Budget(BACKGROUND_BYTES);
    const isCurrent = (entry: Bytes) => !this.isStale(index, entry, budget);
    const rowText = (entry: Bytes) => keyText(this.keys, index.rowKeyOf(entry) as Bytes);
    const duplicates = firstDuplicates(index.prefix).filter((entries) => entries.every(isCurrent));
    return duplicates.map((entries) => entries.map(rowText));
  }

  /**
   * Runs after the preparation, and starts the background work. If `prepare` may have checked only samples, this also
   * starts the timer for the full repair.
   */
  activate(previous: PreviousIndexes): void {
    // While a unique index is staged, it stores a note for each duplicate. A readable one refuses duplicates instead.
    for (const index of this.readableIndexes()) if (index.isUnique) deleteNotes(index.prefix);
    // If there is background work, `timer` starts the repair when that work ends.
    const hasBackgroundWork = this.background.begin(previous);
    if (!hasBackgroundWork && this.mayRepairLater(previous)) this.repairLater(START);
  }

  /** Sets the timer that continues the repair at the stored key `from`, or begins it at `START`. */
  private repairLater(from: Bytes): void {
    setTimer(this.repairTimerKey, host.time() + PAUSE_MICROS, from);
  }

  /** Runs one step of the repair or of the background work. Returns false for any other timer. */
  timer(_cx: Context, { key, payload }: FiredTimer): boolean {
    const isRepair = key === this.repairTimerKey;
    if (!isRepair && key !== this.background.timerKey) return false;
    const refusal = refusalOf(() => {
      if (isRepair) this.stepOfRepair(payload);
      else this.stepOfBackgroundWork(payload);
    });
    // A refusal is logged for operators, and thrown again, so that the cluster repeats the timer.
    if (!refusal) return true;
    console.error(refusal.message);
    throw refusal;
  }

  private stepOfRepair(from: Bytes): void {
    const next = this.run(from, new Budget(BACKGROUND_BYTES));
    if (next !== undefined) this.repairLater(next);
  }

  private stepOfBackgroundWork(payload: Bytes): void {
    const hasFinished = this.background.step(payload);
    if (hasFinished && this.isLarge()) this.repairLater(START);
  }

  /**
   * Repairs the indexes, and returns the key at which to continue. The repair visits one readable index after the
   * other, and then the rows. It continues at `from` if that key is in one of them, and otherwise begins at the start.
   */
  run(from: Bytes, budget: Budget): Bytes | undefined {
    if (this.readableIndexes().length === 0) return undefined;
    // Stale entries go first, because in a unique index they would make a field look taken.
    return this.removeStaleEntries(from, budget) ?? this.addMissingEntries(from, budget);
  }

  /** Returns the readable indexes that earlier steps have not finished. If `from` is in the rows, none is left. */
  private unfinishedIndexes(from: Bytes): StoredIndex<unknown, K, V>[] {
    const position = this.prefixes().findIndex((prefix) => from.startsWith(prefix));
    const hasBegun = position !== -1;
    return hasBegun ? this.readableIndexes().slice(position) : this.readableIndexes();
  }

  private removeStaleEntries(from: Bytes, budget: Budget): Bytes | undefined {
    for (const index of this.unfinishedIndexes(from)) {
      // `visit` ignores a `from` with a different prefix, so each later index is visited from its first entry.
      const next = visit(index.prefix, from, budget, (entry, value) =>
        this.removeIfStale(index, entry, value, budget),
      );
      if (next !== undefined) return next;
    }
    return undefined;
  }

  /** Begins at the first row, unless `from` is in the rows. */
  private addMissingEntries(from: Bytes, budget: Budget): Bytes | undefined {
    return visit(this.keys.prefix, from, budget, (key, value) => {
      for (const rowEntries of this.entriesOf(key, value)) {
        for (const entry of rowEntries.entries) budget.spend(entry.length);
        this.fill(rowEntries, key, budget);
      }
    });
  }

  /**
   * Deletes an entry if it matches no row. If the index has totals, the deletion also writes one record on each of
   * their `levels` (totals.ts), which is charged to the budget.
   */
  removeIfStale(index: StoredIndex<unknown, K, V>, entry: Bytes, value: Bytes, budget: Budget): void {
    // This throws if the key belongs to a different collection with the index's name, whose data must not be deleted.
    checkValueOfEntry(index.name, value);
    if (!this.isStale(index, entry, budget)) return;
    budget.spendEntries(index.totals?.levels ?? 0);
    index.deleteEntry(entry);
  }

  /**
   * Adds the missing entries of the row with this key, corrects their amounts, and updates the notes on duplicates.
   * Throws if the index refuses an entry. Charges only the totals to the budget.
   */
  fill({ index, entries, amount }: RowEntries<K, V>, key: Bytes, budget: Budget): void {
    for (const entry of entries) {
      const refusal = refusalOf(() => {
        index.checkCount(entries.length);
        index.checkEntry(entry, key, amount);
      });
      if (refusal) throw cannotFill(index.name, refusal.code, keyText(this.keys, key));
      budget.spendEntries(index.totals?.levels ?? 0);
      if (!index.isStored(entry, key, amount)) index.writeEntry(entry, key, amount);
      index.updateNoteOf(entry, key);
    }
  }

  private readableIndexes(): StoredIndex<unknown, K, V>[] {
    return this.indexes.filter((index) => !index.isStaged);
  }

  /** A table without readable indexes has nothing to compare, and counts as small. */
  private isLarge(): boolean {
    if (this.readableIndexes().length === 0) return false;
    const budget = new Budget(SMALL_TABLE_BYTES);
    // `visit` charges each row to the budget.
    visit(this.keys.prefix, START, budget, () => {});
    return budget.isSpent;
  }

  /** Returns true if samples from both ends of the rows, and of each readable index, show no wrong index. */
  private samplesMatch(): boolean {
    for (const prefix of this.prefixes()) {
      // Without flags, a cursor ascends.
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

  /** Returns the prefixes of the readable indexes, and then that of the rows. */
  private prefixes(): Bytes[] {
    return [...this.readableIndexes().map((index) => index.prefix), this.keys.prefix];
  }

  /** Returns the index that a stored key belongs to, or `undefined` for the key of a row. */
  private indexOf(key: Bytes) {
    return this.indexes.find((index) => key.startsWith(index.prefix));
  }

  /**
   * Checks one stored key against the readable indexes. For an entry, returns its index if the entry is stale. For a
   * row, returns the first index that lacks its entry.
   */
  private wrongIndex(key: Bytes, value: Bytes, budget: Budget) {
    const index = this.indexOf(key);
    if (index) {
      const isWrong = !index.isStaged && this.isStale(index, key, budget);
      return isWrong ? index : undefined;
    }
    if (this.indexes.length === 0) return undefined;
    const incomplete = this.entriesOf(key, value).find(({ index, entries, amount }) =>
      entries.some((entry) => !index.isStored(entry, key, amount)),
    );
    return incomplete?.index;
  }

  /**
   * Returns the entries that the readable indexes must have for a stored row. A row that cannot be decoded has none.
   * Throwing for it would prevent a rollback in an emergency, so it is left to `checkEntry` to report such a row.
   */
  private entriesOf(key: Bytes, value: Bytes): RowEntries<K, V>[] {
    if (refusalOf(() => this.keys.decode(key))) return [];
    const row = this.tryDecode(value);
    if (row === undefined) return [];
    return this.entriesOfRow(key, row).filter(({ index }) => !index.isStaged);
  }

  /**
   * Returns the entries of a row in all indexes, even the staged ones.
   *
   * The function of an index may change the row, as `row.tags.sort()` does, and later indexes then see the changed row.
   * So this runs all functions in order, as a write does, to get the same entries.
   */
  entriesOfRow(key: Bytes, row: V): RowEntries<K, V>[] {
    const all: RowEntries<K, V>[] = [];
    for (const index of this.indexes) {
      const entries = index.entriesOf(key, row);
      if (entries.length > 0) all.push({ index, entries, amount: index.amountOf(row) });
    }
    return all;
  }

  /** Returns true if no row has this entry. A row that cannot be decoded keeps its entries. */
  private isStale(index: StoredIndex<unknown, K, V>, entry: Bytes, budget: Budget): boolean {
    const key = index.rowKeyOf(entry);
    if (key === undefined || key.length > KEY_BYTES_MAX) return true;
    const value = host.get(key);
    if (value === undefined) return true;
    budget.spend(value.length);
    const row = this.tryDecode(value);
    if (row === undefined) return false;
    // The functions of the earlier indexes run first, because they may change the row (see `entriesOfRow`).
    for (const earlier of this.indexes.slice(0, this.indexes.indexOf(index))) earlier.entriesOf(key, row);
    const entries = index.entriesOf(key, row);
    if (index.isEach) budget.spendExactly(entries.length * FIELD_BYTES);
    return !entries.includes(entry);
  }

  /** Returns `undefined` if the value is not a valid row. */
  private tryDecode(value: Bytes): V | undefined {
    try {
      return this.values.decode(value);
    } catch (error) {
      if (error instanceof Refusal) return undefined;
      throw error;
    }
  }
}

/**
 * Returns the position for another step of the preparation, while indexes are still being cleared. `START` would repeat
 * the first step. Any other key outside the indexes and rows will do, because `run` then begins at the start too.
 */
function positionWhileClearing(): Bytes {
  return TOTALS;
}

/** Explains the code with which an index has refused an entry. */
function causeOf(code: number): string {
  if (code === Refusal.NOT_UNIQUE) return "two rows have the same field";
  if (code === Refusal.NOT_ENCODABLE) return "the amount of a row is not an integer of 64 bits";
  if (code === Refusal.VALUE_TOO_LARGE) return "a row has too many fields";
  return "the field of a row is too long";
}

function cannotFill(index: string, code: number, row: string): Refusal {
  const cause = causeOf(code);
  // Operators see only the first 200 characters, so the key comes last.
  return new Refusal(
    code,
    `cannot fill the index ${index}: ${cause}. Change the index, or first fix the row ${row}`,
  );
}
