// Rebuilds the indexes of a table when the module replaces a previous version
// (specified in guest-sdk/src/store/table/table_rebuild.rs).
//
// A valid index (activation.ts) is left alone. Every other index is *rebuilt*: it is cleared (leftovers.ts), and then
// filled from the rows. This file rebuilds the *readable* indexes, while commands wait. The others are *staged*, and
// table-background.ts rebuilds them while commands run.

import { Refusal } from "../../errors.ts";
import { type Bytes, host } from "../../runtime.ts";
import type { Collection, Keys, PreviousIndexes, Values } from "../collection.ts";
import { walk } from "../cursor.ts";
import { stepTest } from "../migration/budget.ts";
import { atRow } from "../migration/stored.ts";
import { convert, forgetVersions, noteBuilt, type Pass } from "../migration.ts";
import { KEY_BYTES_MAX, put } from "../store.ts";
import { firstDuplicates, hasNotes } from "./duplicates.ts";
import { beginClearing, continueClearing } from "./leftovers.ts";
import type { RowVersions } from "./row-versions.ts";
import { TableBackground } from "./table-background.ts";
import { FieldTaken, fillAll, type StoredIndex } from "./table-index.ts";
import { readRecord, wasRebuiltByMigration } from "./table-record.ts";

const { fromLittleEndian } = host;

/** The table as the library sees it: at deployments, in the check of the data, and in the background. */
export class TableRebuild<K, V> implements Collection {
  readonly name: string;
  readonly indexes: StoredIndex<unknown, K, V>[];
  readonly background: TableBackground<K, V>;
  private readonly keys: Keys<K>;
  private readonly values: Values<V>;
  private readonly versions: RowVersions<V>;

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
    this.background = new TableBackground(keys, values, versions, indexes);
  }

  checkEntry(key: Bytes, value: Bytes): void {
    this.keys.decode(key);
    this.values.decode(value);
  }

  listEntries(rows: Bytes): Bytes {
    const { indexes } = this;
    const decodeKey = this.keys.decode;
    const decodeRow = this.values.decode;
    const response: Bytes[] = [];
    let at = 0;
    while (at < rows.length) {
      const keyEnd = at + 4 + (fromLittleEndian(rows, at, 4) as number);
      const key = rows.slice(at + 4, keyEnd);
      at = keyEnd + 4 + (fromLittleEndian(rows, keyEnd, 4) as number);
      let row: V;
      try {
        decodeKey(key);
        row = decodeRow(rows.slice(keyEnd + 4, at));
      } catch (error) {
        throw atRow(this.name, key, error);
      }
      fillAll(indexes, key, row, response);
    }
    return response.join("");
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

  /** In a migration: converts the rows back to the state version `target`, if all later upgrades can be undone. */
  undoUpgrades(target: number): void {
    if (!this.versions.goesBackTo(target)) return;
    const { prefix, end } = this.keys;
    const undo: Pass = (from) =>
      walk(from.startsWith(prefix) ? from : prefix, end, stepTest(), (key, value) => {
        try {
          const undone = this.versions.undone(value, target);
          if (undone !== undefined) put(key, undone);
        } catch (error) {
          throw atRow(this.name, key, error);
        }
      });
    convert(this.name, [undo, forgetVersions(this.name)]);
  }

  prepare(previous: PreviousIndexes, from: Bytes): Bytes | undefined {
    if (from !== "") return this.continueRebuilding(from);
    this.background.checkRowVersions();
    for (const index of this.indexes) this.checkChange(index, previous);
    if (wasRebuiltByMigration(this.name)) return undefined;

    const position = this.beginRebuilding((index) => !previous.isValid(this.name, index));
    const next = this.continueRebuilding(position);
    // The author has staged an index to avoid a pause, so commands wait for at most this one step.
    const unfinished = this.indexes.find((index) => !index.isStaged && previous.isFilling(index));
    if (next === undefined || !unfinished) return next;
    const message = `the active module is still filling the index ${unfinished.name}`;
    throw new Refusal(Refusal.WORK_PENDING, message);
  }

  activate(previous: PreviousIndexes): void {
    this.background.begin(previous);
  }

  /** Rebuilds all readable indexes in a migration, whose later code may read them. */
  readonly rebuildAll: Pass = (from) => {
    const next = this.continueRebuilding(from === "" ? this.beginRebuilding(() => true) : from);
    if (next === undefined) noteBuilt(this.indexes);
    return next;
  };

  /**
   * Returns the first *position* of a rebuild. A position has a byte for each index, which is 1 if the index is
   * rebuilt. Once these indexes are cleared, the stored key of the next row follows.
   */
  private beginRebuilding(isChosen: (index: StoredIndex<unknown, K, V>) => boolean): Bytes {
    let position = "";
    for (const index of this.indexes) {
      const isRebuilt = !index.isStaged && isChosen(index);
      if (isRebuilt) beginClearing(index.name);
      position += isRebuilt ? "\x01" : "\0";
    }
    return position;
  }

  /** Returns the position for the next step, or `undefined` at the end. */
  private continueRebuilding(position: Bytes): Bytes | undefined {
    const { keys, indexes } = this;
    const choice = position.slice(0, indexes.length);
    const chosen = indexes.filter((_, at) => choice[at] === "\x01");
    if (chosen.length === 0) return undefined;
    if (!chosen.every((index) => continueClearing(index.name))) return choice;

    const next = walk(position.slice(choice.length) || keys.prefix, keys.end, stepTest(), (key, value) => {
      const row = this.tryDecode(key, value);
      if (row !== undefined) fillAll(chosen, key, row);
    });
    return next === undefined ? undefined : choice + next;
  }

  /** Throws if the index cannot follow the previous module's index of the same name. */
  private checkChange(index: StoredIndex<unknown, K, V>, previous: PreviousIndexes): void {
    if (index.totals && previous.preventsTotals(index)) {
      const cause = `the index ${index.name} gains totals, which the library of the active module cannot read after a rollback`;
      throw new Refusal(Refusal.MALFORMED_STATE, `${cause}: give the index a new name`);
    }
    if (!index.isUnique || index.isStaged) return;
    // A rebuild would find the duplicates of a formerly staged index too, but only after a pause.
    const [pair] = firstDuplicates(index.prefix, 1);
    if (!pair?.every((entry) => this.computes(index, entry))) return;
    const [one, other] = pair.map((entry) => index.rowKeyOf(entry));
    throw index.cannotFill(other as Bytes, new FieldTaken(index.name, one));
  }

  /** Returns true if a stored entry also results from this module's function, which the author may have changed. */
  private computes(index: StoredIndex<unknown, K, V>, entry: Bytes): boolean {
    const key = index.rowKeyOf(entry);
    if (key === undefined || key.length > KEY_BYTES_MAX) return false;
    const row = this.tryDecode(key, host.get(key) ?? "");
    if (row === undefined) return false;
    const listed: Bytes[] = [];
    index.fill(key, row, listed);
    return listed.includes(entry);
  }

  /** The check of the data reports an unreadable row. Throwing here would prevent a rollback in an emergency. */
  private tryDecode(key: Bytes, value: Bytes): V | undefined {
    try {
      this.keys.decode(key);
      return this.values.decode(value);
    } catch (error) {
      if (error instanceof Refusal) return undefined;
      throw error;
    }
  }
}
