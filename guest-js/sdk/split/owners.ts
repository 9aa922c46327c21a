// Finds the partition key that the owner of a row, timer or job stands for. An owner names that key, or a row that
// the data *follows* (`ownerOf`).
//
// For example, a line follows its order, and the order names its customer. So the customer is the line's partition
// key. The way from the line to the customer is its *trail*.

import { synchronous } from "../context.ts";
import { hashOf } from "../place.ts";
import { registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import { FollowedRow, noOwner, type OwnedKeys } from "./declarations.ts";
import { type Id, idIn } from "./forwards.ts";

/** Maximum number of rows between an entry and its partition key. */
const FOLLOWED_ROWS_MAX = 4;
/** The message of the trap in `callPurely`. */
const IMPURITY =
  "the functions of `owner` and `addsTo` may use only their arguments: no time, random numbers or other data";

/** Where the hash of an owner comes from. */
export const Origin = {
  /** The entry names its partition key itself. */
  key: 1,
  /** A row that the entry follows names the partition key. */
  row: 2,
  /** The entry follows a row that does not exist, so the hash is that of the row's key. */
  missingRow: 3,
} as const;

/** The result of following an owner. */
export interface Trail {
  /** Undefined if a row is missing, and its key cannot be a partition key. */
  readonly hash: number | undefined;
  readonly origin: number;
  /** The ids of the rows on the way. A call with any of them must reach the entry. */
  readonly ids: Id[];
  /** The stored keys of the followed rows, including a missing one. */
  readonly rowKeys: Bytes[];
}

/** Calls a function of the option `owner` or `addsTo`. The call traps if the function uses more than its arguments. */
export function callPurely(
  work: (first: never, second: never) => unknown,
  first: unknown,
  second?: unknown,
): unknown {
  return synchronous(host.callPure(() => work(first as never, second as never), undefined, IMPURITY));
}

/** Returns the first part of a decoded key, spelt as a partition key, if it can be one. */
export function partitionKeyIn(owned: OwnedKeys, key: unknown): string | undefined {
  return owned.partitionKeyType && `${firstPart(key)}`;
}

/** Returns a key, or the first part of a tuple. `null` has no bytes in a key, and so is not a part. */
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
  let origin: number = Origin.key;
  const rowKeys: Bytes[] = [];
  for (let followed = 0; followed <= FOLLOWED_ROWS_MAX; followed++) {
    if (!(owner instanceof FollowedRow)) return { hash: hashOfOwner(owner), origin, ids, rowKeys };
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
    origin = Origin.row;
  }
  throw noOwner(`its owner leads through more than ${FOLLOWED_ROWS_MAX} rows`);
}

function ownerOfEntry(owned: OwnedKeys, key: unknown, value: Bytes): unknown {
  const { rule, values } = owned;
  return typeof rule === "function"
    ? callPurely(rule, key, values?.decode(value))
    : partitionKeyIn(owned, key);
}

/**
 * Returns a list with the id of a row. It is empty unless the keys of the collection are *ids*: single values that
 * calls may use as their partition key, although the row has another owner (forwards.ts).
 */
function idsOf(rows: OwnedKeys, key: unknown): Id[] {
  return rows.hasIds ? [idIn(rows.name, `${firstPart(key)}`)] : [];
}

function hashOfOwner(owner: unknown): number {
  const isKey = typeof owner === "string" || typeof owner === "bigint" || Number.isSafeInteger(owner);
  if (!isKey) throw noOwner("its owner is not a string or an integer");
  return hashOf(host.toUtf8(`${owner}`));
}

function followedRows(name: string): OwnedKeys {
  const rows = registry.owned.find((owned) => owned.kind === "rows" && owned.name === name);
  if (rows?.kind === "rows" && (rows.rule === "key" || typeof rows.rule === "function")) return rows;
  throw noOwner(`it follows a row of ${name}, whose rows have no owner`);
}
