// A map whose rows can also be found by other fields.

import type { Context } from "../context.ts";
import type { Bytes } from "../runtime.ts";
import { kebabCase } from "../types/object.ts";
import type { AnyType, Exact, KeyType } from "../types/type.ts";
import { declareCollection } from "./collection.ts";
import { StoredMap } from "./map.ts";
import type { Pass } from "./migration.ts";
import { type Bounds, clamped } from "./range.ts";
import { atomically, checkKey, KEY_BYTES_MAX, put, remove } from "./store.ts";
import { declareStored } from "./stored.ts";
import { Index, StoredIndex } from "./table-index.ts";
import { TableRepair } from "./table-repair.ts";

export interface IndexOptions {
  /** Two rows cannot have the same field: `set` then throws `Refusal.NOT_UNIQUE`. */
  unique?: boolean;
  /** The name in the store. By default, `byOwner` of the table `tools` is `tools-by-owner`. */
  name?: string;
}

export class Table<K, V> extends StoredMap<K, V> {
  private readonly storedIndexes: StoredIndex<unknown, K, V>[] = [];
  private readonly repair: TableRepair<K, V>;

  constructor(name: string, key: KeyType<K>, value: AnyType<V>) {
    super(name, key, value);
    this.repair = new TableRepair(this.storedKeys, this.storedValues, this.storedIndexes);
    declareCollection(this.repair);
  }

  /**
   * Adds an index, which becomes a property of the table. `field` returns the field of a row, or `undefined`
   * to leave the row out. It must depend only on the row, so it has no clock. A deployment fills a new or changed index.
   */
  index<Name extends string, F extends Exact>(
    property: Name,
    type: KeyType<F>,
    field: (row: V) => NoInfer<F> | null | undefined,
    { unique = false, name = `${this.name}-${kebabCase(property)}` }: IndexOptions = {},
  ): this & { readonly [_ in Name]: Index<F, K, V> } {
    if (property in this) throw new TypeError(`the table ${this.name} has a property ${property} already`);
    const stored = new StoredIndex<F, K, V>(name, type, field, unique, this.storedKeys);
    this.storedIndexes.push(stored);
    declareStored({ name, kind: "index", key: type });
    const index = new Index(stored, this.storedKeys, this.storedValues);
    return Object.assign(this, { [property]: index } as { [_ in Name]: Index<F, K, V> });
  }

  override readonly set = (_cx: Context, key: K, value: V): void => {
    const stored = this.storedKeys.encode(key);
    const bytes = this.storedValues.encode(value);
    // Storing may change a value, such as the order of its keys. Its entries are later found from the stored one.
    const row = this.storedIndexes.length > 0 ? this.storedValues.decode(bytes) : undefined;
    this.updateIndexes(0, stored, this.storedValues.load(stored), row);
    put(stored, bytes);
  };

  override delete(_cx: Context, key: K): void {
    const stored = this.storedKeys.encode(key);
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

  protected override passesAfterConversion(): Pass[] {
    return [(from, budget) => this.repair.run(from, budget)];
  }

  /**
   * Updates the indexes from the position `at` on. The recursion checks all of them before the first write,
   * because the module may catch an exception and go on.
   */
  private updateIndexes(at: number, key: Bytes, oldRow: V | undefined, row: V | undefined): void {
    const indexes = this.storedIndexes;
    if (at === indexes.length) return;
    const index = indexes[at] as StoredIndex<unknown, K, V>;
    const old = oldRow === undefined ? undefined : index.entryOf(key, oldRow);
    const entry = row === undefined ? undefined : index.entryOf(key, row);
    if (entry !== undefined && (index.isUnique || entry.length > KEY_BYTES_MAX))
      index.checkUnique(checkKey(entry), key);
    if (at + 1 < indexes.length) this.updateIndexes(at + 1, key, oldRow, row);
    if (entry === old) return;
    if (old !== undefined && old.length <= KEY_BYTES_MAX) remove(old);
    if (entry !== undefined) put(entry, "");
  }
}

/**
 * Declares a map with indexes.
 *
 * ```ts
 * const tools = table("tools", t.uint(), Tool).index("byOwner", t.string(), (tool) => tool.owner);
 * tools.byOwner.values(cx, { eq: "ann" }).take(10);
 * ```
 */
export function table<K, V>(name: string, key: KeyType<K>, value: AnyType<V>): Table<K, V> {
  return new Table(name, key, value);
}
