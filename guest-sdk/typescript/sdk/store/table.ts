// A table: a map whose rows can also be found through indexes, and whose row type can change while commands run.
//
// An index finds rows by a *field*: any value that a function of the author computes from the row. For each row, the
// index stores an *entry*: a key that consists of the field and the key of the row.
//
// This file has the author's interface, and keeps the indexes in step with each write. The work at a deployment is in
// table-rebuild.ts and table-background.ts.
//
// An index can have three extras: several entries for one row (`indexEach`), a count and a sum for each field (the
// option `totals`), and being filled in the background (the option `staged`). An index without any of them is *plain*,
// and writes have a fast path for it.

import { type Context, type ReadContext, synchronous } from "../context.ts";
import { partitioning } from "../place.ts";
import { phase } from "../registry.ts";
import { type Bytes, host, shortcut } from "../runtime.ts";
import { declareOwnedKeys, type RowOwnerOptions } from "../split/declarations.ts";
import { kebabCase, type RequiredFields } from "../types/object.ts";
import { uuid } from "../types/scalars.ts";
import type { AnyType, Callback, Exact, KeyType } from "../types/type.ts";
import { declareCollection, fieldRulesOf } from "./collection.ts";
import { declareEditable, type EditOptions } from "./editable.ts";
import { StoredMap } from "./map.ts";
import { declareStored, declareVersions } from "./migration/stored.ts";
import { type Pass, watchWrites } from "./migration.ts";
import { type Bounds, clamped } from "./range.ts";
import type { Searchable, SearchMethods, TextField } from "./search.ts";
import { Sequence } from "./sequence.ts";
import { atomically, checkKey, KEY_BYTES_MAX, put, remove } from "./store.ts";
import { type TotalsMethods, type TotalsOption, totalsMethods } from "./table/index-totals.ts";
import { isClearing } from "./table/leftovers.ts";
import { RowVersions } from "./table/row-versions.ts";
import { Index, StoredIndex } from "./table/table-index.ts";
import { TableRebuild } from "./table/table-rebuild.ts";
import type { StoredTotals } from "./table/totals.ts";
import type { Upgraded } from "./table/upgrade-chain.ts";

export interface IndexOptions {
  /** Two rows cannot have the same field: `set` then throws `Refusal.NOT_UNIQUE`. */
  unique?: boolean;
  /** The name in the store. By default, `byOwner` of the table `tools` is `tools-by-owner`. */
  name?: string;
  /**
   * Fills the index in the background, so that a large table gets it without a pause. A staged index cannot be read,
   * and accepts duplicates. Remove this option in the next deployment, which then uses the index.
   */
  staged?: boolean;
}

type AnyTotals<V> = TotalsOption<V> | undefined;

/** The options of an index, with the option `totals` as its own type `T`. */
type WithTotals<T> = IndexOptions & {
  /** Counts the rows for each field, and can sum an amount. The index then has `count`, `sum` and `groups`. */
  totals?: T;
};

export interface UpgradeOptions<Old, New> {
  /** The way back, which a rollback needs. Commands wait while it converts the rows. */
  back?: (row: New) => NoInfer<Old>;
}

/**
 * An index is a property of its table, so it cannot have the name of a method. These methods are exceptions, because
 * earlier releases allowed their names. Such an index replaces the method.
 */
const REPLACEABLE = ["insert", "patch", "upgrade", "version", "rowsPerStep", "indexEach"];

export class Table<K, V> extends StoredMap<K, V> {
  private readonly storedIndexes: StoredIndex<unknown, K, V>[] = [];
  readonly #rebuild: TableRebuild<K, V>;
  /** The source of keys for `insert`. */
  readonly #ids: Sequence<number | bigint> | "uuid" | undefined;
  /**
   * The same sequence as `#ids`, but only while all indexes are plain. An `insert` can then fail only before its first
   * write, so it needs no `atomically`.
   */
  #plainIds: Sequence<number | bigint> | undefined;
  /**
   * Does a whole `insert` in the runtime's C code, or returns `undefined` without a change. Only a table with a
   * sequence has this function, and only while it has neither an index nor row versions.
   */
  #append: ((sequenceKey: Bytes, row: V) => K | undefined) | undefined;
  readonly #sequenceKey: Bytes = "";
  readonly #versions: RowVersions<V>;

  constructor(
    name: string,
    key: KeyType<K>,
    value: AnyType<V>,
    ids?: Sequence<number | bigint>,
    { owner, addsTo }: RowOwnerOptions<K, V> = {},
  ) {
    super(name, key, value);
    // Compare the key codecs and not the types, because `named` and `describe` return a new type with the same codec.
    const hasUuidKeys = key.key === uuid.key;
    this.#ids = ids ?? (hasUuidKeys ? "uuid" : undefined);
    this.#plainIds = ids;
    if (ids) {
      this.#sequenceKey = Sequence.keyOf(ids);
      const { prefix } = this.storedKeys;
      this.#append = shortcut("append", prefix, key.shape, value.shape, () => undefined, fieldRulesOf(value));
    }
    this.#versions = new RowVersions(name, value);
    this.#rebuild = new TableRebuild(this.storedKeys, this.storedValues, this.#versions, this.storedIndexes);
    declareCollection(this.#rebuild);
    const updateIndexes = (stored: Bytes, oldRow: V | undefined, row: V | undefined) =>
      this.updateIndexes(0, stored, oldRow, row);
    const { storedKeys: keys, storedValues: values } = this;
    const isNumbered = ids !== undefined;
    declareOwnedKeys({ kind: "rows", rule: owner, addsTo, keys, values, updateIndexes, isNumbered }, key);
  }

  /** This method is static, because an index could not have the name of an ordinary one. */
  static indexesOf<K, V>(table: Table<K, V>): readonly StoredIndex<unknown, K, V>[] {
    return table.storedIndexes;
  }

  /**
   * Adds an index, which becomes a property of the table. `field` returns the field of a row, or `undefined`
   * to leave the row out. It must depend only on the row, so it has no clock. A deployment fills a new or changed index.
   *
   * With `staged: true`, the index cannot be read yet, so the table's type gets no such property.
   */
  index<F extends Exact>(
    property: string,
    type: KeyType<F>,
    field: Callback<(row: V) => NoInfer<F> | null | undefined>,
    options: WithTotals<TotalsOption<V>> & { staged: true },
  ): this;
  index<Name extends string, F extends Exact, const T extends AnyTotals<V> = AnyTotals<V>>(
    property: Name,
    type: KeyType<F>,
    field: Callback<(row: V) => NoInfer<F> | null | undefined>,
    options?: WithTotals<T>,
  ): this & { readonly [_ in Name]: Index<F, K, V> & TotalsMethods<F, T> };
  index(property: string, type: KeyType<unknown>, field: (row: V) => unknown, options = {}): this {
    return this.#addIndex(property, type, field, { ...options, isEach: false });
  }

  /**
   * As `index`, but a row has several fields, such as its tags or the words of a `searchable` text. Equal fields count
   * once. A write throws `Refusal.VALUE_TOO_LARGE` if the row has more than 256.
   */
  indexEach<F extends Exact>(
    property: string,
    type: KeyType<F>,
    fields: Callback<(row: V) => readonly NoInfer<F>[] | null | undefined>,
    options: WithTotals<TotalsOption<V>> & { staged: true },
  ): this;
  indexEach<Name extends string, F extends TextField, const T extends AnyTotals<V> = AnyTotals<V>>(
    property: Name,
    type: KeyType<F>,
    fields: Searchable<V, NoInfer<F>>,
    options?: WithTotals<T>,
  ): this & { readonly [_ in Name]: Index<F, K, V> & TotalsMethods<F, T> & SearchMethods<F, K, V> };
  indexEach<Name extends string, F extends Exact, const T extends AnyTotals<V> = AnyTotals<V>>(
    property: Name,
    type: KeyType<F>,
    fields: Callback<(row: V) => readonly NoInfer<F>[] | null | undefined>,
    options?: WithTotals<T>,
  ): this & { readonly [_ in Name]: Index<F, K, V> & TotalsMethods<F, T> };
  indexEach(property: string, type: KeyType<unknown>, fields: (row: V) => unknown, options = {}): this {
    return this.#addIndex(property, type, fields, { ...options, isEach: true });
  }

  #addIndex<F>(
    property: string,
    type: KeyType<F>,
    field: (row: V) => unknown,
    options: WithTotals<TotalsOption<V>> & { isEach: boolean },
  ): this {
    const { unique = false, staged = false, name = `${this.name}-${kebabCase(property)}` } = options;
    const { isEach, totals } = options;
    // A replaceable method is on the prototype, so only an earlier index can have taken its name.
    const isTaken = REPLACEABLE.includes(property) ? Object.hasOwn(this, property) : property in this;
    if (isTaken) throw new TypeError(`the table ${this.name} has a property ${property} already`);
    const stored = new StoredIndex<F, K, V>(
      name,
      type,
      field,
      { isUnique: unique, isStaged: staged, isEach, totals },
      this.storedKeys,
    );
    this.storedIndexes.push(stored);
    this.#append = undefined;
    if (!stored.isPlain) this.#plainIds = undefined;
    const entryRules = [field, isEach, stored.totals?.label, totals === true ? undefined : totals?.sum];
    declareStored({
      name,
      kind: "index",
      key: type,
      index: { table: this.name, unique, staged },
      entryRules,
    });
    if (staged) return this.#addStagedProperty(property, name);
    const { storedKeys: rowKeys, storedValues: rowValues } = this;
    const index = new Index(stored, rowKeys, rowValues);
    Object.assign(index, totalsMethods(stored.fields, stored.totals));
    const { methods: searchMethods } = field as Partial<Searchable<V, F>>;
    Object.assign(index, searchMethods?.({ index: stored, rowKeys, rowValues }));
    return Object.assign(this, { [property]: index });
  }

  /** Adds a property that only explains why the staged index `name` cannot be read. */
  #addStagedProperty(property: string, name: string): this {
    return Object.defineProperty(this, property, {
      get() {
        throw new TypeError(`the index ${name} is staged: remove that option to read it`);
      },
    });
  }

  /**
   * Changes the type of the rows at the state version `version`, while commands run. Reads return the new type as
   * soon as the module is active, and the stored rows follow in the background.
   *
   * `toNew` converts a row of the type `old`, and must depend only on that row. Upgrades form a chain: each result is
   * passed to the `toNew` of the next upgrade, and the last result has the table's type. Until then, tsc allows no
   * use of the table.
   */
  upgrade<Old, New>(
    version: number,
    old: AnyType<Old>,
    toNew: (old: Old) => New,
    { back }: UpgradeOptions<Old, New> = {},
  ): Upgraded<New, this, K, V> {
    this.#versions.add(version, old, toNew, back);
    return this.#useVersions() as Upgraded<New, this, K, V>;
  }

  /** Write this in place of all `upgrade` calls up to `version`, once each cluster has converted its rows. */
  version(version: number): this {
    this.#versions.beginAt(version);
    return this.#useVersions();
  }

  protected override writtenVersion(): number {
    return this.#versions.newest;
  }

  /**
   * Replaces `get` and the functions of `storedValues` by those that know row versions. The default ones could mistake
   * an old row for a new one. `storedValues` is changed in place, because the indexes share that object.
   */
  #useVersions(): this {
    const versions = this.#versions;
    const { storedKeys: keys } = this;
    declareVersions(this.name, versions);
    this.#append = undefined;
    const load = versions.shortcut("load", versions.load);
    const encode = versions.shortcut("encode", versions.encode);
    Object.assign(this.storedValues, { load, encode, decode: versions.shortcut("decode", versions.decode) });
    const get = (_: ReadContext, key: K) => versions.load(keys.encode(key));
    const set = (_: Context, key: K, value: V) => put(keys.encode(key), versions.encode(value));
    this.#setRow = versions.shortcut("set", set, keys);
    return Object.assign(this, { get: versions.shortcut("get", get, keys) });
  }

  /**
   * Limits the rows that one step of the background work visits. With 1, a test can
   * look at a half-converted table.
   */
  rowsPerStep(rows: number): this {
    if (!Number.isInteger(rows) || rows < 1) throw new TypeError("a step visits at least one row");
    this.#rebuild.background.rowsPerStep = rows;
    return this;
  }

  /** Writes a row, and no index. At first, this is the `set` of a map, which the next field replaces. */
  #setRow = (this as StoredMap<K, V>).set;

  override readonly set = (cx: Context, key: K, value: V): void => {
    if (this.storedIndexes.length === 0) {
      this.#setRow(cx, key, value);
      return;
    }
    const { storedValues: values } = this;
    const stored = this.storedKeys.encode(key);
    const bytes = values.encode(value);
    // A value may read back differently, for example with its properties in another order. A later write computes the
    // entries to remove from the row as it reads back, so the entries to add must be computed from that form too.
    const row = values.decode(bytes);
    this.updateIndexes(0, stored, values.load(stored), row);
    put(stored, bytes);
  };

  /**
   * Adds a row under a new key, and returns the key. The table needs a sequence or `t.uuid()` as its key. For a
   * row that contains its key, pass a function.
   */
  insert(cx: Context, row: V | ((key: K) => V)): K {
    if (typeof row !== "function") {
      // With partition keys, a sequence skips numbers, which `#append` cannot do.
      const appended = partitioning.isUsed ? undefined : this.#append?.(this.#sequenceKey, row);
      if (appended !== undefined) return appended;
      // `offer` calls `#addIfNew` with the sequence's next number, and uses the number up only if the row was added.
      const key = this.#plainIds?.offer(this.#addIfNew, row);
      if (key !== undefined) return key as K;
    }
    return this.#insertAtomically(cx, row);
  }

  /** As `set`, but returns false and changes nothing if the table has this key. */
  readonly #addIfNew = (key: unknown, value: V): boolean => {
    const stored = this.storedKeys.encode(key);
    if (host.has(stored)) return false;
    const bytes = this.storedValues.encode(value);
    if (this.storedIndexes.length > 0)
      this.updateIndexes(0, stored, undefined, this.storedValues.decode(bytes));
    put(stored, bytes);
    return true;
  };

  #insertAtomically(cx: Context, row: V | ((key: K) => V)): K {
    let key!: K;
    atomically(() => {
      key = this.#newKey(cx);
      this.set(cx, key, typeof row === "function" ? synchronous((row as (key: K) => V)(key)) : row);
    });
    return key;
  }

  #newKey(cx: Context): K {
    const ids = this.#ids;
    if (ids === "uuid") return cx.uuidV7() as K;
    if (!ids) {
      throw new TypeError(
        `insert needs a source of keys: table("${this.name}", sequence("${this.name}-ids"), ...)`,
      );
    }
    // The author's code may have stored a row under the next number with `set`, and perhaps under many more. So skip to
    // the largest key.
    let id = ids.next(cx);
    while (this.has(cx, id as K)) {
      ids.continueAfter(cx, (this.keys(cx).descending().first() ?? id) as number | bigint);
      id = ids.next(cx);
    }
    return id as K;
  }

  override delete(_cx: Context, key: K): void {
    const stored = this.storedKeys.encode(key);
    if (this.storedIndexes.length > 0)
      this.updateIndexes(0, stored, this.storedValues.load(stored), undefined);
    remove(stored);
  }

  override deleteRange(cx: Context, bounds: Bounds<K>, limit: number): number {
    const keys = this.keys(cx, bounds).take(clamped(limit, 0));
    atomically(() => {
      for (const key of keys) this.delete(cx, key);
    });
    return keys.length;
  }

  /** Rebuilds the indexes after a migration has converted or renamed the rows. */
  protected override passesAfterConversion(): Pass[] {
    return [this.#rebuild.rebuildAll];
  }

  /**
   * Updates `storedIndexes` from number `at` on. `oldRow` is undefined for a new row, and `row` for a deleted one.
   *
   * All checks must come before the first write, because the module may catch an exception and go on. So each level of
   * the recursion checks its index, calls the next level, and then writes. With two indexes, the order is: check 0,
   * check 1, write 1, write 0. Two loops would need an array to keep the entries between them.
   */
  private updateIndexes(at: number, key: Bytes, oldRow: V | undefined, row: V | undefined): void {
    const indexes = this.storedIndexes;
    if (at === indexes.length) return;
    const index = indexes[at] as StoredIndex<unknown, K, V>;
    if (!index.isPlain) {
      if (index.isEach || index.isStaged) this.#updateAnyIndex(at, key, oldRow, row);
      else this.#updateIndexWithTotals(at, key, oldRow, row);
      return;
    }
    // For a plain index, the rest does what `#updateAnyIndex` would, with far fewer calls and no arrays.
    const oldEntry = oldRow === undefined ? undefined : index.entryOf(key, oldRow);
    const newEntry = row === undefined ? undefined : index.entryOf(key, row);
    if (newEntry !== undefined) {
      // `checkKey` throws. Testing the length here saves a call for all other entries.
      if (newEntry.length > KEY_BYTES_MAX) checkKey(newEntry);
      // A row that keeps its field cannot become a duplicate.
      if (index.isUnique && newEntry !== oldEntry) index.checkUnique(newEntry, key);
    }
    if (at + 1 < indexes.length) this.updateIndexes(at + 1, key, oldRow, row);
    if (newEntry === oldEntry) return;
    // An entry that is too long for a key was never stored.
    if (oldEntry !== undefined && oldEntry.length <= KEY_BYTES_MAX) remove(oldEntry);
    if (newEntry !== undefined) put(newEntry, "");
  }

  /** A level of `updateIndexes`, for an index that has totals, is not staged, and has at most one entry for a row. */
  #updateIndexWithTotals(at: number, key: Bytes, oldRow: V | undefined, row: V | undefined): void {
    const indexes = this.storedIndexes;
    const index = indexes[at] as StoredIndex<unknown, K, V>;
    const oldEntry = oldRow === undefined ? undefined : index.entryOf(key, oldRow);
    const newEntry = row === undefined ? undefined : index.entryOf(key, row);
    // The amount is the number that the row adds to the sum of its field. `checkedAmount` also checks the entry.
    const amount = newEntry ? index.checkedAmount(newEntry, key, row as V) : 0;
    if (at + 1 < indexes.length) this.updateIndexes(at + 1, key, oldRow, row);
    const deleted = oldEntry === newEntry ? undefined : oldEntry;
    const fieldBytes = newEntry ? index.fieldBytes(newEntry, key) : 0;
    // `replace` deletes and writes the entries themselves, and adjusts the totals to match.
    (index.totals as StoredTotals).replace(deleted, newEntry, amount, fieldBytes);
  }

  /** A level of `updateIndexes`, for any kind of index. It writes only the difference between both rows. */
  #updateAnyIndex(at: number, key: Bytes, oldRow: V | undefined, row: V | undefined): void {
    const index = this.storedIndexes[at] as StoredIndex<unknown, K, V>;
    const oldEntries = oldRow === undefined ? [] : index.entriesOf(key, oldRow);
    const newEntries = row === undefined ? [] : index.entriesOf(key, row);
    const oldAmount = oldEntries.length > 0 ? index.amountOf(oldRow as V) : 0;
    const amount = newEntries.length > 0 ? index.amountOf(row as V) : 0;
    index.checkCount(newEntries.length);
    for (const entry of newEntries) index.checkEntry(entry, key, amount);
    this.updateIndexes(at + 1, key, oldRow, row);
    // The background work is still deleting what an earlier version has left in this index (leftovers.ts). It fills the
    // index afterwards, and will visit this row then.
    if (index.isStaged && index.totals && isClearing(index.name)) return;
    const deleted = without(oldEntries, newEntries);
    const written = amount === oldAmount ? without(newEntries, oldEntries) : newEntries;
    for (const entry of deleted) index.deleteEntry(entry);
    for (const entry of written) index.writeEntry(entry, key, amount);
    // A staged unique index keeps a note for each field that several rows share (duplicates.ts).
    if (index.isStaged) for (const entry of [...deleted, ...written]) index.updateNoteOf(entry, key);
  }
}

/** Returns the entries that `others` lacks. Both lists are sorted. */
function without(entries: Bytes[], others: Bytes[]): Bytes[] {
  if (others.length === 0) return entries;
  const rest = [];
  let next = 0;
  for (let at = 0; at < entries.length; at++) {
    const entry = entries[at] as Bytes;
    while (next < others.length && (others[next] as Bytes) < entry) next++;
    if (others[next] === entry) next++;
    else rest.push(entry);
  }
  return rest;
}

/**
 * Declares a map with indexes. A sequence instead of the key's type gives the keys for `insert`.
 *
 * ```ts
 * const tools = table("tools", t.uint(), Tool).index("byOwner", t.string(), (tool) => tool.owner);
 * tools.byOwner.values(cx, { eq: "ann" }).take(10);
 * ```
 */
export function table<K extends number | bigint, V, Required = never>(
  name: string,
  ids: Sequence<K>,
  value: AnyType<V> & RequiredFields<Required>,
  options?: EditOptions & RowOwnerOptions<NoInfer<K>, NoInfer<V>>,
): Table<K, V> & RequiredFields<Required>;
export function table<K, V, Required = never>(
  name: string,
  key: KeyType<K>,
  value: AnyType<V> & RequiredFields<Required>,
  options?: EditOptions & RowOwnerOptions<NoInfer<K>, NoInfer<V>>,
): Table<K, V> & RequiredFields<Required>;
export function table(
  name: string,
  key: KeyType<unknown> | Sequence<number | bigint>,
  value: AnyType,
  options?: EditOptions & RowOwnerOptions<unknown, unknown>,
): unknown {
  const rows =
    key instanceof Sequence
      ? new Table(name, key.type, value, key, options)
      : new Table(name, key, value, undefined, options);
  if (phase.current === "migrating") watchWrites(name, rows);
  declareEditable({ name, options, rows, indexes: Table.indexesOf(rows as Table<unknown, unknown>) });
  return rows;
}
