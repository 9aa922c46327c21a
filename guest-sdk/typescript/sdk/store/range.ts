// A range reads a collection or an index between two bounds, in order, and only as far as the caller takes items.
//
// For example, a table has the post 7 with the tags "blue" and "red". Its index by tag, which `indexEach` declares, has
// two *entries* (stored keys) for this post: ("blue", 7) and ("red", 7). A range over the whole index reads both:
//
// 1. At ("blue", 7), it looks up the *row*, the stored post 7. It decodes the row, and applies each `filter` and `map`.
//    The result is an *item*, which the caller gets.
// 2. At ("red", 7), it returns nothing, because the post has a smaller entry in the range. This entry is a *repeat*.
//
// A row can also come twice in any index, if the caller changes it while reading. Suppose that a loop over an index by
// price raises a price from 10 to 20. The row's entry moves ahead, and the range meets it again. This is a *revisit*,
// and gives no item either.
//
// `Span.isRepeat` recognises a repeat from the row alone, so it works across pages. A revisit is recognised by `seen`,
// the set of rows that this one read has met. The test for a repeat always comes first, and a repeat is not added to
// `seen`: in descending order, ("red", 7) would otherwise make ("blue", 7) look like a revisit.
//
// A range over a collection is simpler: each entry is its own row, and there are no repeats or revisits.
//
// The runtime's C code reads the ranges of maps, sets, tables and indexes (runtime/src/ranges.c), unless they can have
// repeats. This file reads all others, and must give the same items and pages.

import { fromHex, toHex } from "../bytes.ts";
import { synchronous } from "../context.ts";
import { malformedPayload } from "../errors.ts";
import { type Bytes, host } from "../runtime.ts";
import { isObject } from "../types/object.ts";
import type { Page } from "../types/t.ts";
import type { Keys, Values } from "./collection.ts";
import { DESCENDING, type Entry, newCursor } from "./cursor.ts";
import { after, KEY_BYTES_MAX, past, SCAN_KEYS_MAX } from "./store.ts";
import { TOTALS } from "./table/totals.ts";

const { readEntry, readRange } = host;

/** A page ends after the entry that reaches this number of bytes, so that it fits into an answer. */
const PAGE_BYTES = 256 << 10;
/**
 * A page ends early once its filter has skipped this many entries or bytes, so that the operation stays within its fuel
 * limit. If the page has no key for its `next` by then, it throws.
 */
const SKIPPED_MAX = 10_000;
const SKIPPED_BYTES_MAX = 4 << 20;
/**
 * A repeat counts towards `PAGE_BYTES` with this multiple of its size. It adds no item, but costs much fuel, because
 * recognising it means computing all index entries of its row.
 */
const REPEAT_WEIGHT = 8;
/** Maximum number of entries in the first scan of `take` or `page`. */
const FIRST_BATCH_MAX = 64;
const INEQUALITIES = ["gt", "gte", "lt", "lte"];
/** Stands for an item that is left out: a filter has dropped it, or the range returns its row at another entry. */
const SKIPPED: unique symbol = Symbol("skipped");
/** The value with which `Span.scan` ends a page at an entry that gives no item. */
export const PAUSE: Bytes = "pause";

/** The start of a key: any string for a string, and `[a]`, `[a, b]` or `[]` for the tuple `[a, b]`. */
type Prefix<K> = K extends string
  ? string
  : K extends Uint8Array
    ? K
    : K extends [...infer Start, unknown]
      ? Readonly<K> | Prefix<Start>
      : never;

/** Selects keys. A key must meet all bounds that are given. */
export interface Bounds<K> {
  eq?: K;
  /** The first items of a tuple, or the start of a string. */
  prefix?: Prefix<K>;
  gt?: K | undefined;
  gte?: K | undefined;
  lt?: K | undefined;
  lte?: K | undefined;
}

/** The stored keys in `[start, end)`, which all begin with `prefix`. */
export interface Span {
  readonly prefix: Bytes;
  readonly start: Bytes;
  readonly end: Bytes;
  /** Set only by the bound `eq`: the length of its encoded key. In an index entry, the row's key follows from here. */
  readonly keyEnd?: number | undefined;
  /** Only for `indexEach`: returns true for a repeat, an entry whose row also has a smaller entry in the span. */
  readonly isRepeat?: (entry: Bytes, rowValue: Bytes) => boolean;
  /** Only for a search: returns the entries of a page, in place of a plain scan. */
  readonly scan?: (start: Bytes, end: Bytes) => NextEntry;
}

/**
 * Converts bounds to stored keys. `past(key)` is the smallest key above all keys that begin with `key`. An index entry
 * is a field followed by the key of a row, so `[key, past(key))` covers all rows with the field `key`.
 */
export function spanOf<K>(keys: Keys<K>, bounds: Bounds<K> | undefined): Span {
  if (bounds === undefined) return keys.whole;
  return host.spanOf(keys.whole, keys.shape, bounds) ?? spanOfAny(keys, bounds);
}

/** As `spanOf`, for bounds on which the runtime has given up. */
export function spanOfAny<K>(keys: Keys<K>, bounds: Bounds<K>): Span {
  const prefix = keys.prefix;
  let start = prefix;
  let end = keys.end;
  let keyEnd: number | undefined;
  if (!isObject(bounds)) throw new TypeError("expected bounds such as { eq: key }");
  for (const kind in bounds) {
    const value = bounds[kind];
    const isExact = kind === "eq" || kind === "prefix";
    if (!isExact && !INEQUALITIES.includes(kind)) throw new TypeError(`there is no bound ${kind}`);
    // An `eq` that is undefined by mistake must not select everything.
    if (value === undefined && !isExact) continue;
    const key = kind === "prefix" ? keys.encodePrefix(value) : keys.encode(value);
    let lower = start;
    let upper = end;
    if (isExact) {
      lower = key;
      upper = past(key);
    } else if (kind === "gte") {
      lower = key;
    } else if (kind === "gt") {
      lower = past(key);
    } else if (kind === "lte") {
      upper = past(key);
    } else {
      upper = key;
    }
    // Each bound can only narrow the span.
    if (lower > start) start = lower;
    if (upper < end) end = upper;
    if (kind === "eq") keyEnd = key.length;
  }
  return { prefix, start, end, keyEnd };
}

/** Clamps `limit` between `min` and the maximum number of keys that one scan visits. */
export function clamped(limit: number, min: number): number {
  if (typeof limit !== "number" || Number.isNaN(limit))
    throw new TypeError(`the limit ${limit} is not a number`);
  return Math.max(min, Math.min(Math.floor(limit), SCAN_KEYS_MAX));
}

/** Returns the next entry of a scan, if there is one. */
type NextEntry = () => Entry | undefined;

type Decode<T> = (key: Bytes, value: Bytes) => T | typeof SKIPPED;
type RowOf = (entry: Bytes, keyEnd: number | undefined) => Entry;

/** Says how a range turns its entries into items. */
export interface Reading<T> {
  readonly decode: Decode<T>;
  /** Finds the row for the entry of an index. `keyEnd` is that of the span. */
  readonly rowOf?: RowOf | undefined;
  /**
   * Like `decode`, but stops after the last `filter`. For `filter(f).map(g)`, it runs `f` and not `g`. `page` uses it
   * to test a row that it will not return. Undefined if the range has no filter.
   */
  readonly lastFilter?: Decode<unknown> | undefined;
  /** Lets the runtime read the entries. It then calls `convert`, which runs each `filter` and `map`. */
  readonly source?: QuorateSource | undefined;
  readonly convert?: ((item: never) => T | typeof SKIPPED) | undefined;
}

/** The index through which a range finds its rows. */
interface ThroughIndex {
  readonly fields: Keys<unknown>;
  readonly rowOf: RowOf;
}

/** Returns the reading of a collection's keys, of its values, or of both as a pair. */
export function readingOf<T>(
  items: "keys" | "values" | "entries",
  keys: Keys<unknown>,
  values?: Values<unknown>,
  index?: ThroughIndex,
): Reading<T> {
  // A table replaces `values.decode` when its rows get versions, so look it up for each row.
  const decodeValue = (_: Bytes, value: Bytes) => values?.decode(value);
  const decodeEntry = (key: Bytes, value: Bytes) => [keys.decode(key), values?.decode(value)];
  const decode = { keys: keys.decode, values: decodeValue, entries: decodeEntry }[items] as Decode<T>;
  const rowOf = index?.rowOf;
  const keyShape = items === "values" ? undefined : keys.shape;
  const { prefix, shape } = index?.fields ?? {};
  const source = [SKIPPED, decode, keys.prefix, keyShape, values, prefix, shape, rowOf] as const;
  return { decode, rowOf, lastFilter: undefined, source, convert: undefined };
}

/** A page while it is being read. */
interface PageDraft<T> {
  items: T[];
  /** The stored key of the entry for each item. One of them may become `next`. */
  readonly keys: Bytes[];
  /** The key of a repeat after the last item. As `next`, it saves the next page from reading the repeats again. */
  lastRepeat: Bytes | undefined;
  /** The keys of the rows so far, if the range can have revisits. */
  readonly seen: Set<Bytes> | undefined;
  /** The number and the size of the entries that a filter has dropped, or that were revisits. */
  skipped: number;
  skippedBytes: number;
}

/** Each item that is read costs fuel, so limit a long range with `take` or `page`. */
export class Range<T> implements Iterable<T> {
  // `declare` emits no field initializer, so each field is set only once, by the constructor.
  declare private readonly span: Span;
  /** The flags of the scan: `DESCENDING` and `KEYS_ONLY` of cursor.ts, or 0. */
  declare private readonly flags: number;
  declare private readonly reading: Reading<T>;

  constructor(span: Span, flags: number, reading: Reading<T>) {
    this.span = span;
    this.flags = flags;
    this.reading = reading;
  }

  /** Starts with the largest key. */
  descending(): Range<T> {
    return new Range(this.span, this.flags | DESCENDING, this.reading);
  }

  map<U>(convert: (item: T) => U): Range<U> {
    return new Range(this.span, this.flags, followedBy(this.reading, convert, false));
  }

  /** Skipped items are read too. An index is cheaper. */
  filter(keep: (item: T) => boolean): Range<T> {
    const convert = (item: T) => (synchronous(keep(item)) ? item : SKIPPED);
    return new Range<T>(this.span, this.flags, followedBy(this.reading, convert, true));
  }

  first(): T | undefined {
    return this.take(1)[0];
  }

  take(count: number): T[] {
    const { span } = this;
    const firstBatch = Math.min(clamped(count, 1), FIRST_BATCH_MAX);
    const cursor = newCursor(span.start, span.end, this.flags, firstBatch, span.keyEnd);
    return this.read(cursor, count, this.newSeenSet());
  }

  toArray(): T[] {
    return this.take(Number.POSITIVE_INFINITY);
  }

  *[Symbol.iterator](): Iterator<T> {
    const { start, end, keyEnd } = this.span;
    const cursor = newCursor(start, end, this.flags, undefined, keyEnd);
    const seen = this.newSeenSet();
    for (let items = this.read(cursor, 1, seen); items.length > 0; items = this.read(cursor, 1, seen)) {
      yield items[0] as T;
    }
  }

  /**
   * Returns a page of items, and `next`, the key at which the page ends. To get the following page, pass `next` as
   * `previous`. A page has `limit` items, at most 10,000, but ends after 256 KiB. So only `next` tells whether there
   * is more. A client can read the key in `next`, so it is never that of a row that `filter` skips.
   *
   * `until` is for a live query that reads a page again. Pass the `next` that the page had before, and the page ends at
   * the same key, so that it still joins the following page. New rows may grow it to twice `limit`. Beyond that, only
   * its first half is returned, with a new `next`.
   */
  page(previous: string | null | undefined, limit: number, until?: string | null): Page<T> {
    const usualLength = clamped(limit, 0);
    const lengthMax = until ? clamped(2 * usualLength, 1) : usualLength;
    const { prefix, start, end } = this.between(previous, until);
    // The next page begins where this one does. `null` would claim the end of the list.
    if (usualLength === 0) return { items: [], next: previous ?? "" };
    const firstBatch = Math.min(lengthMax + 1, FIRST_BATCH_MAX);
    const cursor = newCursor(start, end, this.flags, firstBatch, this.span.keyEnd);
    const nextEntry = this.span.scan?.(start, end) ?? (() => readEntry(cursor));
    const draft: PageDraft<T> = {
      items: [],
      keys: [],
      lastRepeat: undefined,
      seen: this.newSeenSet(),
      skipped: 0,
      skippedBytes: 0,
    };
    const stop = this.reading.source
      ? this.fillByRuntime(draft, cursor, lengthMax)
      : this.fill(draft, nextEntry, lengthMax);
    const needsNextPage = stop === "at-limit" && this.mayHaveMore(draft, nextEntry);
    const { items } = draft;
    if (!needsNextPage) return { items, next: until || null };

    // A page that does not reach its `until` has grown too much.
    if (until) keepFirstHalf(draft);

    const lastKey = draft.lastRepeat ?? draft.keys[items.length - 1];
    // There is no key if the page has reached the limit of skipped entries before any row has passed the filter.
    if (lastKey === undefined) throw skipsTooMany(prefix);
    return { items, next: toHex(lastKey.slice(prefix.length)) };
  }

  /** Returns the next `count` items of a cursor, or as many as it has. */
  private read(cursor: QuorateCursor, count: number, seen: Set<Bytes> | undefined): T[] {
    const { source, convert } = this.reading;
    if (source) return readRange(cursor, count, source, convert, seen, undefined) as T[];
    const items: T[] = [];
    while (items.length < count) {
      const entry = readEntry(cursor);
      if (!entry) break;
      const item = this.itemOf(entry, seen);
      if (item !== SKIPPED) items.push(item);
    }
    return items;
  }

  /** As `fill`, but leaves it to `mayHaveMore` to find that the entries have run out. That costs no further scan. */
  private fillByRuntime(draft: PageDraft<T>, cursor: QuorateCursor, length: number): "at-limit" {
    const { source, convert } = this.reading;
    const limits: QuoratePageLimits = [draft.keys, PAGE_BYTES, SKIPPED_MAX, SKIPPED_BYTES_MAX];
    draft.items = readRange(cursor, length, source as QuorateSource, convert, draft.seen, limits) as T[];
    draft.skipped = SKIPPED_MAX - limits[2];
    draft.skippedBytes = SKIPPED_BYTES_MAX - limits[3];
    return "at-limit";
  }

  /** Adds items to a page, until it is full or has skipped too much, or until the entries run out. */
  private fill(draft: PageDraft<T>, nextEntry: NextEntry, length: number): "at-limit" | "no-more-entries" {
    const { items, keys, seen } = draft;
    const { isRepeat, scan } = this.span;
    let bytes = 0;
    while (items.length < length && bytes < PAGE_BYTES) {
      const entry = nextEntry();
      if (!entry) return "no-more-entries";
      if (scan && entry[1] === PAUSE) {
        draft.lastRepeat = entry[0];
        break;
      }
      const row = this.rowOf(entry);
      const size = entry[0].length + row[1].length;
      if (isRepeat?.(entry[0], row[1])) {
        // A repeat gives no item, but it must pass the filter, or else `next` could reveal a row that the filter drops.
        if (this.passesFilters(row)) {
          draft.lastRepeat = entry[0];
          bytes += REPEAT_WEIGHT * size;
          continue;
        }
      } else if (!seen || addIfAbsent(seen, row[0])) {
        const item = this.reading.decode(row[0], row[1]);
        if (item !== SKIPPED) {
          items.push(item);
          keys.push(entry[0]);
          draft.lastRepeat = undefined;
          bytes += size;
          continue;
        }
      }
      // The entry is a revisit, or a filter has dropped its row.
      draft.skipped++;
      draft.skippedBytes += size;
      if (hasSkippedTooMuch(draft)) break;
    }
    return "at-limit";
  }

  /** Reads past the end of a page. Returns false only if no further entry would go on a page. */
  private mayHaveMore(draft: PageDraft<T>, nextEntry: NextEntry): boolean {
    const { seen } = draft;
    const { isRepeat } = this.span;
    for (let entry = nextEntry(); entry; entry = nextEntry()) {
      // Without a filter, any entry is enough. With one, search for an entry that passes, while the limits allow it.
      if (!this.reading.lastFilter || hasSkippedTooMuch(draft)) return true;
      const row = this.rowOf(entry);
      // As in `fill`, a repeat that passes the filter belongs to a page, and a revisit does not.
      const isRevisit = !isRepeat?.(entry[0], row[1]) && seen && !addIfAbsent(seen, row[0]);
      if (!isRevisit && this.passesFilters(row)) return true;
      draft.skipped++;
      draft.skippedBytes += entry[0].length + row[1].length;
    }
    return false;
  }

  private passesFilters(row: Entry): boolean {
    return this.reading.lastFilter?.(row[0], row[1]) !== SKIPPED;
  }

  /** Returns the part of the span between the ends of two pages. A client sends these, so the span must not grow. */
  private between(previous: string | null | undefined, until: string | null | undefined): Span {
    const { prefix, start, end } = this.span;
    const isDescending = this.flags & DESCENDING;
    // `position` is the `next` of a page: its last key. In ascending order, the following page starts just above that
    // key. In descending order, the following page takes the key itself as its `end`, which is exclusive.
    const border = (position: string | null | undefined) => {
      if (!position) return undefined;
      const key = storedKey(prefix, position);
      return isDescending ? key : after(key);
    };
    const lower = border(isDescending ? until : previous);
    const upper = border(isDescending ? previous : until);
    return {
      prefix,
      start: lower && lower > start ? lower : start,
      end: upper && upper < end ? upper : end,
    };
  }

  /**
   * Returns an empty `seen` if the range can have revisits, which only an index has. The bound `eq` needs no set,
   * because a moved entry leaves the range.
   */
  private newSeenSet(): Set<Bytes> | undefined {
    const hasEq = this.span.keyEnd !== undefined;
    return this.reading.rowOf && !hasEq ? new Set() : undefined;
  }

  /** Returns `SKIPPED` for a repeat, a revisit, or a row that a filter drops. Updates `seen`. */
  private itemOf(entry: Entry, seen: Set<Bytes> | undefined): T | typeof SKIPPED {
    const row = this.rowOf(entry);
    if (this.span.isRepeat?.(entry[0], row[1])) return SKIPPED;
    const isRevisit = seen && !addIfAbsent(seen, row[0]);
    return isRevisit ? SKIPPED : this.reading.decode(row[0], row[1]);
  }

  private rowOf(entry: Entry): Entry {
    const { rowOf } = this.reading;
    return rowOf ? rowOf(entry[0], this.span.keyEnd) : entry;
  }
}

/** Returns a reading that also applies `step` to each item that is not skipped. */
function followedBy<T, U>(
  { decode: decodeBefore, rowOf, lastFilter, source, convert: convertBefore }: Reading<T>,
  step: (item: T) => U | typeof SKIPPED,
  isFilter: boolean,
): Reading<U> {
  const next = (item: T | typeof SKIPPED) => (item === SKIPPED ? SKIPPED : step(item));
  const decode = (key: Bytes, value: Bytes) => next(decodeBefore(key, value));
  // A step that is not a function must fail in `next`. The runtime would take `undefined` for no step at all.
  const first = typeof step === "function" ? step : next;
  const convert = convertBefore ? (item: never) => next(convertBefore(item)) : first;
  return { decode, rowOf, lastFilter: isFilter ? decode : lastFilter, source, convert };
}

/** Returns the stored key for the `next` of a page. */
function storedKey(prefix: Bytes, position: string): Bytes {
  const length = prefix.length + position.length / 2;
  if (!Number.isInteger(length) || length > KEY_BYTES_MAX || /[^0-9a-f]/i.test(position)) {
    throw malformedPayload("cursor", "expected `next` of a page");
  }
  return prefix + fromHex(position);
}

/** Adds a key, and returns false if the set has it already. */
function addIfAbsent(seen: Set<Bytes>, key: Bytes): boolean {
  const sizeBefore = seen.size;
  return seen.add(key).size > sizeBefore;
}

/** Halves a page, so that it has room to grow again. */
function keepFirstHalf(draft: PageDraft<unknown>): void {
  if (draft.items.length <= 1) return;
  const half = Math.ceil(draft.items.length / 2);
  draft.items.length = half;
  draft.keys.length = half;
  // This repeat follows the dropped items. As `next`, it would make the following page miss them.
  draft.lastRepeat = undefined;
}

function hasSkippedTooMuch({ skipped, skippedBytes }: PageDraft<unknown>): boolean {
  return skipped === SKIPPED_MAX || skippedBytes >= SKIPPED_BYTES_MAX;
}

function skipsTooMany(prefix: Bytes): RangeError {
  const remedy = "use an index whose field begins with what the filter compares";
  // The prefix of an index's totals has the name of the index second.
  const name = prefix.split("\0")[prefix.startsWith(TOTALS) ? 1 : 0];
  return new RangeError(`the filter of a page of ${name} skips too many rows: ${remedy}`);
}
