// The base class of maps, sets and tables, with the methods that need only their keys.

import type { Context, ReadContext } from "../context.ts";
import { type Bytes, host } from "../runtime.ts";
import type { KeyType } from "../types/type.ts";
import { type Keys, keysOf } from "./collection.ts";
import { KEYS_ONLY } from "./cursor.ts";
import { visit } from "./migration/budget.ts";
import { convert, type Pass, rename } from "./migration.ts";
import { type Bounds, clamped, Range, type Reading, readingOf, type Span, spanOf } from "./range.ts";
import { removeRange } from "./store.ts";

export abstract class Keyed<K> {
  readonly name: string;
  protected readonly storedKeys: Keys<K>;
  readonly #keys: Reading<K>;

  constructor(name: string, key: KeyType<K>) {
    this.name = name;
    this.storedKeys = keysOf(name, key);
    this.#keys = readingOf("keys", this.storedKeys);
  }

  has(_cx: ReadContext, key: K): boolean {
    return host.has(this.storedKeys.encode(key));
  }

  /** Returns the keys in order, without reading values. */
  keys(_cx: ReadContext, bounds?: Bounds<K>): Range<K> {
    return new Range(this.span(bounds), KEYS_ONLY, this.#keys);
  }

  /** Deletes the first `limit` entries within the bounds, at most 10,000, and returns their number. */
  deleteRange(_cx: Context, bounds: Bounds<K>, limit: number): number {
    const { start, end } = this.span(bounds);
    return removeRange(start, end, clamped(limit, 0));
  }

  /** In a migration: moves all entries from the collection that another version called `oldName`. */
  renameFrom(_cx: Context, oldName: string): void {
    rename(oldName, this.name, this.passesAfterConversion());
  }

  /**
   * Calls `each` for the stored entries with this prefix, in the steps of a migration. Then runs the passes in `then`.
   * A *pass* is a piece of work that can stop when a step's budget is spent, and continue in the next step
   * (migration.ts).
   */
  protected convert(prefix: Bytes, each: (key: Bytes, value: Bytes) => void, then: Pass[] = []): void {
    const pass: Pass = (from) => visit(prefix, from, each);
    convert(this.name, [pass, ...then, ...this.passesAfterConversion()]);
  }

  /** Returns work that must follow each conversion or rename. A table rebuilds its indexes here. */
  protected passesAfterConversion(): Pass[] {
    return [];
  }

  /** Returns the stored keys within the bounds. */
  protected span(bounds: Bounds<K> | undefined): Span {
    return spanOf(this.storedKeys, bounds);
  }
}
