// An index of a table. The author's function computes a *field* from each row. The index has an *entry* for the row:
// a stored key that consists of the index's name, the field and the row's key. Entries have no values.

import { type ReadContext, synchronous } from "../context.ts";
import { malformedState, Refusal } from "../errors.ts";
import { type Bytes, host } from "../runtime.ts";
import { BAD } from "../types/mismatch.ts";
import type { Shape } from "../types/shape.ts";
import type { KeyType } from "../types/type.ts";
import { type Keys, keysOf, type Values } from "./collection.ts";
import { type Entry, firstKey, KEYS_ONLY } from "./cursor.ts";
import { noteKey } from "./duplicates.ts";
import { type Bounds, Range, type Span, spanOf } from "./range.ts";

const { callPure, toKeyAs } = host;

/** An index as its table sees it. `F` is the field, `K` the key of a row, and `V` the row. */
export class StoredIndex<F, K, V> {
  readonly name: string;
  readonly prefix: Bytes;
  readonly isUnique: boolean;
  /** A staged index is filled in the background, and cannot be read yet (table-background.ts). */
  readonly isStaged: boolean;
  /** Encodes a field, as the start of an entry. */
  readonly fields: Keys<F>;
  private readonly shape: Shape;
  /** The author's function. A row for which it returns nothing has no entry. */
  private readonly field: (row: V) => F | null | undefined;
  /** The message for a function that uses more than its row. */
  private readonly impurity: string;
  private readonly rowKeys: Keys<K>;

  constructor(
    name: string,
    type: KeyType<F>,
    field: StoredIndex<F, K, V>["field"],
    { isUnique, isStaged }: { isUnique: boolean; isStaged: boolean },
    rowKeys: Keys<K>,
  ) {
    this.name = name;
    this.fields = keysOf(name, type);
    this.prefix = this.fields.prefix;
    this.isUnique = isUnique;
    this.isStaged = isStaged;
    this.shape = type.shape;
    this.field = field;
    this.impurity = `the function of the index ${name} may use only its row: no time, random numbers or other data`;
    this.rowKeys = rowKeys;
  }

  /** Returns the entry for the row with this stored key, if the row belongs in the index. */
  entryOf(rowKey: Bytes, row: V): Bytes | undefined {
    const field = callPure(this.field, row, this.impurity);
    if (field === undefined || field === null) return undefined;
    const start =
      toKeyAs(this.shape, field, this.prefix) ?? this.prefix + this.fields.codec.encode(synchronous(field));
    return start + rowKey.slice(this.rowKeys.prefix.length);
  }

  /** Returns the stored key of the row to which an entry points, or `undefined` if its field cannot be decoded. */
  rowKeyOf(entry: Bytes): Bytes | undefined {
    const reader = { bytes: entry, at: this.prefix.length };
    return this.fields.codec.decode(reader) === BAD
      ? undefined
      : this.rowKeys.prefix + entry.slice(reader.at);
  }

  /**
   * A staged unique index does not refuse a duplicate. It stores a *note* that several rows have this field
   * (duplicates.ts). Returns the key of that note, or `undefined` for other indexes and for a field that is too long.
   */
  noteKeyOf(entry: Bytes, rowKey: Bytes): Bytes | undefined {
    return this.isUnique && this.isStaged ? noteKey(this.fieldOf(entry, rowKey)) : undefined;
  }

  /** Returns an entry without the key of its row. */
  private fieldOf(entry: Bytes, rowKey: Bytes): Bytes {
    // The entry ends with the row's key, but lacks the prefix of that key.
    return entry.slice(0, entry.length - rowKey.length + this.rowKeys.prefix.length);
  }

  /** Throws if the index refuses duplicates, and another row has the same field. */
  checkUnique(entry: Bytes, rowKey: Bytes): void {
    // A staged index notes a duplicate instead, unless the field is too long for a note.
    if (!this.isUnique || this.noteKeyOf(entry, rowKey) !== undefined) return;
    const found = firstKey(this.fieldOf(entry, rowKey));
    if (found !== undefined && found !== entry) {
      throw new Refusal(Refusal.NOT_UNIQUE, `another entry has the same field in ${this.name}`);
    }
  }
}

/** Finds the rows of a table by a field `F`. They come in the order of their fields, and then of their keys. */
export class Index<F, K, V> {
  private readonly stored: StoredIndex<F, K, V>;
  private readonly rowKeys: Keys<K>;
  private readonly rowValues: Values<V>;

  constructor(stored: StoredIndex<F, K, V>, rowKeys: Keys<K>, rowValues: Values<V>) {
    this.stored = stored;
    this.rowKeys = rowKeys;
    this.rowValues = rowValues;
  }

  /** Returns the key and the value of the first row with this field. */
  find(cx: ReadContext, field: F): [K, V] | undefined {
    return this.entries(cx, { eq: field }).first();
  }

  /** Returns the keys and values of the rows whose fields are within the bounds. */
  entries(_cx: ReadContext, bounds?: Bounds<F>): Range<[K, V]> {
    return this.rows<[K, V]>(bounds, (key, value) => [
      this.rowKeys.decode(key),
      this.rowValues.decode(value),
    ]);
  }

  values(_cx: ReadContext, bounds?: Bounds<F>): Range<V> {
    return this.rows(bounds, (_, value) => this.rowValues.decode(value));
  }

  /** Returns the keys of the rows, without reading the rows. */
  keys(_cx: ReadContext, bounds?: Bounds<F>): Range<K> {
    const span = spanOf(this.stored.fields, bounds);
    return new Range(span, KEYS_ONLY, this.rowKeys.decode, (entry) => [this.rowKeyOf(entry, span), ""]);
  }

  private rows<T>(bounds: Bounds<F> | undefined, decode: (key: Bytes, value: Bytes) => T): Range<T> {
    const span = spanOf(this.stored.fields, bounds);
    const rowOf = (entry: Bytes): Entry => {
      const key = this.rowKeyOf(entry, span);
      return [key, host.get(key) ?? this.throwStaleEntry()];
    };
    return new Range(span, KEYS_ONLY, decode, rowOf);
  }

  private rowKeyOf(entry: Bytes, { keyEnd }: Span): Bytes {
    // With the bound `eq`, the length of the field is known, so it need not be decoded.
    if (keyEnd !== undefined) return this.rowKeys.prefix + entry.slice(keyEnd);
    return this.stored.rowKeyOf(entry) ?? this.throwStaleEntry();
  }

  /** Throws for an entry that matches no row. */
  private throwStaleEntry(): never {
    throw malformedState(this.stored.name, "an entry has no row");
  }
}
