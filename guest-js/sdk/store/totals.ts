// Stores the *totals* of an index: the number of its entries, and the sum of their *amounts*. The author's function
// takes the amount from a row. index-totals.ts has the author's interface.
//
// The value of each entry records its `Contribution` to the totals. Totals change only together with this value. So
// they always equal the stored entries, even while the index is incomplete, and adding an entry twice is harmless.
//
// The totals form a skip list. Each *node* of the list is a stored `Total`:
//
// - Level 0 has a node for each field, with the total of that field.
// - The higher levels exist only for ranges. Each has about every eighth field of the level below. Such a node
//   *covers* its own field, and all fields back to the previous node of its level.
//
//     level 2                      21
//     level 1         6            15
//     level 0   1  2  3   4   5    6    7
//     field     a  b  c   d   e    f    g
//
// The key of a node is `quorate.totals 0 INDEX 0 1 LEVEL FIELD`, where each digit and the level are one byte.

import { Refusal } from "../errors.ts";
import { type Bytes, host } from "../runtime.ts";
import { t } from "../types/t.ts";
import { DESCENDING } from "./cursor.ts";
import { checkKey, KEY_BYTES_MAX, past, put, remove } from "./store.ts";

const { get, getAs, getJson, fromJson, fromJsonAs, scan, toJson, toJsonAs } = host;
const { isSafeInteger } = Number;

export const TOTALS: Bytes = "quorate.totals\0";

/** The top level has one node for about 260,000 fields. */
const TOP_LEVEL = 6;
/** A field reaches one more level for each three leading zero bits of its hash. */
const BITS_PER_LEVEL = 3;
/** An amount has 64 bits, with or without a sign. So each sum fits into the 128 bits of the library for Rust. */
const AMOUNT_MIN = -0x8000_0000_0000_0000n;
const AMOUNT_MAX = 0xffff_ffff_ffff_ffffn;
/** Maximum number of nodes in one scan. */
const SCAN_NODES = 256;

/** An exact integer. A `number` is much faster, so it is used wherever it is exact. */
export type Integer = number | bigint;

/** The value of a node, such as `{"count":3,"sum":1250}`. */
export interface Total {
  count: number;
  sum: Integer;
}

/** The value of an entry, such as `{"amount":1250,"field":8}`. */
interface Contribution {
  amount: Integer;
  /** The length of the encoded field. With it, even a module whose field has another type finds the entry's total. */
  field: number;
}

const ZERO: Readonly<Total> = { count: 0, sum: 0 };
/** With these shapes, the runtime converts values faster. It gives up on a `bigint`, which needs the general functions. */
const SMALL_TOTAL = t.object({ count: t.int(), sum: t.int() }).shape;
const SMALL_CONTRIBUTION = t.object({ amount: t.int(), field: t.int() }).shape;
/** Each encoding fills one of these objects, because a new one would cost as much as the encoding itself. */
const totalToEncode: Total = { count: 0, sum: 0 };
const contributionToEncode: Contribution = { amount: 0, field: 0 };
/** What `getAs` returns when it gives up. */
const NOT_SMALL = null;
const CONTRIBUTION_PATTERN = /^\{"amount":-?\d+,"field":\d+\}$/;

interface Node {
  readonly key: Bytes;
  readonly total: Total;
}

/** Returns true if an index can have stored this value. Any other value belongs to another kind of collection. */
export function isValueOfEntry(value: Bytes): boolean {
  return value === "" || CONTRIBUTION_PATTERN.test(value);
}

export function prefixOfTotals(index: string): Bytes {
  return `${TOTALS}${index}\0\x01`;
}

/** Reads and writes the totals of one index. All fields are encoded. */
export class StoredTotals {
  readonly hasSum: boolean;
  readonly hasRanges: boolean;
  /** The text by which two versions of a module recognise the same kind of totals. */
  readonly label: string;
  /** The number of levels, each of which a changed entry may write. */
  readonly levels: number;
  private readonly index: string;
  /** The offset of the field in an entry. */
  private readonly fieldStart: number;
  /** The prefix of the nodes of each level. */
  private readonly prefixes: Bytes[];
  /** The first key after the nodes of each level. */
  private readonly ends: Bytes[];
  /** The prefix of level 0. */
  private readonly fieldsPrefix: Bytes;

  constructor(index: string, { hasSum, hasRanges }: { hasSum: boolean; hasRanges: boolean }) {
    this.index = index;
    this.hasSum = hasSum;
    this.hasRanges = hasRanges;
    this.label = (hasSum ? "sum" : "count") + (hasRanges ? " ranges" : "");
    this.levels = hasRanges ? TOP_LEVEL + 1 : 1;
    this.fieldStart = index.length + 1;
    this.prefixes = Array.from(
      { length: this.levels },
      (_, level) => prefixOfTotals(index) + String.fromCharCode(level),
    );
    this.ends = this.prefixes.map(past);
    this.fieldsPrefix = this.prefixOf(0);
  }

  /** Throws if the totals cannot take an entry with this amount, and a field of this length. */
  check(amount: Integer, fieldBytes: number): void {
    if (!isAmount(amount)) {
      throw new Refusal(Refusal.NOT_ENCODABLE, `the amount for ${this.index} is not an integer of 64 bits`);
    }
    // A scan that begins after the node needs one more byte.
    const longestKey = this.fieldsPrefix.length + fieldBytes + 1;
    if (longestKey > KEY_BYTES_MAX) checkKey(this.fieldsPrefix.padEnd(longestKey));
  }

  ofField(field: Bytes): Total {
    return (getJson(checkKey(this.fieldsPrefix + field)) as Total | undefined) ?? ZERO;
  }

  /** Returns the total of the entries in `[start, end)`. The index must have ranges. */
  ofEntries(start: Bytes, end: Bytes): Total {
    if (start >= end) return ZERO;
    const firstField = start.slice(this.fieldStart);
    // A bound that lacks the prefix of the index lies after all its entries.
    const endField = end.startsWith(`${this.index}\0`) ? end.slice(this.fieldStart) : undefined;
    checkKey(this.fieldsPrefix + firstField);
    checkKey(this.fieldsPrefix + (endField ?? ""));
    const total = { count: 0, sum: 0 };
    this.addRange(total, TOP_LEVEL, firstField, endField, firstField === "");
    return total;
  }

  /**
   * Adds the nodes of `level` for the fields in `[start, end)` to `total`, and leaves both edges of this range to the
   * lower levels. It reads no key outside of the range, so a live query does not run again for distant fields.
   *
   * `followsNode` says that the range begins just after a node of this level, or at the start of the index. Otherwise
   * the first node may also cover fields before the range.
   */
  private addRange(
    total: Total,
    level: number,
    start: Bytes,
    end: Bytes | undefined,
    followsNode: boolean,
  ): void {
    if (end !== undefined && end <= start) return;
    const prefix = this.prefixOf(level);
    const nodes = scanAll(prefix + start, end === undefined ? (this.ends[level] as Bytes) : prefix + end);
    if (level === 0) {
      addNodes(total, nodes);
    } else if (nodes.length === 0) {
      this.addRange(total, level - 1, start, end, followsNode);
    } else {
      if (!followsNode) {
        const afterFirst = `${(nodes[0] as Bytes).slice(prefix.length)}\0`;
        this.addRange(total, level - 1, start, afterFirst, false);
      }
      addNodes(total, nodes, followsNode ? 0 : 1);
      const afterLast = `${(nodes[nodes.length - 2] as Bytes).slice(prefix.length)}\0`;
      this.addRange(total, level - 1, afterLast, end, true);
    }
  }

  /** Stores an entry of the index. The totals change by the difference to the stored entry. */
  writeEntry(entry: Bytes, amount: Integer, fieldBytes: number): void {
    const value = valueOfEntry(amount, fieldBytes);
    const stored = get(entry);
    // An empty value has added nothing to the totals.
    if (!stored) {
      put(entry, value);
      this.changeField(entry, fieldBytes, 1, amount);
      return;
    }
    if (stored === value) return;
    put(entry, value);
    const old = contributionOf(stored);
    if (old.field === fieldBytes) {
      this.changeField(entry, fieldBytes, 0, sumOf(amount, -old.amount));
    } else {
      this.changeField(entry, old.field, -1, -old.amount);
      this.changeField(entry, fieldBytes, 1, amount);
    }
  }

  deleteEntry(entry: Bytes): void {
    // An entry that is too long for a key was never stored.
    if (entry.length > KEY_BYTES_MAX) return;
    const stored = get(entry);
    remove(entry);
    if (!stored) return;
    const old = contributionOf(stored);
    this.changeField(entry, old.field, -1, -old.amount);
  }

  /**
   * Adds `count` and `sum` to each node that covers the field of an entry. A field has nodes only while it has entries.
   * Each write runs this, so it avoids calls and new objects.
   */
  private changeField(entry: Bytes, fieldBytes: number, count: number, sum: Integer): void {
    const { fieldStart } = this;
    const field = entry.slice(fieldStart, fieldStart + fieldBytes);
    const key = this.fieldsPrefix + field;
    let before = getAs(SMALL_TOTAL, key, NOT_SMALL) as Total | typeof NOT_SMALL | undefined;
    if (before === NOT_SMALL) before = getJson(key) as Total;
    const isKept = putChanged(key, before ?? ZERO, count, sum);
    if (!this.hasRanges) return;

    const newLevels = isKept && before === undefined ? this.height(field) : 0;
    for (let level = 1; level <= newLevels; level++) this.insertNode(level, field, count, sum);
    for (let level = newLevels + 1; level <= TOP_LEVEL; level++) {
      const covering = this.firstNodeFrom(level, field);
      // If no node of this level covers the field, no higher one does.
      if (!covering) break;
      const { key, total } = covering;
      if (!isKept && key === this.prefixOf(level) + field) {
        // The next node takes over the other fields that this node has covered.
        remove(key);
        this.changeCoveringNode(level, field, total.count + count, sumOf(total.sum, sum));
      } else {
        putChanged(key, total, count, sum);
      }
    }
  }

  /** Gives a new field a node, which takes over some fields from the next node. The level below is up to date. */
  private insertNode(level: number, field: Bytes, count: number, sum: Integer): void {
    const prefix = this.prefixOf(level);
    const previous = scan(prefix, prefix + field, DESCENDING, 1)[0];
    const start = previous === undefined ? "" : `${previous.slice(prefix.length)}\0`;
    const below = this.prefixOf(level - 1);
    const total = { count: 0, sum: 0 };
    addNodes(total, scanAll(below + start, `${below}${field}\0`));
    this.changeCoveringNode(level, field, count - total.count, sumOf(sum, -total.sum));
    putChanged(prefix + field, ZERO, total.count, total.sum);
  }

  private changeCoveringNode(level: number, field: Bytes, count: number, sum: Integer): void {
    const node = this.firstNodeFrom(level, field);
    if (node) putChanged(node.key, node.total, count, sum);
  }

  /**
   * Returns the highest level at which a field has a node. The hash is FNV-1a of the index's name and the field, mixed
   * by the last step of MurmurHash3.
   */
  private height(field: Bytes): number {
    const bytes = this.index + field;
    let hash = 0x811c_9dc5;
    for (let at = 0; at < bytes.length; at++) hash = Math.imul(hash ^ bytes.charCodeAt(at), 0x0100_0193);
    hash = Math.imul(hash ^ (hash >>> 16), 0x85eb_ca6b);
    hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2_ae35);
    hash ^= hash >>> 16;
    return Math.min(TOP_LEVEL, Math.floor(Math.clz32(hash) / BITS_PER_LEVEL));
  }

  private firstNodeFrom(level: number, field: Bytes): Node | undefined {
    const found = scan(this.prefixOf(level) + field, this.ends[level] as Bytes, 0, 1);
    if (found.length === 0) return undefined;
    return { key: found[0] as Bytes, total: decodeTotal(found[1] as Bytes) };
  }

  private prefixOf(level: number): Bytes {
    return this.prefixes[level] as Bytes;
  }
}

/** Returns true if the author's function has returned a valid amount. */
export function isAmount(amount: unknown): boolean {
  if (typeof amount === "bigint") return amount >= AMOUNT_MIN && amount <= AMOUNT_MAX;
  return isSafeInteger(amount);
}

export function valueOfEntry(amount: Integer, fieldBytes: number): Bytes {
  contributionToEncode.amount = amount;
  contributionToEncode.field = fieldBytes;
  return toJsonAs(SMALL_CONTRIBUTION, contributionToEncode, "") ?? toJson(contributionToEncode);
}

function contributionOf(value: Bytes): Contribution {
  return (fromJsonAs(SMALL_CONTRIBUTION, value, undefined) ?? fromJson(value)) as Contribution;
}

function decodeTotal(value: Bytes): Total {
  return (fromJsonAs(SMALL_TOTAL, value, undefined) ?? fromJson(value)) as Total;
}

/** Stores a node that had the total `before`, and gains `count` and `sum`. Returns false if it is empty, and so deleted. */
function putChanged(key: Bytes, before: Total, count: number, sum: Integer): boolean {
  const newCount = before.count + count;
  if (newCount <= 0) {
    remove(key);
    return false;
  }
  totalToEncode.count = newCount;
  totalToEncode.sum = sumOf(before.sum, sum);
  put(key, toJsonAs(SMALL_TOTAL, totalToEncode, "") ?? toJson(totalToEncode));
  return true;
}

/** Returns all keys in `[start, end)`, each followed by its value. */
function scanAll(start: Bytes, end: Bytes): Bytes[] {
  let all: Bytes[] = [];
  while (start < end) {
    const batch = scan(start, end, 0, SCAN_NODES);
    if (batch.length === 0) break;
    all = all.length === 0 ? batch : all.concat(batch);
    start = `${batch[batch.length - 2]}\0`;
  }
  return all;
}

/** Adds the nodes in the result of a scan to `total`, except for the first `skipped` ones. */
function addNodes(total: Total, nodes: Bytes[], skipped = 0): void {
  let { count, sum } = total;
  for (let at = 2 * skipped + 1; at < nodes.length; at += 2) {
    const node = decodeTotal(nodes[at] as Bytes);
    count += node.count;
    sum = sumOf(sum, node.sum);
  }
  total.count = count;
  total.sum = sum;
}

function sumOf(one: Integer, other: Integer): Integer {
  if (typeof one === "number" && typeof other === "number") {
    const sum = one + other;
    if (isSafeInteger(sum)) return sum;
  }
  return BigInt(one) + BigInt(other);
}
