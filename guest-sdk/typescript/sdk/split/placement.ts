// Keeps rows and timers where calls find them, once a service has several partitions
// (specified in guest-sdk/src/split/placement.rs).

import type { Context } from "../context.ts";
import { Refusal } from "../errors.ts";
import {
  checkOwned,
  hashOf,
  ownsHash,
  type Place,
  partitioning,
  relyOnPlace,
  storedPlace,
} from "../place.ts";
import { phase, registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import { type EditableRows, findEditable } from "../store/editable.ts";
import { isBorrowed, mayChooseNumbers, numbersPart } from "./chosen-numbers.ts";
import type { OwnedKeys } from "./declarations.ts";
import { calledById, forwardOf, hasForward, hashOfKey, type IdOf } from "./forwards.ts";
import { followChecked } from "./mistaken-ids.ts";
import { callPurely, follow, Origin, ownerOfEntry, partitionKeyIn, type Trail } from "./owners.ts";

/** True while the handler of a message runs. */
let isDelivering = false;

/** Runs the handler of a message. */
export function delivering<T>(handler: () => T): T {
  isDelivering = true;
  try {
    return handler();
  } finally {
    isDelivering = false;
  }
}

/** The methods with which a map or table writes. */
interface RowWrites extends EditableRows {
  insert?: unknown;
}

/**
 * Makes maps and tables refuse a write that belongs to another partition. `names` are the collections that functions name
 * with `idOf`. The methods are replaced, so that all other collections write as fast as before.
 */
export function guardRows(names: IdOf[]): void {
  if (!partitioning.hasStrictKeys) return;
  for (const name of names) {
    const owned = name ? rowsWithOwners(name) : undefined;
    if (owned?.hasIds) calledById.add(owned);
  }
  for (const owned of registry.owned) {
    // A set has no values, and makes the checks itself.
    if (owned.kind !== "rows" || !owned.values || !(hasOwners(owned) || owned.isNumbered)) continue;
    const editable = findEditable(owned.name);
    if (!editable?.rows) continue;
    const rows: RowWrites = editable.rows;
    // A correction makes its own checks, after it has removed the old row.
    editable.rows = { set: rows.set, delete: rows.delete.bind(rows) };
    guard(rows, owned, editable.rows);
  }
}

function guard(rows: RowWrites, owned: OwnedKeys, { set, delete: remove }: EditableRows): void {
  rows.set = (cx, key, value) => {
    if (!partitioning.isAlone) checkWrite(owned, key, value);
    set(cx, key, value);
  };
  if (owned.rule === "key") {
    rows.delete = (cx, key) => {
      if (!partitioning.isAlone) checkRemoval(owned, key);
      remove(cx, key);
    };
  }
  const { insert } = rows;
  if (typeof insert !== "function" || !hasOwners(owned)) return;
  // If a function gives the row, `insert` writes it through `set`.
  rows.insert = (cx: Context, row: unknown) =>
    insert.call(rows, cx, partitioning.isAlone || typeof row === "function" ? row : () => row);
}

/** Throws unless this partition may write the row or set the timer. `key` and `value` are as the author has given them. */
export function checkWrite(owned: OwnedKeys, key: unknown, value?: unknown): void {
  if (!hasOwners(owned) && !owned.isNumbered) return;
  const place = storedPlace();
  if (!isOneOfSeveral(place)) return;
  const stored = owned.keys.encode(key);
  const isNew = () => owned.kind === "timers" || !host.has(stored);
  const trail = trailOfWrite(owned, stored, value);
  if (trail) {
    // A row may outlive the row that it follows, and a migration converts each row that it finds.
    const mayStay = trail.origin === Origin.missingRow || phase.current === "migrating";
    const hash = hashOfTrail(trail);
    if (hash !== undefined && !ownsHash(place, hash) && (!mayStay || isNew())) {
      throw foreignOwner(owned, hash, place);
    }
  }
  if (calledById.has(owned)) {
    if (isNew()) checkId(place, owned, stored);
  } else if ((owned.isNumbered || mayChooseNumbers(owned)) && isNew()) {
    checkNumber(place, owned, stored, trail);
  }
}

/** Throws if the key belongs to another partition, where the row or timer would stay. A stray row can be removed. */
export function checkRemoval(owned: OwnedKeys, key: unknown): void {
  if (owned.rule !== "key") return;
  const isStored = owned.kind === "rows" && host.has(owned.keys.encode(key));
  if (!isStored) checkWrite(owned, key);
}

/** Returns `undefined` if the entry has no valid owner, which only a split reports. */
function trailOfWrite(owned: OwnedKeys, stored: Bytes, value: unknown): Trail | undefined {
  if (!hasOwners(owned)) return undefined;
  const { rule } = owned;
  // The author may have spelt the key differently, as a UUID in upper case.
  const key = owned.keys.decode(stored);
  try {
    return follow(typeof rule === "function" ? callPurely(rule, key, value) : partitionKeyIn(owned, key));
  } catch (error) {
    if (error instanceof Refusal) return undefined;
    throw error;
  }
}

/** The id of a missing row leads where its forward does. */
function hashOfTrail({ hash, origin, ids }: Trail): number | undefined {
  if (origin !== Origin.missingRow) return hash;
  return ids.map(forwardOf).find((forward) => forward !== undefined) ?? hash;
}

function foreignOwner({ kind, name }: OwnedKeys, hash: number, place: Place): Refusal {
  const entry = kind === "timers" ? "timer" : "row";
  return wrongPartition(
    `the ${entry}'s owner belongs to ${partitionText(hash, place)}, so this partition cannot change it in ${name}: ask \`cx.owns\`, and send a message to the other partition`,
  );
}

/** Throws if another partition can give the number in this stored key to a row of its own. */
function checkNumber(place: Place, rows: OwnedKeys, key: Bytes, trail?: Trail): void {
  const mayCopyRows = isDelivering || phase.current === "migrating";
  if (rows.rule === "shared" || mayCopyRows) return;
  const text = partitionKeyIn(rows, rows.keys.decode(key)) as string;
  const number = BigInt(text);
  const hash = hashOf(text);
  if (number <= 0 || ownsHash(place, hash) || hasForward(number)) return;
  if (!rows.isNumbered && trail && isBorrowed(hash, trail)) return;
  const remedy = rows.isNumbered
    ? "add the row with `insert`, and keep its earlier number in a field"
    : `let a sequence draw the number, or, if no two partitions choose the same one, name "${numbersPart(rows)}" in \`perPartition\``;
  throw wrongPartition(
    `${partitionText(hash, place)} can give the id ${number} to another row of ${rows.name}: ${remedy}`,
  );
}

/** Throws if calls with the id in this stored key go to another partition. */
function checkId(place: Place, rows: OwnedKeys, key: Bytes): void {
  const hash = hashOfKey(partitionKeyIn(rows, rows.keys.decode(key)) as string, rows.name);
  if (ownsHash(place, hash)) return;
  const other = partitionText(hash, place);
  throw wrongPartition(
    `calls with this id of ${rows.name} go to ${other}, and would miss the new row: let the module draw its id, or, if the row has the id of a row that it follows, name the collection of that row with \`idOf\` instead`,
  );
}

/**
 * Throws unless the row that an operator has created under `key` belongs to this partition. The operator's
 * `partitionKey` counts only if the collection declares no owner.
 */
export function checkNewRow(name: string, key: Bytes, partitionKey: string | undefined): void {
  const place = relyOnPlace();
  if (!isOneOfSeveral(place)) return;
  const declared = declaredRows(name);
  if (declared?.isNumbered && !calledById.has(declared)) checkNumber(place, declared, key);
  const rows = rowsWithOwners(name);
  if (!rows) {
    if (partitionKey === undefined) {
      throw wrongPartition("the collection declares no owner, so a new row needs its partition key");
    }
    checkOwned(place, partitionKey);
    return;
  }
  const owner = ownerOfStored(rows, key);
  const trail = followChecked(owner, place.count);
  if (trail.origin === Origin.missingRow) {
    throw wrongPartition("the row follows a row that this partition lacks");
  }
  checkOwner(trail, place);
  if (calledById.has(rows)) checkId(place, rows, key);
}

/** Throws if an operator has given the row under `key` an owner in another partition. */
export function checkChangedRow(name: string, key: Bytes): void {
  const place = storedPlace();
  const rows = rowsWithOwners(name);
  if (!isOneOfSeveral(place) || !rows) return;
  const trail = follow(ownerOfStored(rows, key));
  // A row may outlive the row that it follows, and then has no known owner.
  if (trail.origin !== Origin.missingRow) checkOwner(trail, place);
}

/** Returns the collection with this name, in a module with strict keys. */
function declaredRows(name: string): OwnedKeys | undefined {
  const rows = registry.owned.find((owned) => owned.kind === "rows" && owned.name === name);
  return partitioning.hasStrictKeys && rows?.kind === "rows" ? rows : undefined;
}

/** Returns the collection with this name, if each of its rows has an owner. */
function rowsWithOwners(name: string): OwnedKeys | undefined {
  const rows = declaredRows(name);
  return rows && hasOwners(rows) ? rows : undefined;
}

const hasOwners = ({ rule }: OwnedKeys) => rule === "key" || typeof rule === "function";

function checkOwner({ hash }: Trail, place: Place): void {
  if (hash === undefined || ownsHash(place, hash)) return;
  throw wrongPartition(`the row's owner belongs to ${partitionText(hash, place)}`);
}

const ownerOfStored = (rows: OwnedKeys, key: Bytes) =>
  ownerOfEntry(rows, rows.keys.decode(key), host.get(key) as Bytes);
const isOneOfSeveral = (place: Place | undefined): place is Place => place !== undefined && place.count > 1;
const partitionText = (hash: number, { count }: Place) => `partition ${(hash % count) + 1} of ${count}`;
const wrongPartition = (text: string) => new Refusal(Refusal.WRONG_PARTITION, text);
