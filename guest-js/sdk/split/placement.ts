// Keeps new rows where calls find them, once a service has several partitions
// (specified in guest-sdk/src/split/placement.rs).

import type { Context } from "../context.ts";
import { Refusal } from "../errors.ts";
import { checkOwned, ownsHash, type Place, partitioning, relyOnPlace, storedPlace } from "../place.ts";
import { registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import { findEditable } from "../store/editable.ts";
import type { OwnedKeys } from "./declarations.ts";
import { calledById, hashOfKey, type IdOf } from "./forwards.ts";
import { followChecked } from "./mistaken-ids.ts";
import { follow, Origin, ownerOfEntry, partitionKeyIn, type Trail } from "./owners.ts";

/**
 * Makes `set` of the collection that a function names with `idOf` refuse a new row whose id leads to another partition.
 * The method is replaced, so that all other collections write as fast as before.
 */
export function guardIds(name: IdOf): void {
  const owned = name ? rowsWithOwners(name) : undefined;
  const editable = owned?.hasIds ? findEditable(owned.name) : undefined;
  if (!owned || !editable?.rows || calledById.has(owned)) return;
  calledById.add(owned);
  const { rows } = editable;
  const { set } = rows;
  // A correction makes its own checks, after it has removed the old row.
  editable.rows = { set, delete: (cx, key) => rows.delete(cx, key) };
  rows.set = (cx: Context, key: unknown, value: unknown) => {
    const place = storedPlace();
    if (isOneOfSeveral(place)) {
      const stored = owned.keys.encode(key);
      if (!host.has(stored)) checkId(place, owned, stored);
    }
    set(cx, key, value);
  };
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

/** Returns the collection with this name, if each of its rows has an owner. */
function rowsWithOwners(name: string): OwnedKeys | undefined {
  const rows = registry.owned.find((owned) => owned.kind === "rows" && owned.name === name);
  if (!partitioning.hasStrictKeys || rows?.kind !== "rows") return undefined;
  return rows.rule === "key" || typeof rows.rule === "function" ? rows : undefined;
}

function checkOwner({ hash }: Trail, place: Place): void {
  if (hash === undefined || ownsHash(place, hash)) return;
  throw wrongPartition(`the row's owner belongs to ${partitionText(hash, place)}`);
}

const ownerOfStored = (rows: OwnedKeys, key: Bytes) =>
  ownerOfEntry(rows, rows.keys.decode(key), host.get(key) as Bytes);
const isOneOfSeveral = (place: Place | undefined): place is Place => place !== undefined && place.count > 1;
const partitionText = (hash: number, { count }: Place) => `partition ${(hash % count) + 1} of ${count}`;
const wrongPartition = (text: string) => new Refusal(Refusal.WRONG_PARTITION, text);
