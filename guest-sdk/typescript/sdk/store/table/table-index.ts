// An index of a table, such as the orders by customer.
//
// The author gives a function that computes a *field* from each row, here the customer. For each row, the index stores
// a key, its *entry*. If order 7 belongs to "ann", the store has these two keys:
//
//   the row's key:   prefix of the table | 7
//   the entry:       prefix of the index | "ann" | 7
//
// An index may also keep *totals*: it counts its entries, and can sum an *amount* of each row, such as its price.
//
// With `indexEach`, a row has several fields, such as the tags "a" and "b", and an entry for each. A scan from "a" to
// "c" must return this row only once. So it skips the entry for "b", which is called a *repeat*.
//
// Each evaluation of the author's functions is isolated (../../isolation.ts). So an entry never depends on earlier rows,
// and a function that changes its row affects no other function.
//
// The table writes through `StoredIndex`, and the author reads through `Index`.

import { type ReadContext, synchronous } from "../../context.ts";
import { FunctionFailed, malformedState, Refusal } from "../../errors.ts";
import { isolating } from "../../isolation.ts";
import { phase } from "../../registry.ts";
import { type Bytes, host } from "../../runtime.ts";
import { adoption } from "../../split/declarations.ts";
import { BAD } from "../../types/mismatch.ts";
import type { Shape } from "../../types/shape.ts";
import type { KeyType } from "../../types/type.ts";
import { type Keys, keysOf, type Values } from "../collection.ts";
import { type Entry, firstKey, KEYS_ONLY } from "../cursor.ts";
import { keyText } from "../migration/stored.ts";
import { requireBuilt } from "../migration.ts";
import { type Bounds, Range, type Reading, readingOf, type Span, spanOf } from "../range.ts";
import { checkKey, KEY_BYTES_MAX, put, remove } from "../store.ts";
import { firstDuplicates, noteKey, updateNote } from "./duplicates.ts";
import { storedTotalsOf, type TotalsOption } from "./index-totals.ts";
import { type Integer, type StoredTotals, valueOfEntry } from "./totals.ts";

// `callPure` calls a function of the author, and traps if that function uses the time, random numbers or the store.
const { callPure, endOfKeyAs, toEntryAs, toLittleEndian } = host;
const { isSafeInteger } = Number;

/** Maximum number of distinct fields that a row has in one index. */
const FIELDS_MAX = 256;
/**
 * An entry of up to this length needs no check of its size: it and the keys of its totals surely fit into the store.
 */
const SHORT_ENTRY_BYTES = 512;

/** An empty value in a list of entries: just its length. */
const NO_VALUE: Bytes = "\0\0\0\0";

/** Explains the code with which an index has refused an entry. */
const CAUSES = new Map([
  [Refusal.NOT_UNIQUE, "two rows have the same field"],
  [Refusal.NOT_ENCODABLE, "the amount of a row is not an integer of 64 bits"],
  [Refusal.VALUE_TOO_LARGE, "a row has too many fields"],
  [Refusal.KEY_TOO_LONG, "the field of a row is too long"],
]);

/** The options of an index, with their defaults filled in. */
export interface IndexKind<V> {
  isUnique: boolean;
  isStaged: boolean;
  isEach: boolean;
  totals: TotalsOption<V> | undefined;
}

/** An index as its table sees it. `F` is the field, `K` the key of a row, and `V` the row. */
export class StoredIndex<F, K, V> {
  readonly name: string;
  readonly prefix: Bytes;
  readonly isUnique: boolean;
  /** A staged index is filled in the background, and cannot be read yet (table-background.ts). */
  readonly isStaged: boolean;
  /** True if a row can have several entries. */
  readonly isEach: boolean;
  readonly totals: StoredTotals | undefined;
  /** True if the index is not staged, and has neither several entries for a row nor totals. */
  readonly isPlain: boolean;
  /** Encodes a field, as the start of an entry. */
  readonly fields: Keys<F>;
  /** Returns the entry for the row with this stored key, if the row belongs in the index. Not for `indexEach`. */
  readonly entryOf: (rowKey: Bytes, row: V) => Bytes | undefined;
  /** Returns all entries for the row with this stored key. They are sorted and distinct. */
  readonly entriesOf: (rowKey: Bytes, row: V) => Bytes[];
  /** Returns the amount of a row, or 0 if the index has no sum. The caller must validate it with `checkEntry`. */
  readonly amountOf: (row: V) => Integer;
  private readonly shape: Shape;
  /** The author's function. A row for which it returns nothing has no entry. */
  private readonly fieldOfRow: (row: V) => unknown;
  /** The author's function for the amount, if the index has a sum. */
  private readonly amount: ((row: V) => Integer) | undefined;
  /** The message with which `callPure` traps. */
  private readonly impurity: string;
  private readonly rowKeys: Keys<K>;
  private readonly rowPrefixBytes: number;
  /** The prefix of an entry is longer than that of a row by this number of bytes, which may be negative. */
  private readonly extraPrefixBytes: number;

  constructor(
    name: string,
    type: KeyType<F>,
    fieldOfRow: (row: V) => unknown,
    { isUnique, isStaged, isEach, totals }: IndexKind<V>,
    rowKeys: Keys<K>,
  ) {
    this.name = name;
    this.fields = keysOf(name, type);
    this.prefix = this.fields.prefix;
    this.isUnique = isUnique;
    this.isStaged = isStaged;
    this.isEach = isEach;
    this.totals = totals === undefined ? undefined : storedTotalsOf(name, totals);
    this.isPlain = !isStaged && !isEach && totals === undefined;
    this.amount = totals === true ? undefined : totals?.sum;
    this.shape = type.shape;
    this.fieldOfRow = fieldOfRow;
    this.impurity = `the function of the index ${name} may use only its row: no time, random numbers or other data`;
    this.rowKeys = rowKeys;
    this.rowPrefixBytes = rowKeys.prefix.length;
    this.extraPrefixBytes = this.prefix.length - rowKeys.prefix.length;
    this.entryOf = isolating(fieldOfRow, this.computeEntry);
    this.entriesOf = isEach ? isolating(fieldOfRow, this.computeEntries) : this.entryAsList;
    this.amountOf = this.amount ? isolating(this.amount, this.computeAmount) : () => 0;
  }

  private readonly computeEntry = (rowKey: Bytes, row: V): Bytes | undefined => {
    const field = callPure(this.fieldOfRow, row, this.impurity);
    if (field === undefined || field === null) return undefined;
    // `toEntryAs` is the runtime's fast encoder. If it gives up, the codec encodes the field, or throws.
    return (
      toEntryAs(this.shape, field, this.prefix, rowKey, this.rowPrefixBytes) ??
      this.entryByCodec(rowKey, synchronous(field))
    );
  };

  private entryByCodec(rowKey: Bytes, field: unknown): Bytes {
    return this.prefix + this.fields.codec.encode(field) + rowKey.slice(this.rowPrefixBytes);
  }

  private readonly entryAsList = (rowKey: Bytes, row: V): Bytes[] => {
    const entry = this.entryOf(rowKey, row);
    return entry === undefined ? [] : [entry];
  };

  private readonly computeEntries = (rowKey: Bytes, row: V): Bytes[] => {
    const fields = synchronous(callPure(this.fieldOfRow, row, this.impurity)) ?? [];
    if (!Array.isArray(fields))
      throw new TypeError(`the function of the index ${this.name} must return an array`);
    const { shape, prefix, rowPrefixBytes } = this;
    const entries: Bytes[] = [];
    for (const field of fields) {
      entries.push(
        toEntryAs(shape, field, prefix, rowKey, rowPrefixBytes) ?? this.entryByCodec(rowKey, field),
      );
    }
    return entries.sort().filter(differsFromPrevious);
  };

  private readonly computeAmount = (row: V): Integer => {
    const amount = callPure(this.amount as (row: V) => Integer, row, this.impurity);
    // Any other value is as invalid as NaN, and perhaps cannot be copied.
    return typeof amount === "number" || typeof amount === "bigint" ? amount : Number.NaN;
  };

  /** Returns true if `entry` is a repeat: its row has another, smaller entry in the range that begins at `start`. */
  isRepeat(entry: Bytes, start: Bytes, row: V): boolean {
    if (!this.isEach) return false;
    const entries = this.entriesOf(this.rowKeyOf(entry) as Bytes, row);
    return entries.some((other) => start <= other && other < entry);
  }

  /** Throws if one row cannot have this many entries. */
  checkCount(count: number): void {
    if (count <= FIELDS_MAX) return;
    const message = `a row has ${count} fields in ${this.name}, at most ${FIELDS_MAX} are stored`;
    throw new Refusal(Refusal.VALUE_TOO_LARGE, message);
  }

  /** Throws if the index cannot take this entry. */
  checkEntry(entry: Bytes, rowKey: Bytes, amount: Integer): void {
    // `checkKey` throws. Testing the length here saves a call for all other entries.
    if (entry.length > KEY_BYTES_MAX) checkKey(entry);
    this.totals?.check(amount, this.fieldBytes(entry, rowKey));
    if (this.isUnique) this.checkUnique(entry, rowKey);
  }

  /**
   * Does the work of `amountOf` and `checkEntry` in one call. It skips the checks if they cannot fail: the amount is a
   * safe integer, the entry is short, and the index is not unique.
   */
  checkedAmount(entry: Bytes, rowKey: Bytes, row: V): Integer {
    const amount = this.amount ? this.amountOf(row) : 0;
    const isSurelyValid = isSafeInteger(amount) && entry.length <= SHORT_ENTRY_BYTES && !this.isUnique;
    if (!isSurelyValid) this.checkEntry(entry, rowKey, amount);
    return amount;
  }

  /**
   * Checks and stores the entries of an existing row. With `listed`, appends them to that response of `listEntries`
   * (check.ts) instead, and ignores uniqueness. Each exception becomes a refusal that names the row.
   */
  fill(rowKey: Bytes, row: V, listed?: Bytes[]): void {
    try {
      if (!this.isEach) {
        const entry = this.entryOf(rowKey, row);
        if (entry !== undefined) this.fillEntry(entry, rowKey, this.amount ? this.amountOf(row) : 0, listed);
        return;
      }
      const entries = this.entriesOf(rowKey, row);
      const amount = entries.length > 0 ? this.amountOf(row) : 0;
      this.checkCount(entries.length);
      for (let at = 0; at < entries.length; at++)
        this.fillEntry(entries[at] as Bytes, rowKey, amount, listed);
    } catch (error) {
      throw this.cannotFill(rowKey, error);
    }
  }

  private fillEntry(entry: Bytes, rowKey: Bytes, amount: Integer, listed: Bytes[] | undefined): void {
    const { totals } = this;
    const fieldBytes = totals ? this.fieldBytes(entry, rowKey) : 0;
    if (entry.length > KEY_BYTES_MAX) checkKey(entry);
    totals?.check(amount, fieldBytes);
    if (listed) {
      const value = totals && valueOfEntry(amount, fieldBytes);
      listed.push(
        toLittleEndian(entry.length, 4),
        entry,
        value ? toLittleEndian(value.length, 4) + value : NO_VALUE,
      );
      return;
    }
    // Most fields of a unique index have no entry yet, and need neither a further check nor a note.
    const isTaken = this.isUnique && firstKey(this.startOf(entry, rowKey)) !== undefined;
    if (isTaken) this.checkUnique(entry, rowKey);
    if (totals) totals.replace(undefined, entry, amount, fieldBytes);
    else put(entry, "");
    if (isTaken) this.updateNoteOf(entry, rowKey);
  }

  /** Explains to an operator why the index cannot take a row. */
  cannotFill(rowKey: Bytes, error: unknown): Refusal {
    const start = `cannot fill the index ${this.name}`;
    const row = `${keyText(this.rowKeys, rowKey)} of ${this.rowKeys.name}`;
    if (!(error instanceof Refusal && CAUSES.has(error.code))) {
      return new FunctionFailed(`${start}: for the row ${row}, its function fails with ${error}`);
    }
    const other = error instanceof FieldTaken && error.otherRow;
    const rows = other ? `${keyText(this.rowKeys, other)} or ${row}` : row;
    // Operators see only the first 200 characters, so the keys come last.
    return new Refusal(
      error.code,
      `${start}: ${CAUSES.get(error.code)}. Change the index, or first fix the row ${rows}`,
    );
  }

  /** Returns the stored keys of up to `limit` pairs of rows that got the same field while the index was staged. */
  notedDuplicates(limit: number): Bytes[][] {
    if (!this.isUnique) return [];
    return firstDuplicates(this.prefix, limit).map((pair) => pair.map((entry) => this.rowKeyOf(entry) ?? ""));
  }

  /** Stores an entry that has passed `checkEntry`. */
  writeEntry(entry: Bytes, rowKey: Bytes, amount: Integer): void {
    if (this.totals) this.totals.writeEntry(entry, amount, this.fieldBytes(entry, rowKey));
    else put(entry, "");
  }

  deleteEntry(entry: Bytes): void {
    if (this.totals) this.totals.deleteEntry(entry);
    // An entry that is too long for a key was never stored.
    else if (entry.length <= KEY_BYTES_MAX) remove(entry);
  }

  /**
   * A staged unique index does not refuse a duplicate. It stores a *note* that several rows have this field
   * (duplicates.ts). Updates that note after an entry has changed. Does nothing for other indexes.
   */
  updateNoteOf(entry: Bytes, rowKey: Bytes): void {
    const note = this.noteKeyOf(entry, rowKey);
    if (note !== undefined) updateNote(note);
  }

  /**
   * Returns the length of the encoded field in an entry. An entry is longer than its row's key by the field, and by the
   * difference between their prefixes.
   */
  fieldBytes(entry: Bytes, rowKey: Bytes): number {
    return entry.length - rowKey.length - this.extraPrefixBytes;
  }

  /** Returns the stored key of the row to which an entry points, or `undefined` if its field cannot be decoded. */
  rowKeyOf(entry: Bytes): Bytes | undefined {
    const fieldEnd = endOfKeyAs(this.shape, entry, this.prefix.length);
    if (fieldEnd !== undefined) return this.rowKeys.prefix + entry.slice(fieldEnd);
    const reader = { bytes: entry, at: this.prefix.length };
    return this.fields.codec.decode(reader) === BAD
      ? undefined
      : this.rowKeys.prefix + entry.slice(reader.at);
  }

  /** Throws for an entry that matches no row. */
  throwStaleEntry(): never {
    throw malformedState(this.name, "an entry has no row");
  }

  /** Returns the key of the note for this field, unless the index has no notes or the field is too long. */
  private noteKeyOf(entry: Bytes, rowKey: Bytes): Bytes | undefined {
    return this.isUnique && this.isStaged ? noteKey(this.startOf(entry, rowKey)) : undefined;
  }

  /** Returns the start of an entry: the prefix of the index, and the field. */
  private startOf(entry: Bytes, rowKey: Bytes): Bytes {
    // Cut off the end of the entry, which is `rowKey` without the prefix of the table.
    const endBytes = rowKey.length - this.rowKeys.prefix.length;
    return entry.slice(0, entry.length - endBytes);
  }

  /** Throws if this unique index refuses duplicates, and another row has the same field. */
  checkUnique(entry: Bytes, rowKey: Bytes): void {
    // A staged index notes a duplicate instead, unless the field is too long for a note.
    if (this.isStaged && this.noteKeyOf(entry, rowKey) !== undefined) return;
    const found = firstKey(this.startOf(entry, rowKey));
    // While a split copies rows (`adoption`), they arrive in any order. If a field has passed from row A to row B, the
    // new B may arrive while the copy still has the old A. So a duplicate is allowed then.
    if (found !== undefined && found !== entry && !adoption.isRunning) {
      throw new FieldTaken(this.name, this.rowKeyOf(found));
    }
  }
}

const differsFromPrevious = (entry: Bytes, at: number, sorted: Bytes[]) =>
  at === 0 || entry !== sorted[at - 1];

/** Adds an existing row to each of these indexes. */
export function fillAll<K, V>(
  indexes: StoredIndex<unknown, K, V>[],
  rowKey: Bytes,
  row: V,
  listed?: Bytes[],
): void {
  // In QuickJS, `for ... of` would take several times as long.
  for (let at = 0; at < indexes.length; at++)
    (indexes[at] as StoredIndex<unknown, K, V>).fill(rowKey, row, listed);
}

/** The refusal of a unique index. Its message does not name the other row, because clients see it. */
export class FieldTaken extends Refusal {
  readonly #index: string;
  readonly #otherRow: Bytes | undefined;

  constructor(index: string, otherRow: Bytes | undefined) {
    super(Refusal.NOT_UNIQUE, `another entry has the same field in ${index}`);
    this.#index = index;
    this.#otherRow = otherRow;
  }

  /** The stored key of the row that has the field. */
  get otherRow(): Bytes | undefined {
    return this.#otherRow;
  }

  /** Returns the refusal for an operator. `show` turns the stored key of the other row into text. */
  namingOtherRow(show: (rowKey: Bytes) => string): Refusal {
    if (this.#otherRow === undefined) return this;
    return new Refusal(this.code, `the row ${show(this.#otherRow)} has the same field in ${this.#index}`);
  }
}

/**
 * Finds the rows of a table by a field `F`. They come in the order of their fields, and then of their keys. A row with
 * several fields within the bounds comes once, at the smallest of them.
 */
export class Index<F, K, V> {
  private readonly stored: StoredIndex<F, K, V>;
  private readonly rowKeys: Keys<K>;
  private readonly rowValues: Values<V>;
  readonly #entries: Reading<[K, V]>;
  readonly #values: Reading<V>;
  readonly #keys: Reading<K>;

  constructor(stored: StoredIndex<F, K, V>, rowKeys: Keys<K>, rowValues: Values<V>) {
    this.stored = stored;
    this.rowKeys = rowKeys;
    this.rowValues = rowValues;
    const { fields } = stored;
    const rowOf = (entry: Bytes, keyEnd: number | undefined): Entry => {
      const key = this.rowKeyOf(entry, keyEnd);
      return [key, host.get(key) ?? stored.throwStaleEntry()];
    };
    const keyOf = (entry: Bytes, keyEnd: number | undefined): Entry => [this.rowKeyOf(entry, keyEnd), ""];
    this.#entries = readingOf("entries", rowKeys, rowValues, { fields, rowOf });
    this.#values = readingOf("values", rowKeys, rowValues, { fields, rowOf });
    this.#keys = readingOf("keys", rowKeys, undefined, { fields, rowOf: keyOf });
  }

  /** Returns the key and the value of the first row with this field. */
  find(cx: ReadContext, field: F): [K, V] | undefined {
    return this.entries(cx, { eq: field }).first();
  }

  /** Returns the keys and values of the rows whose fields are within the bounds. */
  entries(_cx: ReadContext, bounds?: Bounds<F>): Range<[K, V]> {
    return this.rows(bounds, this.#entries);
  }

  values(_cx: ReadContext, bounds?: Bounds<F>): Range<V> {
    return this.rows(bounds, this.#values);
  }

  /** Returns the keys of the rows. It reads the rows only if it must recognise repeats. */
  keys(_cx: ReadContext, bounds?: Bounds<F>): Range<K> {
    return this.rows(bounds, this.#keys);
  }

  private rows<T>(bounds: Bounds<F> | undefined, reading: Reading<T>): Range<T> {
    const { stored } = this;
    if (phase.current === "migrating") requireBuilt(stored);
    const span = spanOf(stored.fields, bounds);
    const mayHaveRepeats = stored.isEach && hasSeveralFields(span);
    return mayHaveRepeats ? this.withoutRepeats(span, reading.decode) : new Range(span, KEYS_ONLY, reading);
  }

  private withoutRepeats<T>(span: Span, decode: Reading<T>["decode"]): Range<T> {
    const isRepeat = (entry: Bytes, value: Bytes) =>
      this.stored.isRepeat(entry, span.start, this.rowValues.decode(value));
    return new Range({ ...span, isRepeat }, KEYS_ONLY, { decode, rowOf: this.#values.rowOf });
  }

  private rowKeyOf(entry: Bytes, keyEnd: number | undefined): Bytes {
    // With the bound `eq`, all entries have the same field, which ends at the offset `keyEnd`. So it needs no decoding.
    if (keyEnd !== undefined) return this.rowKeys.prefix + entry.slice(keyEnd);
    return this.stored.rowKeyOf(entry) ?? this.stored.throwStaleEntry();
  }
}

/** Returns true if a span can have different fields. The bound `eq`, which alone sets `keyEnd`, selects just one. */
function hasSeveralFields({ keyEnd }: Span): boolean {
  return keyEnd === undefined;
}
