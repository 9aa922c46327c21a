// Carries out an operator's *correction*: the change of one row, or another attempt at a failed job
// (specified in host/core/src/correction.rs).
//
// A correction calls the methods of the collection, as the module's own code would, so indexes stay up to date. It
// names the stored value that the operator has *seen*, and fails if the row has a different one.
//
// The operator writes a key as text, which does not show its type: `17` can be a string or an integer of any width.
// So the node sends the encoded key for each possible type. These are the *meanings* of the text, of which this file
// chooses one.
//
// `Stored` is the declaration of a collection, with the types of its keys and values. `Bytes` is a string with one
// character, 0 to 255, for each byte.

import type { Context } from "../context.ts";
import { malformedPayload, Refusal, refusalOf } from "../errors.ts";
import { partitioning } from "../place.ts";
import { registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import { checkChangedRow, checkNewRow } from "../split/placement.ts";
import { withVisibleFractions } from "../types/fractions.ts";
import { BAD, lastMismatch, reason } from "../types/mismatch.ts";
import { isObject } from "../types/object.ts";
import { nothing } from "../types/scalars.ts";
import { refusingUnknown } from "../types/unknown-fields.ts";
import { keysOf, valuesOf } from "./collection.ts";
import { keepSums } from "./corrected-sums.ts";
import { allowsEdits, type EditableRows, findEditable } from "./editable.ts";
import { rowText, type Stored } from "./migration/stored.ts";
import { keyFields } from "./migration/stored-type.ts";
import { KEY_BYTES_MAX, remove } from "./store.ts";
import { isClearing } from "./table/leftovers.ts";
import { versionOf, withoutVersion } from "./table/row-versions.ts";
import { FieldTaken } from "./table/table-index.ts";

/** The response to a correction. Older libraries ignore the call, and respond with nothing. */
const CONFIRMATION = "corrected";
/** The `types` of a meaning if the operator has given the key as raw bytes, which may have any type. */
const ANY_TYPES = "any";
/** The actions, by their number in the input. */
const ACTIONS = [undefined, "set", "patch", "delete", "retry"] as const;

/** Reads the fields of the input in order. */
interface Input {
  integer(width: number): number;
  bytes(): Bytes;
  rest(): Bytes;
}

interface Correction {
  action: "set" | "patch" | "delete" | "retry";
  collection: string;
  /** The key as the operator has written it, or the id of a job. */
  key: string;
  /** The JSON of the new row, or of the changed fields. */
  value: Bytes;
  /** `undefined` if the operator has seen no row. */
  seen: Bytes | undefined;
  /** The partition key of a new row. It counts only if the collection declares no owner. */
  partitionKey: string | undefined;
  /** The most likely one comes first. `types` are those of the key's fields, such as `string,u32`. */
  meanings: { types: string; bytes: Bytes }[];
  /** The index entries of the seen row, if the host has looked them up. Entries of other rows may be among them. */
  entries: Bytes[] | undefined;
}

interface StoredRow {
  key: Bytes;
  value: Bytes;
}

/** Passes the correction in the input to its collection, and returns the response. */
export function runCorrection(cx: Context, input: Input): Bytes {
  const correction = readCorrection(input);
  // Without the confirmation, the host knows that nothing was corrected.
  if (correction === undefined) return "";
  const name = correction.collection;
  const editable = findEditable(name);
  if (!editable) throw forbidden(`${name} is not a table, map, set, item or list of jobs of the module`);
  if (!allowsEdits(name)) throw forbidden(`the module forbids corrections of ${name}`);
  if (correction.action === "retry") {
    if (!editable.jobs) throw forbidden(`${name} has no jobs`);
    editable.jobs.retryFailed(cx, correction.key);
  } else if (correction.action === "delete" && editable.jobs) {
    editable.jobs.discardFailed(cx, correction.key);
  } else {
    if (!editable.rows) throw forbidden(`the jobs of ${name} can only be retried or discarded`);
    correctRow(cx, editable.rows, correction);
  }
  return CONFIRMATION;
}

/** Returns `undefined` for an action that only newer hosts have. */
function readCorrection(input: Input): Correction | undefined {
  const action = ACTIONS[input.integer(1)];
  if (action === undefined) return undefined;
  const text = () => host.fromUtf8(input.bytes());
  const isPresent = () => input.integer(1) === 1;
  return {
    action,
    collection: text(),
    key: text(),
    value: input.bytes(),
    seen: isPresent() ? input.bytes() : undefined,
    partitionKey: isPresent() ? text() : undefined,
    meanings: Array.from({ length: input.integer(4) }, () => ({ types: text(), bytes: input.bytes() })),
    entries: input.rest() === "" ? undefined : Array.from({ length: input.integer(4) }, () => input.bytes()),
  };
}

/** Sets, patches or deletes one row, if it still has the value that the operator has seen. */
function correctRow(cx: Context, rows: EditableRows, correction: Correction): void {
  const name = correction.collection;
  // Find the collection's declaration. Skip timers, because they may have the same name as a map.
  const stored = registry.stored.find((other) => other.name === name && other.kind !== "timers") as Stored;
  const row = findRow(correction);
  checkUnchanged(stored, row, correction.seen);
  if (row) correctExistingRow(cx, rows, stored, row, correction);
  else createRow(cx, rows, stored, correction);
  keepSums(name, ((row ?? findRow(correction)) as StoredRow).key, row?.value);
}

function correctExistingRow(
  cx: Context,
  rows: EditableRows,
  stored: Stored,
  row: StoredRow,
  correction: Correction,
): void {
  const { name } = stored;
  const key = () => keysOf(name, stored.key).decode(row.key);
  // If the new row is refused below, the host undoes this removal.
  const isRemoved = removeUnread(row.key, correction);
  if (correction.action === "delete") {
    if (!isRemoved) rows.delete(cx, key());
    return;
  }
  const rowToPatch = correction.action === "patch" ? row : undefined;
  setRow(cx, rows, name, key(), newValue(stored, rowToPatch, correction.value));
  if (partitioning.isUsed) checkChangedRow(name, row.key);
}

/** Removes a row and its index entries without decoding the row. Returns false if these entries are unknown. */
function removeUnread(rowKey: Bytes, { collection, entries }: Correction): boolean {
  for (const index of findEditable(collection)?.indexes ?? []) {
    if (!entries) return false;
    // Writes leave an index alone while its totals are being cleared.
    if (index.totals && isClearing(index.name)) continue;
    for (const entry of entries) {
      if (!entry.startsWith(index.prefix) || index.rowKeyOf(entry) !== rowKey) continue;
      index.deleteEntry(entry);
      index.updateNoteOf(entry, rowKey);
    }
  }
  remove(rowKey);
  return true;
}

function createRow(cx: Context, rows: EditableRows, stored: Stored, correction: Correction): void {
  const { name } = stored;
  if (correction.action !== "set") throw new Refusal(Refusal.NO_ROW, `${name} has no row with this key`);
  const storedKey = newKey(stored, correction);
  const key = keysOf(name, stored.key).decode(storedKey);
  setRow(cx, rows, name, key, newValue(stored, undefined, correction.value));
  // The host undoes the write if the row belongs to another partition. Each partition has its own value of an item.
  if (partitioning.isUsed && stored.kind !== "item") checkNewRow(name, storedKey, correction.partitionKey);
}

function setRow(cx: Context, rows: EditableRows, name: string, key: unknown, value: unknown): void {
  try {
    rows.set(cx, key, value);
  } catch (error) {
    // If a unique index refuses the row, an operator may learn which other row has the field. A client may not.
    throw error instanceof FieldTaken ? error.namingOtherRow((rowKey) => rowText(name, rowKey)) : error;
  }
}

/** Returns the value to store. `json` has the whole value, or the changed fields of `rowToPatch`. */
function newValue(stored: Stored, rowToPatch: StoredRow | undefined, json: Bytes): unknown {
  const read = (text: Bytes) => {
    const given = parseJson(text);
    // A set has no values, so the operator gives `null`.
    const type = stored.value ?? nothing;
    // Refuse fields that the type does not know, so that a misspelt name is not dropped silently.
    return refusingUnknown(type.read, rowToPatch ? patched(stored, rowToPatch, given) : given);
  };
  const value = read(json);
  if (value === BAD) throw malformedPayload("value", reason());
  // Parsing rounds 4500.0000000000001 to an integer, which an integer field would accept. To catch that, read the value
  // again with 0.5 in place of each such number.
  const withFractions = withVisibleFractions(json);
  if (withFractions !== json && read(withFractions) === BAD) {
    const { path } = lastMismatch();
    const place = path === "" ? "" : `, in the field \`${path}\``;
    throw malformedPayload("value", `expected an integer, but got a fraction${place}`);
  }
  return value;
}

/** Looks up the meanings of the key in order, as `quorate data get` does, and returns the first row that exists. */
function findRow({ collection, meanings }: Correction): StoredRow | undefined {
  for (const { bytes } of meanings) {
    const key = `${collection}\0${bytes}`;
    const value = key.length <= KEY_BYTES_MAX ? host.get(key) : undefined;
    if (value !== undefined) return { key, value };
  }
  return undefined;
}

/** Throws unless the row is as the operator has seen it, or was only upgraded to a newer version of its type since. */
function checkUnchanged(stored: Stored, row: StoredRow | undefined, seen: Bytes | undefined): void {
  const changed = (problem: string) => new Refusal(Refusal.VALUE_CHANGED, problem);
  if (row?.value === seen) return;
  if (row === undefined) throw changed("the row was deleted since it was read");
  if (seen === undefined) throw changed("a row with this key exists already");
  if (!isUpgradeOf(stored, row.value, seen)) throw changed("the row has changed since it was read");
}

/** Returns true if the table's upgrades turn the value `seen` into `current`. */
function isUpgradeOf({ versions }: Stored, current: Bytes, seen: Bytes): boolean {
  if (!versions || versionOf(seen) >= versionOf(current)) return false;
  try {
    return versions.upgraded(seen) === versions.upgraded(current);
  } catch (error) {
    if (error instanceof Refusal) return false;
    throw error;
  }
}

/** Returns the stored key for a new row: the first meaning that has the types of the collection's keys. */
function newKey({ name, key: keyType }: Stored, correction: Correction): Bytes {
  const keys = keysOf(name, keyType);
  // Operators write a timestamp as a u64.
  const ownTypes = keyFields(keyType).join(",").replaceAll("timestamp", "u64");
  for (const { types, bytes } of correction.meanings) {
    const hasOwnTypes = types === ownTypes || types === ANY_TYPES;
    if (hasOwnTypes && !refusalOf(() => keys.decode(keys.prefix + bytes))) return keys.prefix + bytes;
  }
  if (correction.key === "") throw malformedPayload("key", `a row of ${name} needs a key`);
  throw malformedPayload("key", `\`${correction.key}\` does not have the type of the keys of ${name}`);
}

/** Returns the parsed JSON of a row in which the fields of `patch` replace the old ones. */
function patched(stored: Stored, row: StoredRow, patch: unknown): unknown {
  const { name } = stored;
  const fields = currentJson(stored, row);
  if (!isObject(fields)) throw malformedPayload("patch", `this value of ${name} is not a JSON object`);
  if (!isObject(patch)) throw malformedPayload("patch", "expected a JSON object");
  return { ...fields, ...patch };
}

/** Returns the parsed JSON of a row as the module would store it now, or `undefined` for a set, which has no values. */
function currentJson({ name, value: type, versions }: Stored, row: StoredRow): unknown {
  const codec = versions ?? (type && valuesOf(name, type));
  if (!codec) return undefined;
  // An old row may have old field names. Decoding and encoding it gives the current ones.
  const current = codec.encode(codec.decode(row.value));
  // A stored row may begin with its version, as in `v2 {"room":7}`, which is not JSON.
  return host.fromJson(withoutVersion(current));
}

function parseJson(json: Bytes): unknown {
  try {
    return host.fromJson(json);
  } catch (error) {
    throw error instanceof SyntaxError ? malformedPayload("value", error.message) : error;
  }
}

function forbidden(message: string): Refusal {
  return new Refusal(Refusal.FORBIDDEN, message);
}
