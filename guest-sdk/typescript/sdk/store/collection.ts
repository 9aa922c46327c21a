// The parts that all collections share. A stored key is the name of its collection, a zero byte, and the
// encoded key. Values are JSON. The library for Rust stores the same bytes.
//
// This file also has the interface `Collection`, through which the library calls each collection at deployments, timers
// and sessions.

import type { Context } from "../context.ts";
import { malformedState, Refusal } from "../errors.ts";
import { declare, phase, registry } from "../registry.ts";
import { type Bytes, host, shortcut } from "../runtime.ts";
import { writeWhole } from "../types/containers.ts";
import { fit } from "../types/fit.ts";
import { BAD, type Bad, reason, wrongType } from "../types/mismatch.ts";
import { Kind, OTHER, type Shape } from "../types/shape.ts";
import type { AnyType, KeyCodec, KeyType } from "../types/type.ts";
import { refusingUnknown } from "../types/unknown-fields.ts";
import type { Span } from "./range.ts";
import type { CapabilityList } from "./session-hooks.ts";
import { checkKey, past, VALUE_BYTES_MAX, valueTooLarge } from "./store.ts";

const { fromKeyAs } = host;

/** The deepest nesting of a stored value. JSON allows 127 levels, and a result needs some to wrap the value. */
const LEVELS_MAX = 100;

export interface FiredTimer {
  /** The time for which the timer was set, in microseconds since 1970. */
  due: number;
  key: Bytes;
  payload: Bytes;
}

export interface IndexDescription {
  readonly name: string;
  readonly isUnique: boolean;
  /** The kind of its *totals*, the counts and sums that an index can store (totals.ts). */
  readonly totals?: { readonly label: string } | undefined;
}

/** Tells a new module which indexes the replaced module had, so that it knows which ones it must rebuild. */
export interface PreviousIndexes {
  /** The table is "" for an index that was still being filled. */
  readonly all: readonly { table: string; name: string }[];
  /** Returns true if the index is valid (activation.ts). */
  isValid(table: string, index: IndexDescription): boolean;
  /** Returns true if the replaced module was still filling this index in the background. */
  isFilling(index: IndexDescription): boolean;
  /** Returns true if it was filling the index with the same options, and the entries so far are valid. */
  isResumable(table: string, index: IndexDescription): boolean;
  /**
   * Returns true if the replaced module has an index with this name, and its library is too old to know totals. The
   * index must then not gain totals, because that module could not read its entries after a rollback.
   */
  preventsTotals(index: IndexDescription): boolean;
}

/** A collection as the library sees it, at deployments, timers and sessions. */
export interface Collection {
  readonly name: string;
  readonly indexes: readonly IndexDescription[];
  /** If the collection has entries for sessions: the part of their stored keys before the session's id. */
  readonly sessionsPrefix?: Bytes;
  /** Decodes a stored entry of the collection. */
  checkEntry(key: Bytes, value: Bytes): void;
  /** Only for a table: checks these rows, and returns their index entries (check.ts). */
  listEntries?(rows: Bytes): Bytes;
  /** Describes the indexes for the next version of the module. */
  describeIndexes?(): { kept: IndexDescription[]; filling: IndexDescription[] };
  /**
   * Fits the data to this module at a deployment, for example by filling a new index. Begins at the position `from`,
   * which is empty at first. Returns the position at which to continue if the step ends first.
   */
  prepare?(previous: PreviousIndexes, from: Bytes): Bytes | undefined;
  /** Runs when all collections are prepared. Unlike `prepare`, it may set timers. */
  activate?(previous: PreviousIndexes): void;
  /** Only for a table: its work between commands (table-background.ts). */
  readonly background?: { step(payload: Bytes): boolean; describe(): object | undefined };
  /** In a migration: converts the rows back to the state version `target`, if the upgrades can. */
  undoUpgrades?(target: number): void;
  /** Adds a session. Returns false if the collection has it already, or does not need it. */
  begin?(cx: Context, session: Bytes, capabilities: CapabilityList): boolean;
  /** Removes the entries of an ended session. Returns false if it has more. */
  end?(cx: Context, session: Bytes, isClosedByClient: boolean): boolean;
  /** Returns false if the timer does not belong to the collection. */
  timer?(cx: Context, timer: FiredTimer): boolean;
}

export function declareCollection(collection: Collection): void {
  declare(registry.collections, collection, `the collection ${collection.name}`);
}

/**
 * The collections and indexes that this step of a migration has declared, renamed or deleted by their names. It can
 * change their keys without the module's own table, and so without updating the indexes.
 */
export const namedInMigration = new Set<string>();

/** Returns the prefix of all stored keys of a collection. */
export function prefixOf(name: string): Bytes {
  if (typeof name !== "string" || !/^[ -~]{1,64}$/.test(name)) {
    throw new TypeError(`the name of a collection has 1 to 64 printable ASCII characters, unlike "${name}"`);
  }
  if (phase.current === "migrating") namedInMigration.add(name);
  return `${name}\0`;
}

/** The stored keys of a collection. */
export interface Keys<K> {
  readonly name: string;
  readonly prefix: Bytes;
  /** The first key after the collection. */
  readonly end: Bytes;
  /** The span of all keys. */
  readonly whole: Span;
  readonly shape: Shape;
  readonly codec: KeyCodec<K>;
  /** Encodes the start of a string, or the first items of a tuple. */
  readonly encodePrefix: (start: unknown) => Bytes;
  readonly encode: (key: unknown) => Bytes;
  readonly decode: (stored: Bytes) => K;
}

/**
 * Returns the conversions for the keys of a collection. Each first tries the runtime's C code, which is fast, but
 * handles only the usual keys. The `shape` of a type describes it to that code (types/shape.ts).
 */
export function keysOf<K>(name: string, type: KeyType<K>): Keys<K> {
  const prefix = prefixOf(name);
  const codec = type?.key;
  if (codec === undefined) throw new TypeError(`the key of ${name} has a type that cannot be a key`);
  const shape = type.shape;
  const decodeSlowly = (stored: Bytes) => {
    const reader = { bytes: stored, at: prefix.length };
    const key = codec.decode(reader);
    if (key === BAD || reader.at !== stored.length) throw malformedState(name, "a key of another type");
    return key;
  };
  const end = past(prefix);
  return {
    name,
    prefix,
    end,
    whole: { prefix, start: prefix, end, keyEnd: undefined },
    shape,
    codec,
    encodePrefix(start) {
      if (!codec.encodePrefix) throw new TypeError("only tuples, strings and bytes have a prefix");
      return checkKey(prefix + codec.encodePrefix(start));
    },
    // `shortcut(operation, prefix, keyShape, valueShape, fallback)` returns a function that tries the C code, and then
    // `fallback`. No value is converted here, so its shape is the placeholder `OTHER`.
    encode: shortcut("encodeKey", prefix, shape, OTHER, (key: unknown) =>
      checkKey(prefix + codec.encode(key)),
    ),
    decode: (stored) => (fromKeyAs(shape, stored, prefix.length) as K | undefined) ?? decodeSlowly(stored),
  };
}

/** The stored values of a collection. */
export interface Values<V> {
  /** Reads the value of a stored key. */
  readonly load: (stored: Bytes) => V | undefined;
  readonly encode: (value: unknown) => Bytes;
  readonly decode: (bytes: Bytes) => V;
}

/** Converts a stored value's parsed JSON. Types have stricter rules here than for payloads (types/fit.ts). */
function readStored<V>(read: (json: unknown) => V | Bad, json: unknown): V | Bad {
  fit.isLoading = true;
  try {
    return read(json);
  } finally {
    fit.isLoading = false;
  }
}

/**
 * Returns the functions that convert a single field of a row, if the runtime gives up on it. So an unusual field slows
 * only itself. They explain no mistake: the runtime then leaves the whole row to the library.
 */
export function fieldRulesOf({ shape, fields, fieldPositions }: AnyType): QuorateFieldRules | undefined {
  if (!fields || !fieldPositions || shape[0] !== Kind.object) return undefined;
  const reads = [...fields.values()].map(({ read }) => read);
  const writes = [...fields.values()].map(({ write }) => write);
  const read = (at: number, json: unknown) => readStored(reads[at] as AnyType["read"], json);
  const encode = (at: number, value: unknown) => {
    fit.isStoring = true;
    try {
      const json = refusingUnknown(writes[at] as AnyType["write"], value);
      // The row itself takes one level.
      return json === BAD || json === undefined ? undefined : host.toJsonWithin(json, LEVELS_MAX - 1);
    } finally {
      fit.isStoring = false;
    }
  };
  return [fieldPositions, read, encode];
}

/**
 * Returns the conversions for the values of a collection. Each first tries the runtime. If that gives up, the slow
 * functions handle the unusual values, and explain mistakes.
 */
export function valuesOf<V>(name: string, type: AnyType<V>): Values<V> {
  const { read, shape } = type;
  const write = writeWhole(type);
  const decodeSlowly = (bytes: Bytes) => {
    let json: unknown;
    try {
      json = host.fromJson(bytes);
    } catch (error) {
      throw error instanceof SyntaxError ? malformedState(name, error.message) : error;
    }
    const value = readStored(read, json);
    if (value === BAD) throw malformedState(name, reason());
    return value;
  };
  const encodeSlowly = (value: unknown) => {
    let json: unknown;
    fit.isStoring = true;
    try {
      json = refusingUnknown(write, value);
    } finally {
      fit.isStoring = false;
    }
    if (json === BAD) throw wrongType(`the value for ${name}`);
    const bytes = host.toJsonWithin(json, LEVELS_MAX);
    if (bytes === undefined) {
      throw new Refusal(Refusal.VALUE_TOO_LARGE, `a value for ${name} has more than ${LEVELS_MAX} levels`);
    }
    if (bytes.length > VALUE_BYTES_MAX) throw valueTooLarge("a value", bytes, VALUE_BYTES_MAX);
    return bytes;
  };
  const loadSlowly = (stored: Bytes) => {
    const bytes = host.get(stored);
    return bytes === undefined ? undefined : decodeSlowly(bytes);
  };
  const rules = fieldRulesOf(type);
  // These operations encode no key, so the prefix is empty, and the key's shape is the placeholder `OTHER`.
  return {
    load: shortcut("load", "", OTHER, shape, loadSlowly, rules),
    decode: shortcut("decode", "", OTHER, shape, decodeSlowly, rules),
    encode: shortcut("encode", "", OTHER, shape, encodeSlowly, rules),
  };
}

/** Checks an entry that must have no value, such as that of a set or an index. */
export function checkEmpty(name: string, value: Bytes): void {
  if (value !== "") throw malformedState(name, "expected no bytes");
}
