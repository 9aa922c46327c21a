// Defines and checks the option `owner`, with which an author says what a *split* does with each collection.
//
// A split divides a partition into two *halves*: one stays in its cluster, and the other moves to a new one. For
// example, a shop has a table `orders`, and an *item* (a single stored value) `revenue`:
//
// - `orders` has `owner: (_, order) => order.customer`. So each order goes to the half that gets its *owner*, the
//   partition key of its customer.
// - `revenue` has `owner: "summed"`, and `orders` has `addsTo: { revenue: (_, order) => order.cents }`. So each half
//   gets the revenue of its own orders.
//
// The functions `declareOwned...` record these options in `registry.owned`, where the code of a split finds them.

import { Refusal } from "../errors.ts";
import { declare, registry } from "../registry.ts";
import type { Bytes } from "../runtime.ts";
import type { Keys, Values } from "../store/collection.ts";
import type { JobRecords } from "../store/jobs/job-records.ts";
import type { StoredMap } from "../store/map.ts";
import { keyFields, storedType } from "../store/migration/stored-type.ts";
import { BAD } from "../types/mismatch.ts";
import type { AnyType } from "../types/type.ts";

/** The result of `ownerOf`. */
export class FollowedRow {
  readonly collection: string;
  readonly key: unknown;

  constructor(collection: string, key: unknown) {
    this.collection = collection;
    this.key = key;
  }
}

/** The result of `plainKey`. */
export class PlainKey {
  readonly partitionKey: unknown;

  constructor(partitionKey: unknown) {
    this.partitionKey = partitionKey;
  }
}

/** A partition key, or the result of `ownerOf` or `plainKey`. */
export type Owner = string | number | bigint | FollowedRow | PlainKey;

/**
 * Lets data follow a row of a map or table in a split. For example, `owner: (id) => ownerOf(orders, id)` keeps a
 * reminder with its order. That row may follow another one in turn, in a chain of at most four rows.
 *
 * If the row does not exist, the row's key serves as the partition key. If a command creates the row during the split,
 * with an owner in the other half, the split is undone, and you can run it again.
 */
export function ownerOf<K, V>(rows: StoredMap<K, V>, key: NoInfer<K>): Owner {
  return new FollowedRow(rows.name, key);
}

/**
 * Declares that an owner is not the id of a row, even if it equals one. For example, customer 7 has nothing to do with
 * order 7. Without this or `ownerOf`, a split fails if such a row goes to another partition than the owner does.
 */
export function plainKey(partitionKey: string | number | bigint): Owner {
  return new PlainKey(partitionKey);
}

export interface RowOwnerOptions<K, V> {
  /**
   * Says where a split puts each row. A row must keep its owner. On several partitions, a write throws
   * `Refusal.WRONG_PARTITION` if the owner belongs to another one.
   *
   * - `"key"`: the owner is the row's key, or the first part of a tuple.
   * - A function returns the owner. It may use only its arguments.
   * - `"shared"` gives both partitions a copy, and `"stays"` leaves the rows in the old one.
   */
  owner?: "key" | ((key: K, row: V) => Owner) | "shared" | "stays";
  /** For each item with `owner: "summed"` that includes these rows: its name, and the amount of a row. */
  addsTo?: Record<string, (key: K, row: V) => number | bigint>;
}

/** For sets and timers. */
export interface KeyOwnerOptions<K> {
  /** Says where a split puts each key, as for the rows of a map. */
  owner?: "key" | ((key: K) => Owner) | "shared" | "stays";
}

export interface ItemOwnerOptions {
  /**
   * Says what a split does: it gives both partitions a copy, leaves the value in the old one, or gives each the sum of
   * what its rows add to the item (`addsTo`).
   */
  owner?: "shared" | "stays" | "summed";
}

export interface JobOwnerOptions<J> {
  /** Says where a split puts each job: with the result of a function of its payload, or in the old partition. */
  owner?: ((payload: J) => Owner) | "stays";
}

/** A function of the author. Its argument types differ between collections, and with `never`, all of them fit. */
type AnyFunction<Result> = (first: never, second: never) => Result;

/** The value of the option `owner`. */
export type Rule = "key" | "shared" | "stays" | "summed" | AnyFunction<Owner> | undefined;

/** A collection with keys: a map, a set, a table or timers. */
export interface OwnedKeys {
  readonly kind: "rows" | "timers";
  readonly name: string;
  readonly rule: Rule;
  readonly keys: Keys<unknown>;
  /** The type of the first part of a key, if that part can be a partition key. */
  readonly partitionKeyType: "string" | "integer" | "uuid" | undefined;
  /**
   * True if a key looks like a partition key, but a function gives the owner. For example, an order is stored under
   * its number, but belongs to its customer. A call that has only this number may then reach the wrong half, so the
   * split records where the order went (forwards.ts).
   */
  readonly hasIds: boolean;
  /** True for rows whose keys a sequence could give out. */
  readonly hasNumberedRows: boolean;
  /** True for a table that has a sequence. */
  readonly isNumbered?: boolean;
  /** Returns the key that consists of the partition key with this text, if the text fits its type. */
  readonly keyOf: (text: string) => unknown;
  /** Sets and timers have none. */
  readonly values?: Values<unknown>;
  readonly addsTo?: Record<string, AnyFunction<number | bigint>>;
  /** Only a table has this. It gets the stored key of a row, and the decoded rows before and after a write. */
  readonly updateIndexes?: (key: Bytes, oldRow: never, row: never) => void;
}

export interface OwnedItem {
  readonly kind: "item";
  readonly name: string;
  readonly rule: Rule;
  /** True for a signed integer. */
  readonly isSigned: boolean;
}

export interface OwnedJobs {
  readonly kind: "jobs";
  readonly name: string;
  readonly rule: Rule;
  readonly records: JobRecords<unknown>;
}

/** A collection as a split sees it. Sequences and outboxes need no declaration, and so are not among these. */
export type Owned = OwnedKeys | OwnedItem | OwnedJobs;

/**
 * `isRunning` is true while a split writes a row into a half. Unique indexes then accept duplicates, because rows
 * arrive in any order. If an email address has passed from row A to row B, the new B may arrive while the half still
 * has the old A.
 */
export const adoption = { isRunning: false };

const INTEGER_TYPE = /^[iu]\d+$/;

/** Checks the options `owner` and `addsTo` of a map, set, table or timers, and registers them for splits. */
export function declareOwnedKeys(
  owned: Omit<OwnedKeys, "name" | "partitionKeyType" | "hasIds" | "hasNumberedRows" | "keyOf">,
  keyType: AnyType,
): OwnedKeys {
  const { keys, rule, values, addsTo = {} } = owned;
  const { name } = keys;
  checkRule(name, rule, ['"key"', "a function", '"shared"', '"stays"']);
  if (!Object.values(addsTo).every((amount) => typeof amount === "function")) {
    throw new TypeError(`\`addsTo\` of ${name} needs a function for each item`);
  }
  const fields = keyFields(keyType);
  const partitionKeyType = partitionKeyTypeOf(fields[0] ?? "");
  const isSingleKey = fields.length === 1 && partitionKeyType !== undefined;
  const hasIds = isSingleKey && values !== undefined && typeof rule === "function";
  const hasNumberedRows = isSingleKey && partitionKeyType === "integer" && owned.kind === "rows";
  const keyOf = (text: string) => {
    const key = keyType.read(partitionKeyType === "integer" ? integerIn(text) : text);
    return key === BAD ? undefined : key;
  };
  const declared = { ...owned, name, partitionKeyType, hasIds, hasNumberedRows, keyOf };
  return declare(registry.owned, declared, `the collection ${name}`);
}

export function declareOwnedItem(name: string, type: AnyType, rule: Rule): void {
  checkRule(name, rule, ['"shared"', '"stays"', '"summed"']);
  const stored = rule === "summed" ? `${storedType(type)}` : "";
  if (rule === "summed" && !INTEGER_TYPE.test(stored)) {
    throw new TypeError(`the item ${name} must be an integer to be summed`);
  }
  const item: OwnedItem = { kind: "item", name, rule, isSigned: stored.startsWith("i") };
  declare(registry.owned, item, `the collection ${name}`);
}

export function declareOwnedJobs(records: JobRecords<unknown>, rule: Rule): void {
  const { name } = records;
  checkRule(name, rule, ["a function", '"stays"']);
  const jobs: OwnedJobs = { kind: "jobs", name, rule, records };
  declare(registry.owned, jobs, `the collection ${name}`);
}

/** Returns an integer as parsed JSON has it, which is a bigint only beyond the safe integers. */
function integerIn(text: string): number | bigint | undefined {
  if (!/^(0|-?[1-9]\d*)$/.test(text)) return undefined;
  return Number.isSafeInteger(Number(text)) ? Number(text) : BigInt(text);
}

function checkRule(name: string, rule: Rule, allowed: string[]): void {
  const given = typeof rule === "function" ? "a function" : `"${rule}"`;
  if (rule === undefined || allowed.includes(given)) return;
  throw new TypeError(`the \`owner\` of ${name} must be one of: ${allowed.join(", ")}`);
}

function partitionKeyTypeOf(field: string): OwnedKeys["partitionKeyType"] {
  if (field === "string" || field === "uuid") return field;
  return INTEGER_TYPE.test(field) ? "integer" : undefined;
}

/** Returns the error for a module or a row that cannot be split. */
export const cannotSplit = (text: string) => new Refusal(Refusal.NO_OWNER, text);
