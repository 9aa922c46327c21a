// Finds the partition key of an *entry* (a row, timer or job), so that a split can put it into the right half.
//
// The author declares the partition key with a collection's option `owner`. An `OwnedKeys` describes the collection,
// and has this option as its `rule`. In a shop, there are three cases:
//
// - `customers` has `owner: "key"`. The row's own key, "ann", is its partition key.
// - `orders` has a function that returns the order's customer, "ann".
// - `lines` has a function that returns `ownerOf(orders, 7)`. A line *follows* order 7, so its partition key is "ann"
//   too. The way from the line over the order to "ann" is its *trail*.

import { synchronous } from "../context.ts";
import { isolated, isPrimitive } from "../isolation.ts";
import { hashOf } from "../place.ts";
import { registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import { cannotSplit, FollowedRow, type OwnedKeys, PlainKey } from "./declarations.ts";
import { type Id, idIn } from "./forwards.ts";

/** Maximum number of rows between an entry and its partition key. */
const FOLLOWED_ROWS_MAX = 4;
/** The message of the trap in `callPurely`. */
const IMPURITY =
  "the functions of `owner` and `addsTo` may use only their arguments: no time, random numbers or other data";

/** Where the hash of an owner comes from. */
export const Origin = {
  /** The entry names its partition key itself, as the order names "ann". */
  key: 1,
  /** A followed row names the partition key, as the order does for its line. */
  row: 2,
  /** The followed row does not exist. If order 7 is deleted, "ann" is unknown, so the line uses the hash of 7. */
  missingRow: 3,
} as const;

/** The result of following an owner. */
export interface Trail {
  /** The hash of the partition key. Undefined if a row is missing, and its key cannot be a partition key. */
  readonly hash: number | undefined;
  /** A value of `Origin`. */
  readonly origin: number;
  /**
   * The ids of the rows on the way, such as the order's 7. A call that knows only this id goes to the half of the hash
   * of 7, which may lack the order. So the split may store a pointer from 7 to Ann's half (forwards.ts).
   */
  readonly ids: Id[];
  /** The stored keys of the followed rows, including a missing one. */
  readonly rowKeys: Bytes[];
}

/** The result of the author's function, as plain data. */
type Returned = readonly ["value" | "plainKey", unknown] | readonly ["ownerOf", string, unknown];

/**
 * Calls a function that the author has given in an option for splits, isolated from all other rows. Traps if it uses
 * more than its arguments.
 */
export function callPurely(
  work: (first: never, second: never) => unknown,
  first: unknown,
  second?: unknown,
): unknown {
  const run = () => asPlainData(synchronous(work(first as never, second as never)));
  const returned = isolated(() => host.callPure(run, undefined, IMPURITY));
  if (returned[0] === "ownerOf") return new FollowedRow(returned[1], returned[2]);
  return returned[0] === "plainKey" ? new PlainKey(returned[1]) : returned[1];
}

function asPlainData(result: unknown): Returned {
  if (result instanceof FollowedRow) return ["ownerOf", result.collection, result.key];
  const isPlainKey = result instanceof PlainKey;
  const value = isPlainKey ? result.partitionKey : result;
  // Any other value is as invalid as NaN, and perhaps cannot be copied.
  return [isPlainKey ? "plainKey" : "value", isPrimitive(value) ? value : Number.NaN];
}

/** Returns the first part of a decoded key as a string. Undefined unless that part is a string, integer or UUID. */
export function partitionKeyIn(owned: OwnedKeys, key: unknown): string | undefined {
  // `partitionKeyType` is undefined for all other types.
  return owned.partitionKeyType && `${firstPart(key)}`;
}

/** Returns the first part of a tuple, and any other key unchanged. Skips `null`, which takes no bytes in a key. */
function firstPart(key: unknown): unknown {
  return Array.isArray(key) ? key.map(firstPart).find((part) => part !== null && part !== undefined) : key;
}

/** Follows the owner of a row or timer, whose rule is `"key"` or a function. `key` is decoded, and `value` is not. */
export function trailOf(owned: OwnedKeys, key: unknown, value: Bytes): Trail {
  return follow(ownerOfEntry(owned, key, value), idsOf(owned, key));
}

/** Follows rows until one names a partition key, or is missing. `ids` are those of the entry itself. */
export function follow(firstOwner: unknown, ids: Id[] = []): Trail {
  let owner = firstOwner;
  const rowKeys: Bytes[] = [];
  for (let followed = 0; followed <= FOLLOWED_ROWS_MAX; followed++) {
    if (!(owner instanceof FollowedRow)) {
      const origin = followed === 0 ? Origin.key : Origin.row;
      const partitionKey = owner instanceof PlainKey ? owner.partitionKey : owner;
      return { hash: hashOfOwner(partitionKey), origin, ids, rowKeys };
    }
    const rows = followedRows(owner.collection);
    const storedKey = rows.keys.encode(owner.key);
    // The author may have spelt the key differently, as a UUID in upper case.
    const key = rows.keys.decode(storedKey);
    ids.push(...idsOf(rows, key));
    rowKeys.push(storedKey);
    const value = host.get(storedKey);
    if (value === undefined) {
      const text = partitionKeyIn(rows, key);
      const hash = text === undefined ? undefined : hashOfOwner(text);
      return { hash, origin: Origin.missingRow, ids, rowKeys };
    }
    owner = ownerOfEntry(rows, key, value);
  }
  throw cannotSplit(`its owner leads through more than ${FOLLOWED_ROWS_MAX} rows`);
}

export function ownerOfEntry(owned: OwnedKeys, key: unknown, value: Bytes): unknown {
  const { rule, values } = owned;
  return typeof rule === "function"
    ? callPurely(rule, key, values?.decode(value))
    : new PlainKey(partitionKeyIn(owned, key));
}

/**
 * Returns the row's key for `Trail.ids`, or `[]` if it is not an id. A key is an id if it is one string, integer or
 * UUID, and `owner` is a function. With `owner: "key"`, the key already leads to the row's half, and needs no pointer.
 */
export function idsOf(rows: OwnedKeys, key: unknown): Id[] {
  return rows.hasIds ? [idIn(rows.name, `${firstPart(key)}`)] : [];
}

function hashOfOwner(owner: unknown): number {
  const isKey = typeof owner === "string" || typeof owner === "bigint" || Number.isSafeInteger(owner);
  if (!isKey) throw cannotSplit("its owner is not a string or an integer");
  return hashOf(host.toUtf8(`${owner}`));
}

/** Returns the map or table that an `ownerOf` names. */
function followedRows(name: string): OwnedKeys {
  const rows = registry.owned.find((owned) => owned.kind === "rows" && owned.name === name);
  if (rows?.kind === "rows" && (rows.rule === "key" || typeof rows.rule === "function")) return rows;
  throw cannotSplit(`it follows a row of ${name}, whose rows have no owner`);
}
