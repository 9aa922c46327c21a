// The place of a cluster in its service, and the partition of a key (docs/internals/module-abi.md, "Partitions").

import { Refusal } from "./errors.ts";
import { type Bytes, host } from "./runtime.ts";
import { valuesOf } from "./store/collection.ts";
import { put, remove } from "./store/store.ts";
import { storedType } from "./store/stored-type.ts";
import { BAD, reason } from "./types/mismatch.ts";
import { t } from "./types/t.ts";
import type { AnyType } from "./types/type.ts";

export const PARTITIONS_MAX = 64;
const PLACE_KEY = "quorate.place\0";
/** Exists from the installation until the data depends on the number of partitions. */
const UNUSED_KEY = "quorate.unused\0";

/** Says which partition of which service a cluster is. Partitions count from 1. */
export interface Place {
  service: string;
  partition: number;
  count: number;
}

export const placeType = t.object({ service: t.string(), partition: t.u32(), count: t.u32() });
const places = valuesOf<Place>("quorate", placeType);

/** `isUsed` is true if the module has a key, a message or an outbox. */
export const partitioning = { isUsed: false };

/** The key of a function or message. */
export interface KeyField {
  readonly path: string[];
  /** Returns the key in valid arguments, as its JSON has it. */
  readonly of: (args: unknown) => string;
}

/** `field` has the names that lead to the key, with dots between them. */
export function keyField(type: AnyType, field: string | undefined): KeyField | undefined {
  if (field === undefined) return undefined;
  const path = field === "" ? [] : field.split(".");
  const leaf = path.reduce<AnyType | undefined>((it, name) => it?.fields?.get(name), type);
  const stored = leaf?.key && storedType(leaf);
  // A timestamp has another number in JSON than in the module, so `cx.owns` could not find its partition.
  const unfit = /^(bool|null|timestamp)$/;
  if (!leaf || !stored || (typeof stored === "string" ? unfit.test(stored) : "tuple" in stored)) {
    throw new TypeError(`the key "${field}" must name a string or an integer that is always there`);
  }
  const step = (value: unknown, name: string) => (value as Record<string, unknown> | undefined)?.[name];
  const of = (args: unknown) => {
    const json = leaf.write(path.reduce(step, args));
    if (json === BAD) throw new TypeError(`the key "${field}" is invalid: ${reason()}`);
    return `${json}`;
  };
  return { path, of };
}

/** FNV-1a with `A` to `Z` in lower case, and then the finalizer of MurmurHash3. This never changes. */
export function hashOf(key: Bytes): number {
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

export const isName = (name: string) => /^[a-z0-9_-]{1,64}$/.test(name);
export const placeText = ({ service, partition, count }: Place) => `${service} ${partition} of ${count}`;

export function storedPlace(): Place | undefined {
  return places.load(PLACE_KEY);
}

/** Returns the place, for writes that may depend on it. A cluster without one can then no longer become a partition. */
export function relyOnPlace(): Place | undefined {
  const place = storedPlace();
  if (place === undefined && host.has(UNUSED_KEY)) remove(UNUSED_KEY);
  return place;
}

/** Stores the place with which the argument of an installation may begin. Returns the rest, which is for `init`. */
export function installPlace(argument: string): string {
  if (!partitioning.isUsed) return argument;
  if (!argument.startsWith(PLACE_KEY)) {
    put(UNUSED_KEY, "true");
    return argument;
  }
  const [, json = "", ...rest] = argument.split("\0");
  setPlace(places.decode(host.toUtf8(json)));
  return rest.join("\0");
}

/** Returns the argument of an installation that stores the place before `init` gets `argument`. */
export const placedArgument = (place: Place, argument = "") =>
  `${PLACE_KEY}${JSON.stringify(place)}\0${argument}`;

export function isLibraryKey(key: Bytes): boolean {
  const names = ["place", "unused", "pairs", "queue", "inbox"];
  return partitioning.isUsed && names.some((name) => key.startsWith(`quorate.${name}\0`));
}

export function owns(place: Place | undefined, key: string): boolean {
  return place === undefined || partitionOf(key, place.count) === place.partition;
}

export function checkOwned(place: Place | undefined, key: string): void {
  if (place === undefined || owns(place, key)) return;
  const right = `partition ${partitionOf(key, place.count)} of ${place.count}`;
  throw new Refusal(Refusal.WRONG_PARTITION, `the key belongs to ${right}, and this is ${placeText(place)}`);
}

/** Throws unless a cluster that has stored this place, or none, can act as `wanted`. */
export function checkPlace(wanted: Place, stored: Place | undefined): void {
  const text = placeText(wanted);
  if (stored !== undefined && placeText(stored) !== text) {
    throw wrongPlace(`the cluster is ${placeText(stored)}, not ${text}`);
  }
  if (stored === undefined && wanted.count > 1) {
    throw wrongPlace(`the cluster has no place yet, so it is not ${text}: deploy to the whole service`);
  }
}

/** Runs the command `quorate.place`. */
export function setPlace(place: Place): void {
  const { service, partition, count } = place;
  if (!isName(service) || partition < 1 || partition > count || count > PARTITIONS_MAX) {
    throw wrongPlace(
      `a place needs a name of a-z, 0-9, - and _, and one of at most ${PARTITIONS_MAX} partitions`,
    );
  }
  const stored = storedPlace();
  if (stored !== undefined) {
    checkPlace(place, stored);
    return;
  }
  if (count > 1 && !host.has(UNUSED_KEY) && host.scan("", "", 2, 1).length > 0) {
    throw wrongPlace(
      `the cluster cannot become ${placeText(place)}: it has data that may belong to other partitions`,
    );
  }
  remove(UNUSED_KEY);
  put(PLACE_KEY, places.encode(place));
}

const wrongPlace = (text: string) => new Refusal(Refusal.WRONG_PLACE, text);
