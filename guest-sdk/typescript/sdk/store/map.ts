// An ordered map of keys to values.

import { type Context, type Ignored, type ReadContext, synchronous } from "../context.ts";
import { Refusal } from "../errors.ts";
import { phase } from "../registry.ts";
import { type Bytes, shortcut } from "../runtime.ts";
import { declareOwnedKeys, type RowOwnerOptions } from "../split/declarations.ts";
import type { RequiredFields } from "../types/object.ts";
import type { AnyType, KeyType } from "../types/type.ts";
import { declareCollection, fieldRulesOf, type Values, valuesOf } from "./collection.ts";
import { declareEditable, type EditOptions } from "./editable.ts";
import { Keyed } from "./keyed.ts";
import type { Converted } from "./migration/converted.ts";
import { noteInput } from "./migration/inputs.ts";
import { declareStored } from "./migration/stored.ts";
import { type Pass, watchWrites } from "./migration.ts";
import { type Bounds, Range, type Reading, readingOf } from "./range.ts";
import { put, remove } from "./store.ts";
import { changedFields, type Patch } from "./table/patch.ts";
import { withoutVersion } from "./table/row-versions.ts";
import { requireOneVersion, writeRecord } from "./table/table-record.ts";

/** A value that you get is a copy. To change it, `set` it again. */
export class StoredMap<K, V> extends Keyed<K> {
  readonly get: (cx: ReadContext, key: K) => V | undefined;
  readonly set: (cx: Context, key: K, value: V) => void;
  protected readonly storedValues: Values<V>;
  readonly #keyType: KeyType<K>;
  readonly #valueType: AnyType<V>;
  readonly #entries: Reading<[K, V]>;
  readonly #values: Reading<V>;

  constructor(name: string, keyType: KeyType<K>, valueType: AnyType<V>) {
    super(name, keyType);
    declareStored({ name, kind: "map", key: keyType, value: valueType });
    this.storedValues = valuesOf(name, valueType);
    this.#keyType = keyType;
    this.#valueType = valueType;
    this.#entries = readingOf("entries", this.storedKeys, this.storedValues);
    this.#values = readingOf("values", this.storedKeys, this.storedValues);
    const { prefix, encode: encodeKey } = this.storedKeys;
    const { load, encode } = this.storedValues;
    const get = (_cx: ReadContext, key: K) => load(encodeKey(key));
    const set = (_cx: Context, key: K, value: V) => put(encodeKey(key), encode(value));
    const rules = fieldRulesOf(valueType);
    // For speed, `shortcut` returns a function in the runtime's C code, to which a `shape` describes a type. That code
    // handles the usual keys and values itself, and calls the two functions above for all others.
    this.get = shortcut("get", prefix, keyType.shape, valueType.shape, get, rules);
    this.set = shortcut("set", prefix, keyType.shape, valueType.shape, set, rules);
  }

  delete(_cx: Context, key: K): void {
    remove(this.storedKeys.encode(key));
  }

  /** Replaces a value by the result of `change`, and returns that. Does nothing if there is no such key. */
  update(cx: Context, key: K, change: (value: V) => V): V | undefined {
    const old = this.get(cx, key);
    if (old === undefined) return undefined;
    const value = synchronous(change(old));
    this.set(cx, key, value);
    return value;
  }

  /**
   * Changes the given fields, and returns the new row. Throws `Refusal.NO_ROW` if there is no such key.
   *
   * A field gets its new value as a whole, even if that is an object. `null` clears an optional field. `undefined`
   * keeps a required field, but traps for an optional one, where it could also mean to clear it.
   * An unknown field traps too.
   */
  patch(cx: Context, key: K, fields: Patch<V>): V {
    const changes = changedFields(this.name, this.#valueType, fields);
    const old = this.get(cx, key);
    if (old === undefined) throw new Refusal(Refusal.NO_ROW, `${this.name} has no row with this key`);
    this.set(cx, key, { ...old, ...changes });
    // Read the row back, because storing it can change it: `null` in an optional field becomes `undefined`.
    return this.get(cx, key) as V;
  }

  /** Returns keys and values, in the order of the keys. */
  entries(_cx: ReadContext, bounds?: Bounds<K>): Range<[K, V]> {
    // The flags 0 ask for an ascending scan that reads both keys and values.
    return new Range(this.span(bounds), 0, this.#entries);
  }

  /** Returns the values, in the order of their keys. */
  values(_cx: ReadContext, bounds?: Bounds<K>): Range<V> {
    return new Range(this.span(bounds), 0, this.#values);
  }

  /**
   * In a migration: converts all values that another version stored with the type `old`. `toNew` may leave out the
   * fields that have a default.
   *
   * Call this before all other changes, and do not catch its exception. Much data takes several steps, and
   * each step calls the migration again. The code after the last conversion runs only once. A variable does not
   * outlast a step, so keep a sum or a counter in an item or a sequence.
   */
  migrate<W>(_cx: Context, old: AnyType<W>, toNew: (old: W, key: K) => Converted<V, this>): void {
    noteInput({ name: this.name, key: this.#keyType, value: old });
    const oldValues = valuesOf(this.name, old);
    // Tables inherit this method, and each of their rows may begin with the version of its type. Rows of several
    // versions cannot all have the type `old`, so refuse those.
    requireOneVersion(this.name);
    const convertValue = (key: Bytes, value: Bytes) => {
      const oldValue = oldValues.decode(withoutVersion(value));
      const newValue = synchronous(toNew(oldValue, this.storedKeys.decode(key)));
      put(key, this.storedValues.encode(newValue));
    };
    // No background work has to convert these rows again.
    const noteConverted: Pass = () => {
      const version = this.writtenVersion();
      writeRecord(this.name, { oldest: version, newest: version, filling: [], done: 0, total: 0 });
      return undefined;
    };
    this.convert(this.storedKeys.prefix, convertValue, [noteConverted]);
  }

  /** In a migration: calls `each` for all entries, which may change any collection. The rules of `migrate` apply. */
  migrateEach(_cx: Context, each: (value: V, key: K) => Ignored): void {
    const version = this.writtenVersion();
    noteInput({ name: this.name, key: this.#keyType, value: this.#valueType, version });
    // A declaration without versions stands for the one version that all rows have.
    const hasVersions = version > 1;
    if (!hasVersions) requireOneVersion(this.name);
    this.convert(this.storedKeys.prefix, (key, stored) => {
      const value = this.storedValues.decode(hasVersions ? stored : withoutVersion(stored));
      synchronous(each(value, this.storedKeys.decode(key)));
    });
  }

  /** Returns the version in which rows are written. */
  protected writtenVersion(): number {
    return 1;
  }
}

/**
 * A plain map, which registers itself for splits and as a collection of the module. `StoredMap` cannot do that, because
 * a table extends it too, and registers itself differently.
 */
class DeclaredMap<K, V> extends StoredMap<K, V> {
  constructor(
    name: string,
    key: KeyType<K>,
    value: AnyType<V>,
    { owner, addsTo }: RowOwnerOptions<K, V> = {},
  ) {
    super(name, key, value);
    declareOwnedKeys(
      { kind: "rows", rule: owner, addsTo, keys: this.storedKeys, values: this.storedValues },
      key,
    );
    declareCollection({
      name,
      indexes: [],
      checkEntry: (stored, bytes) => {
        this.storedKeys.decode(stored);
        this.storedValues.decode(bytes);
      },
    });
  }
}

/** Declares an ordered map of keys to values. */
export function map<K, V, Required = never>(
  name: string,
  key: KeyType<K>,
  value: AnyType<V> & RequiredFields<Required>,
  options?: EditOptions & RowOwnerOptions<NoInfer<K>, NoInfer<V>>,
): StoredMap<K, V> & RequiredFields<Required> {
  const rows = new DeclaredMap(name, key, value, options);
  if (phase.current === "migrating") watchWrites(name, rows);
  declareEditable({ name, options, rows });
  return rows;
}
