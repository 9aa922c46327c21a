// The options with which an author says what a *split* does with each collection (docs/build/partitions.md).
//
// A split doubles the partitions of a running service. Each partition, the *source*, is divided into two *halves*: one
// stays in its cluster, and the other moves to a new one. The host builds both from nothing, but it cannot read the
// data. So it makes three calls (specified in host/core/src/split/calls.rs):
//
// 1. Can this module be split, and which keys does no half need? (check.ts)
// 2. Which half gets each of these stored entries and timers? (sides.ts)
// 3. *Adopt* these entries: write them to a half through their collections, so that indexes and totals arise there.
//    (adoption.ts)

import { Refusal } from "../errors.ts";
import { declare, registry } from "../registry.ts";
import type { Bytes } from "../runtime.ts";
import type { Keys, Values } from "../store/collection.ts";
import type { JobRecords } from "../store/job-records.ts";
import type { StoredMap } from "../store/map.ts";
import { keyFields, storedType } from "../store/stored-type.ts";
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

/** A partition key, or the result of `ownerOf`. */
export type Owner = string | number | bigint | FollowedRow;

/**
 * For the option `owner`: the data goes with this row of a map or table, which may follow another row in turn,
 * through at most four rows.
 *
 * If the row does not exist, the data goes where a call with the row's key would. A command may create that row
 * during the split. If its owner then goes to the other partition, the split is undone, and you can run it again.
 */
export function ownerOf<K, V>(rows: StoredMap<K, V>, key: NoInfer<K>): Owner {
  return new FollowedRow(rows.name, key);
}

export interface RowOwnerOptions<K, V> {
  /**
   * Says where a split puts each row: with its key (or the first part of a tuple), with the result of a function that
   * uses only its arguments, in both partitions, or in the old one. A row must keep its owner.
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

/** A function of the author, whose arguments only its collection knows. */
type AnyFunction<Result> = (first: never, second: never) => Result;

/** The value of the option `owner`. */
export type Rule = "key" | "shared" | "stays" | "summed" | AnyFunction<Owner> | undefined;

/** A map, set or table, or timers under one of their names. */
export interface OwnedKeys {
  readonly kind: "rows" | "timers";
  readonly name: string;
  readonly rule: Rule;
  readonly keys: Keys<unknown>;
  /** The type of the first part of a key, if that part can be a partition key. */
  readonly partitionKeyType: "string" | "integer" | "uuid" | undefined;
  /**
   * True if the keys are *ids* (forwards.ts): each is one string, integer or UUID, and a function gives the owner.
   * An example is an order that is stored under its number, but belongs to its customer.
   */
  readonly hasIds: boolean;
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
 * `isRunning` is true while a half adopts a row. Unique indexes then accept duplicates, because rows arrive in any
 * order. If an email address has passed from row A to row B, the new B may arrive while the half still has the old A.
 */
export const adoption = { isRunning: false };

const INTEGER_TYPE = /^[iu]\d+$/;

/** Checks the options `owner` and `addsTo` of a map, set, table or timers, and registers them for splits. */
export function declareOwnedKeys(
  owned: Omit<OwnedKeys, "name" | "partitionKeyType" | "hasIds">,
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
  return declare(registry.owned, { ...owned, name, partitionKeyType, hasIds }, `the collection ${name}`);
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
export const noOwner = (text: string) => new Refusal(Refusal.NO_OWNER, text);
