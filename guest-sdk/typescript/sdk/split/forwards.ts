// Keeps old ids working after a split (specified in guest-sdk/src/split/forwards.rs).
//
// For example, an order is stored in the partition of its customer, its *owner*. But a call may know only the order's
// id, and use that as its partition key. After a split, the id may hash to one half, while the order has gone with its
// customer to the other. Both halves then store a *forward*, which maps the id to the hash of the customer. An id that
// was generated with the setting `strictKeys` needs none, because it hashes to its owner's partition (../ids.ts).
//
// A command or query says with an option such as `idOf: orders` that its partition key is the id of an order. If this
// id has a forward, the customer's hash selects the partition, instead of the hash of the id.

import { NamedRefusal, Refusal } from "../errors.ts";
import { checkOwned, hashOf, ownsHash, type Place } from "../place.ts";
import { registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import { checkKey, KEY_BYTES_MAX, put } from "../store/store.ts";
import type { OwnedKeys } from "./declarations.ts";

/** A forward's key is this prefix, the collection's name, a zero byte and the id. Its value is the hash, in decimal. */
const FORWARDS = "quorate.moved\0";

/** The maps and tables whose keys are ids, and which a function names with `idOf`. `guardRows` adds them. */
export const calledById = new Set<OwnedKeys>();

/** Returns the prefix of the keys of a collection's forwards. */
export const forwardsOf = (collection: string): Bytes => `${FORWARDS}${collection}\0`;

/** Returns true if a split has separated this id from a row of any collection. */
export function hasForward(id: number | bigint): boolean {
  for (const owned of registry.owned) {
    if (owned.kind !== "rows" || owned.partitionKeyType !== "integer") continue;
    const mayHaveForwards = owned.rule === "stays" ? owned.hasNumberedRows : owned.hasIds;
    if (mayHaveForwards && host.has(forwardsOf(owned.name) + id)) return true;
  }
  return false;
}

/** The option `idOf`: a map or table, or `null`. */
export type IdOfOption = { readonly name: string } | null;
/** The collection's name. `null` declares that the partition key is not an id. Undefined if the option is missing. */
export type IdOf = string | null | undefined;

/** The key of a row that may need a forward, because the row has a different owner: an order's id, for example. */
export interface Id {
  /** The hash of the id itself. */
  readonly hash: number;
  /** The stored key of its forward. */
  readonly forwardKey: Bytes;
}

export function readIdOf(option: IdOfOption | undefined, hasKey: boolean): IdOf {
  if (option === undefined) return undefined;
  if (!hasKey) throw new TypeError("`idOf` needs a `key` that names an argument");
  if (option === null) return null;
  const isMap = registry.stored.some(({ name, kind }) => name === option.name && kind === "map");
  if (!isMap) throw new TypeError("`idOf` is a map or table, or null");
  return option.name;
}

export function idIn(collection: string, text: string): Id {
  const bytes = host.toUtf8(text);
  return { hash: hashOf(bytes), forwardKey: forwardsOf(collection) + bytes };
}

/** Returns the hash in the forward of an id, if it has one. */
export function forwardOf({ forwardKey }: Id): number | undefined {
  // A key that is too long cannot have been stored, and reading it would throw.
  const digits = forwardKey.length <= KEY_BYTES_MAX ? host.get(forwardKey) : undefined;
  return digits === undefined ? undefined : Number(digits);
}

export function setForward({ forwardKey }: Id, hash: number): void {
  put(checkKey(forwardKey), `${hash}`);
}

/** Returns the hash that selects the partition for the key of a call or message. */
export function hashOfKey(key: string, idOf: IdOf): number {
  if (!idOf) return hashOf(host.toUtf8(key));
  const id = idIn(idOf, key);
  return forwardOf(id) ?? id.hash;
}

/**
 * As `hashOfKey`, for the id of a row in `collection`, but refuses a call that belongs to another partition. If a
 * forward leads there, the refusal has its hash, so that the client can try that partition.
 */
export function ownHashOfId(place: Place | undefined, collection: string, key: string): number {
  const id = idIn(collection, key);
  const hash = forwardOf(id);
  if (hash === undefined) {
    checkOwned(place, key);
    return id.hash;
  }
  if (ownsHash(place, hash)) return hash;
  const fields = { hash };
  const message = "a split has moved this row to another partition";
  // The last argument is the JSON form of the fields, which is the same here.
  throw new NamedRefusal("moved", Refusal.MOVED, message, fields, fields);
}

/**
 * Returns the parts of the module's schema that list the types of keys: of the collections whose keys are ids, and of the
 * collections and timers with `owner: "key"`, which may have such ids as their keys. Returns nothing without ids.
 */
export function idsSchema(): object {
  const typesWhere = (isListed: (owned: OwnedKeys) => boolean) => {
    const listed = registry.owned.filter((owned) => "keys" in owned).filter(isListed);
    return Object.fromEntries(listed.map(({ name, partitionKeyType }) => [name, partitionKeyType]));
  };
  const ids = typesWhere(({ hasIds }) => hasIds);
  if (Object.keys(ids).length === 0) return {};
  const collections = typesWhere(({ kind, rule }) => kind === "rows" && rule === "key");
  const timers = typesWhere(({ kind, rule }) => kind === "timers" && rule === "key");
  return { "id-collections": ids, "owned-by-key": { collections, timers } };
}
