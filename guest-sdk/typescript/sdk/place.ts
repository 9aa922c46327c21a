// Stores which partition this cluster is, and checks which partition keys it owns (as guest-sdk/src/place.rs does).
//
// For example, the service `bank` runs on four clusters, its partitions. The second one has the *place* `bank 2 of 4`,
// and owns the keys for which `hash % 4 + 1` is 2. It stores this place when its module is *installed*, which is the
// deployment that runs `init`, or later through the command `quorate.place`.
//
// A cluster without a place owns all keys. Once it has stored data on that basis, it must not become `bank 2 of 4`,
// because most of this data would belong to the other partitions. So an installation without a place marks the cluster
// as *unused*, and the first write that may depend on the place removes the mark.

import { Refusal } from "./errors.ts";
import { type Bytes, host } from "./runtime.ts";
import { valuesOf } from "./store/collection.ts";
import { KEYS_ONLY } from "./store/cursor.ts";
import { storedType } from "./store/migration/stored-type.ts";
import { put, remove } from "./store/store.ts";
import { BAD, reason } from "./types/mismatch.ts";
import { Kind } from "./types/shape.ts";
import { t } from "./types/t.ts";
import type { AnyType } from "./types/type.ts";

export const PARTITIONS_MAX = 64;
const PLACE_KEY = "quorate.place\0";
/** Exists while the cluster is unused. */
const UNUSED_KEY = "quorate.unused\0";
/** Exists if this partition comes from a split. The host stores it. */
const HALVED_KEY = "quorate.halved\0";
/** The bit in the flags of a call that the host sets near the end of a split (see `isFrozen`). */
const FLAG_FROZEN = 1;

/** Says which partition of which service a cluster is. Partitions count from 1. */
export interface Place {
  service: string;
  partition: number;
  count: number;
}

export const placeType = t.object({ service: t.string(), partition: t.u32(), count: t.u32() });
const places = valuesOf<Place>("quorate", placeType);

/** Facts about the module, which the library sets when the module starts. */
export const partitioning = {
  /** True if the module has a partition key, a message or an outbox. */
  isUsed: false,
  /**
   * True if the module uses partitioning, and its package.json sets `strictKeys`. That setting prepares a module for
   * splits: a generated id stays in the partition of the key whose call has generated it (ids.ts).
   */
  hasStrictKeys: false,
  /**
   * Some parts of a module change their meaning on several partitions. A unique index, for example, is then unique only
   * within each partition. The author *confirms* such a part by listing it in the option `perPartition`. This field has
   * the parts that are not listed. With `strictKeys`, the module can run on several partitions only if there are none.
   */
  unconfirmed: [] as string[],
  /** The option `perPartition`. */
  confirmed: [] as readonly string[],
  /** True if the running command has seen that the cluster is the only partition. Its writes then need no check. */
  isAlone: false,
};

/** The field of a function's arguments, or of a message, that selects the partition. */
export interface KeyField {
  readonly path: string[];
  /** Returns the value of the field, spelt as in JSON. The arguments must be valid. */
  readonly of: (args: unknown) => string;
}

/** Resolves the option `key`, a field path such as `"order.id"`, in the type of the arguments. */
export function keyField(type: AnyType, field: string | undefined): KeyField | undefined {
  if (field === undefined) return undefined;
  const path = field === "" ? [] : field.split(".");
  let found: AnyType | undefined = type;
  const jsonPath: string[] = [];
  for (const name of path) {
    found = found?.fields?.get(name);
    jsonPath.push(found?.storedName ?? name);
  }
  const leaf = found;
  if (!leaf || !canSelectPartition(leaf)) {
    throw new TypeError(`the key "${field}" must name a string or an integer that is always there`);
  }
  type Fields = Record<string, unknown> | undefined;
  const fieldOf = (value: unknown, name: string) => (value as Fields)?.[name];
  // Each call needs its key, so the usual one takes no further function: a string that is an argument itself.
  const onlyName = path.length === 1 ? path[0] : undefined;
  const isText = leaf.shape[0] === Kind.string;
  const of = (args: unknown) => {
    const value = onlyName === undefined ? path.reduce(fieldOf, args) : (args as Fields)?.[onlyName];
    if (isText && typeof value === "string") return value;
    const json = leaf.write(value);
    if (json === BAD) throw new TypeError(`the key "${field}" is invalid: ${reason()}`);
    return `${json}`;
  };
  return { path: jsonPath, of };
}

/** Returns true for the types of strings and integers. */
function canSelectPartition(type: AnyType): boolean {
  // `type.key` is set if the type can be the key of a collection.
  if (!type.key) return false;
  const stored = storedType(type);
  // `storedType` gives a name for a scalar, and an object for an enum or a tuple. An enum is a string, so it passes.
  if (typeof stored !== "string") return !("tuple" in stored);
  // A timestamp is a different number in JSON and in the module, so the two would hash to different partitions.
  return !["bool", "null", "timestamp"].includes(stored);
}

/**
 * Hashes a partition key: FNV-1a, and then the finalizer of MurmurHash3. The letters `A` to `Z` (65 to 90) count as
 * lower case. The result decides where data is stored, so it must never change.
 */
export const hashOf: (key: Bytes) => number = host.hashKey ?? hashWithoutRuntime;

/** Computes `hashOf` for tests in Node.js, which lack the runtime's much faster function. */
function hashWithoutRuntime(key: Bytes): number {
  let hash = 0x811c9dc5;
  for (let at = 0; at < key.length; at++) {
    const byte = key.charCodeAt(at);
    hash = Math.imul(hash ^ (byte >= 65 && byte <= 90 ? byte + 32 : byte), 0x01000193);
  }
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}

const partitionOf = (key: string, count: number) => (hashOf(host.toUtf8(key)) % count) + 1;

/** Returns true for a valid name of a service or message. */
export const isName = (name: string) => /^[a-z0-9_-]{1,64}$/.test(name);
export const placeText = ({ service, partition, count }: Place) => `${service} ${partition} of ${count}`;

export function storedPlace(): Place | undefined {
  return places.load(PLACE_KEY);
}

/** Returns true if this partition comes from a split. */
export const isHalved = () => host.has(HALVED_KEY);
/** Returns true near the end of a split, while ordinary commands and timers wait. */
export const isFrozen = () => (host.flags() & FLAG_FROZEN) !== 0;

/**
 * Returns the place, for a write that may depend on it. Without a place, the write assumes that this cluster owns all
 * keys. So the cluster then stops being unused.
 */
export function relyOnPlace(): Place | undefined {
  const place = places.load(PLACE_KEY);
  if (place === undefined && host.has(UNUSED_KEY)) remove(UNUSED_KEY);
  return place;
}

/**
 * Runs at an installation, and returns the argument for the author's `init`. If `argument` begins with a place
 * (see `placedArgument`), this stores the place and strips it off. Otherwise it marks the cluster as unused.
 */
export function installPlace(argument: string): string {
  if (!partitioning.isUsed) return argument;
  if (!argument.startsWith(PLACE_KEY)) {
    put(UNUSED_KEY, "true");
    return argument;
  }
  const [_placeKey, json = "", ...rest] = argument.split("\0");
  setPlace(places.decode(host.toUtf8(json)));
  return rest.join("\0");
}

/** Puts a place in front of the argument of an installation. `installPlace` takes the two apart again. */
export const placedArgument = (place: Place, argument = "") =>
  `${PLACE_KEY}${JSON.stringify(place)}\0${argument}`;

/** Returns true for the stored keys of the place, of messages and of splits, which belong to no collection. */
export function isLibraryKey(key: Bytes): boolean {
  const names = ["place", "unused", "pairs", "queue", "inbox", "halved", "moved"];
  return partitioning.isUsed && names.some((name) => key.startsWith(`quorate.${name}\0`));
}

export function owns(place: Place | undefined, key: string): boolean {
  return place === undefined || partitionOf(key, place.count) === place.partition;
}

/** As `owns`, for the key with this hash. */
export function ownsHash(place: Place | undefined, hash: number): boolean {
  return place === undefined || (hash % place.count) + 1 === place.partition;
}

/** Throws `Refusal.WRONG_PARTITION` unless the partition at `place` owns the key. */
export function checkOwned(place: Place | undefined, key: string): void {
  if (place !== undefined) checkHash(place, hashOf(host.toUtf8(key)));
}

/** As `checkOwned`, for the key with this hash. */
export function checkHash(place: Place | undefined, hash: number): void {
  if (place === undefined || ownsHash(place, hash)) return;
  const owner = `partition ${(hash % place.count) + 1} of ${place.count}`;
  throw new Refusal(Refusal.WRONG_PARTITION, `the key belongs to ${owner}, and this is ${placeText(place)}`);
}

/** Throws unless the cluster can act as `wanted`. Without a stored place, it can act only as partition 1 of 1. */
export function checkPlace(wanted: Place, stored: Place | undefined): void {
  const text = placeText(wanted);
  if (stored !== undefined && placeText(stored) !== text) {
    throw wrongPlace(`the cluster is ${placeText(stored)}, not ${text}`);
  }
  if (stored === undefined && wanted.count > 1) {
    throw wrongPlace(`the cluster has no place yet, so it is not ${text}: deploy to the whole service`);
  }
}

/** Runs the command `quorate.place`, which stores the place. Repeating it is harmless, but a different place fails. */
export function setPlace(place: Place): void {
  const { service, partition, count } = place;
  if (!isName(service) || partition < 1 || partition > count || count > PARTITIONS_MAX) {
    throw wrongPlace(
      `a place needs a service name of a-z, 0-9, - and _, and a valid partition number out of at most ${PARTITIONS_MAX} partitions`,
    );
  }
  const stored = storedPlace();
  if (stored !== undefined) {
    checkPlace(place, stored);
    return;
  }
  if (count > 1) {
    checkConfirmed();
    checkUnusedOrEmpty(place);
  }
  remove(UNUSED_KEY);
  put(PLACE_KEY, places.encode(place));
}

/** Throws if the cluster may have data of other partitions than `place`. */
function checkUnusedOrEmpty(place: Place): void {
  if (host.has(UNUSED_KEY) || !hasData()) return;
  throw wrongPlace(
    `the cluster cannot become ${placeText(place)}: it has data that may belong to other partitions`,
  );
}

/** Throws if `strictKeys` is set, and `perPartition` lacks a part that changes its meaning on several partitions. */
export function checkConfirmed(unconfirmed = partitioning.unconfirmed): void {
  if (!partitioning.hasStrictKeys || unconfirmed.length === 0) return;
  const parts = unconfirmed.join(", ");
  throw wrongPlace(
    `these parts change their meaning on partitions, and \`perPartition\` lacks them: ${parts}`,
  );
}

// Two empty bounds scan the whole store.
const hasData = () => host.scan("", "", KEYS_ONLY, 1).length > 0;
const wrongPlace = (text: string) => new Refusal(Refusal.WRONG_PLACE, text);
