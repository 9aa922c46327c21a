// Answers the questions with which the host checks that a deployment loses no data
// (specified in host/upgrade/src/description.rs).
//
// The host asks both modules for their collections and types (`describeTypes`). It lets them decode and encode stored
// values, and compares the results (`rewriteValues`). To name a row in a message, it asks for its key (`showKey`).
// The admin API also uses the first answer, to show the collections to operators.
//
// `Bytes` is a string with one character for each byte.

import { percentEncoded } from "../../bytes.ts";
import { FunctionFailed, Refusal, refusalOf } from "../../errors.ts";
import { inspect } from "../../inspect.ts";
import { phase, registry } from "../../registry.ts";
import { type Bytes, host } from "../../runtime.ts";
import { calledById } from "../../split/forwards.ts";
import type { StateVersions } from "../../state-versions.ts";
import type { AnyType, KeyType } from "../../types/type.ts";
import { type Keys, keysOf, valuesOf } from "../collection.ts";
import { allowsEdits, findEditable } from "../editable.ts";
import type { RowVersions } from "../table/row-versions.ts";
import { fingerprintAt, outlineOf } from "./stored-fingerprints.ts";
import { keyFields, storedType, storedValue } from "./stored-type.ts";

/** The types of a collection, an index, or a kind of timers. */
export interface Stored {
  name: string;
  kind: "map" | "set" | "item" | "sequence" | "jobs" | "outbox" | "index" | "timers";
  /**
   * A stored key consists of the collection's name, a zero byte, these bytes, and the key of the row. They tell the
   * rows from other entries, in a collection that has both, such as jobs.
   */
  rows?: number[];
  /** The type of the keys. For an index, this is the type of the indexed value. */
  key: KeyType<unknown>;
  /** Only an index has this. A *staged* index is still filled in the background, and cannot be read. */
  index?: { table: string; unique: boolean; staged: boolean };
  /** The functions and options that decide the entries of an index, for its fingerprint. */
  entryRules?: unknown[];
  value?: AnyType;
  /** The type of the results that typed jobs store. */
  result?: AnyType | undefined;
  /** Only for a table whose rows have a later version than 1. */
  versions?: RowVersions<unknown>;
}

/** In the response of `rewriteValues`, this length marks a value that the module cannot read. */
const UNREADABLE = "\xff\xff\xff\xff";

/** Lists a collection for `describeTypes`. Ignores one that a migration declares, which belongs to another version. */
export function declareStored(stored: Stored): void {
  if (phase.current === "loading") registry.stored.push(stored);
}

/** Notes that a table's rows have versions. A table is listed with the kind "map". */
export function declareVersions(table: string, versions: RowVersions<unknown>): void {
  const stored = registry.stored.findLast(({ name, kind }) => name === table && kind === "map");
  if (stored && phase.current === "loading") stored.versions = versions;
}

/**
 * Returns the JSON that describes all collections.
 *
 * `dropped` names the collections, timers and fields whose data the author agrees to lose.
 */
export function describeTypes(stateVersions: StateVersions, dropped: readonly string[] = []): Bytes {
  const collections = registry.stored.map(({ name, kind, rows = [], key, index, value, versions }, at) => ({
    name,
    kind,
    rows,
    key: keyFields(key),
    index,
    // Timers can have the name of a collection.
    edits: kind !== "timers" && allowsEdits(name),
    retries: kind === "jobs" ? findEditable(name)?.jobs?.allowsRetry : undefined,
    codec: value ? "json" : "raw",
    ...(value ? storedValue(value) : { value: "bytes", formats: {} }),
    version: versions?.newest,
    upgrades: versions?.upgrades.map(({ version, oldType, forward }) => ({
      version,
      old: storedType(oldType),
      fingerprint: outlineOf(forward),
    })),
    fingerprint: fingerprintAt(at),
  }));
  const description = {
    language: "typescript",
    collections,
    dropped,
    "called-by-id": [...calledById].map(({ name }) => name),
    // Tells the host that `collections` includes all kinds of timers that the module handles.
    "lists-timers": true,
    // Tells the host that the module itself refuses to jump over a state version that has a migration of its own, such
    // as from 1 to 3 without the migration to 2. The host then need not warn of such a jump.
    "refuses-jumps": true,
    // Tells the host that it can ask for the index entries of rows (check.ts).
    "lists-entries": true,
    // The oldest state version whose data this module reads without a migration.
    "upgrades-from": stateVersions.upgradesFrom[0] ?? stateVersions.current,
    migrations: stateVersions.migrations.map(({ from, to, migrate }) => ({
      from,
      to,
      fingerprint: outlineOf(migrate),
    })),
    repeatable: stateVersions.ofMigrations,
  };
  return host.toUtf8(JSON.stringify(description));
}

/**
 * Decodes each value, and encodes it again. An old row of a table comes back in the newest version.
 *
 * `position` is that of the collection in `describeTypes`. In the input and in the response, each value follows its
 * length in four bytes.
 */
export function rewriteValues(position: number, input: Bytes): Bytes {
  const { name, value: type, versions } = registry.stored[position] as Stored;
  const values = versions ?? (type && valuesOf(name, type));
  const rewrite = (value: Bytes): Bytes => {
    // An upgrade encodes its result itself.
    if (versions && !value.startsWith(versions.mark)) return versions.mark + versions.upgraded(value);
    // Sets and indexes have no values.
    return values ? values.encode(values.decode(value)) : "";
  };
  const response = [];
  let at = 0;
  while (at < input.length) {
    const length = Number(host.fromLittleEndian(input, at, 4));
    const value = input.slice(at + 4, at + 4 + length);
    at += 4 + length;
    try {
      const bytes = rewrite(value);
      response.push(host.toLittleEndian(bytes.length, 4), bytes);
    } catch {
      response.push(UNREADABLE);
    }
  }
  return response.join("");
}

/**
 * Describes a key for an error message of the host: its types, such as `(string, u32)`, a zero byte, and its value as
 * text. Returns no bytes if the key cannot be decoded.
 */
export function showKey(position: number, key: Bytes): Bytes {
  const { name, key: type } = registry.stored[position] as Stored;
  const keys = keysOf(name, type);
  if (refusalOf(() => keys.decode(keys.prefix + key))) return "";
  const fields = keyFields(type);
  const types = fields.length > 1 ? `(${fields.join(", ")})` : fields.join("");
  return host.toUtf8(`${types}\0${keyText(keys, keys.prefix + key)}`);
}

/** Shows a stored key in a message: decoded if possible, and without the name of its collection. */
export function keyText(keys: Keys<unknown>, stored: Bytes): string {
  const encoded = stored.slice(keys.prefix.length);
  if (encoded === "" || refusalOf(() => keys.decode(stored))) return percentEncoded(encoded);
  const key = keys.decode(stored);
  // `inspect` shows three levels of nested tuples, but would add an `n` to a bigint.
  return typeof key === "bigint" ? `${key}` : inspect(key, 3);
}

/** Turns an exception from reading a stored key of the collection `name` into a refusal that names the row. */
export function atRow(name: string, stored: Bytes, error: unknown): Refusal {
  const row = rowText(name, stored);
  const where = row === "" ? "" : `, at the key ${row}`;
  if (error instanceof FunctionFailed) return new FunctionFailed(error.message + where);
  if (error instanceof Refusal) return new Refusal(error.code, error.message + where);
  return new Refusal(Refusal.MALFORMED_STATE, `reading ${name} fails with ${error}${where}`);
}

/** Like `keyText`, but finds the collection by its name. A key that is not that of a row is shown percent-encoded. */
export function rowText(name: string, stored: Bytes): string {
  const found = registry.stored.find(
    (other) => other.name === name && other.kind !== "timers" && other.kind !== "index",
  );
  const rowsPrefix = `${name}\0${String.fromCharCode(...(found?.rows ?? []))}`;
  if (!found || !stored.startsWith(rowsPrefix)) return percentEncoded(stored.slice(name.length + 1));
  const keys = keysOf(name, found.key);
  return keyText(keys, keys.prefix + stored.slice(rowsPrefix.length));
}
