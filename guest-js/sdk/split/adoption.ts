// *Adopts* entries: writes them to one of the two halves that a split builds (declarations.ts). During this call, all
// reads and writes go to that half. It already has its new place, such as `bank 3 of 4`.
//
// Entries come in any order, and come again whenever they change. So each write replaces what the half has.
//
// A row goes to the half that has its *owner*, which is a partition key. The row names that key itself, or *follows*
// another row: an order names its customer, and a line follows its order. Both come with a *note* (encoding.ts):
//
// - `hash` is the hash of the owner.
// - `origin` says who has named the owner: the row itself (`key`), or a row that it follows (`row`). If a followed row
//   does not exist (`missingRow`), `hash` is only a guess.
// - `ids` are the ids that may need a *forward*: that of the row, and those of the rows that it follows.
//
// Suppose that order 7 belongs to Ann, and that "7" and "ann" hash to different halves. Ann's half gets the order, but
// a call with the key 7 would go to the other half. So both halves store a forward from 7 to Ann's hash (forwards.ts).
//
// A *summed* item, such as the total of all balances, is not copied. Each adopted row adds its *amount* to the item.

import { ownsHash, type Place, storedPlace } from "../place.ts";
import { registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import { put, remove } from "../store/store.ts";
import { adoption, noOwner, type OwnedJobs, type OwnedKeys } from "./declarations.ts";
import { decodeNote, type Note, Reader } from "./encoding.ts";
import { forwardOf, setForward } from "./forwards.ts";
import { callPurely, Origin } from "./owners.ts";
import { about, type Part, partOf, partsOfModule } from "./parts.ts";

/** The kind of a change that brings a value. The other kinds say that the entry is deleted, or is in the other half. */
const PUT = 1;

interface Change {
  readonly key: Bytes;
  /** Undefined if this half must not have the entry. */
  readonly value: Bytes | undefined;
  readonly note: Bytes;
}

/** Applies the changes in the host's list, and returns an empty response. `dropped` is the option of `defineModule`. */
export function adopt(input: Bytes, dropped: readonly string[] = []): Bytes {
  const half = storedPlace() as Place;
  const parts = partsOfModule(dropped);
  const reader = new Reader(input);
  for (let left = reader.u32(); left > 0; left--) {
    const change = readChange(reader);
    // While this flag is set, unique indexes accept duplicates, because rows come in any order.
    adoption.isRunning = true;
    try {
      apply(half, partOf(parts, change.key), change);
    } catch (error) {
      // `about` adds the collection and the key to the message of a refusal.
      throw about(change.key, error);
    } finally {
      adoption.isRunning = false;
    }
  }
  return "";
}

function readChange(reader: Reader): Change {
  const kind = reader.u8();
  const key = reader.bytes();
  const value = reader.bytes();
  return { key, value: kind === PUT ? value : undefined, note: reader.bytes() };
}

/** Applies one change. `Part` in parts.ts lists the kinds of parts. */
function apply(half: Place, part: Part, change: Change): void {
  if (part === "copied" || part === "staying") {
    // The source sends a copied entry to both halves, and a staying one only to the half in the old cluster.
    write(change.key, change.value);
  } else if (part === "sum") {
    // Adding 0 creates the item, so that it exists even in a half without rows.
    if (change.value !== undefined) addToSum(change.key, 0n);
  } else if (part.kind === "jobs") {
    adoptJob(half, part, change);
  } else {
    adoptRow(half, part, change);
  }
}

function write(key: Bytes, value: Bytes | undefined): void {
  if (value === undefined) remove(key);
  else put(key, value);
}

/** Stores or removes a row, and updates the forwards, summed items and indexes that depend on it. */
function adoptRow(half: Place, rows: OwnedKeys, change: Change): void {
  const { key } = change;
  const old = host.get(key);
  let { value } = change;
  const note = decodeNote(change.note);
  if (note) {
    const hash = hashOfOwner(note);
    // The source sends a row to both halves if it cannot tell which one has the owner.
    if (!ownsHash(half, hash)) value = undefined;
    // A row that names its owner itself can leave this half only by naming a different owner. For a row that follows
    // another one, the host checks that the followed row does not change halves.
    if (note.origin === Origin.key && old !== undefined && value === undefined) throw changedOwner();
    storeForwards(half, note, hash);
  }
  if (old === value) return;

  const { values, addsTo, updateIndexes } = rows;
  if (values && (addsTo || updateIndexes)) {
    const oldRow = old === undefined ? undefined : values.decode(old);
    const row = value === undefined ? undefined : values.decode(value);
    if (old !== undefined) addAmounts(rows, key, oldRow, -1n);
    if (value !== undefined) addAmounts(rows, key, row, 1n);
    updateIndexes?.(key, oldRow as never, row as never);
  }
  write(key, value);
}

/**
 * Returns the hash of an entry's owner, which is usually the one in the note.
 *
 * An entry may follow a row that is missing, as the line of a deleted order does. If this half has a forward for the id
 * of that order, the line goes where the forward leads, so that a call with the id finds it.
 */
function hashOfOwner({ hash, origin, ids }: Note): number {
  if (origin !== Origin.missingRow) return hash;
  return ids.map(forwardOf).find((forward) => forward !== undefined) ?? hash;
}

/**
 * Stores a forward for each id that this split separates from its owner. The other half does the same.
 *
 * An id in the same half as its owner needs none. If it has a forward all the same, its owner has changed.
 */
function storeForwards(half: Place, { ids }: Note, hash: number): void {
  for (const id of ids) {
    if (ownsHash(half, id.hash) !== ownsHash(half, hash)) setForward(id, hash);
    else if (forwardOf(id) !== undefined) throw changedOwner();
  }
}

function changedOwner() {
  return noOwner(
    "it has changed its owner during the split, which no row can do on partitions: store it under a new key instead",
  );
}

/** Adds the amounts of a row to their items, or with the `sign` -1 takes them out. */
function addAmounts({ addsTo, keys }: OwnedKeys, key: Bytes, row: unknown, sign: bigint): void {
  if (addsTo === undefined) return;
  for (const [item, amountOf] of Object.entries(addsTo)) {
    const amount = callPurely(amountOf, keys.decode(key), row) as number | bigint;
    const isInteger = typeof amount === "bigint" || Number.isSafeInteger(amount);
    if (!isInteger) throw noOwner(`its amount for ${item} is not an integer`);
    // The sum of one half could become negative, which an unsigned item cannot hold.
    if (amount < 0 && !isSigned(item))
      throw noOwner(`it adds a negative amount to ${item}: make that item signed`);
    addToSum(`${item}\0`, sign * BigInt(amount));
  }
}

function isSigned(item: string): boolean {
  return registry.owned.some((owned) => owned.kind === "item" && owned.name === item && owned.isSigned);
}

/** Adds to the item with this stored key, which begins at 0. */
function addToSum(key: Bytes, amount: bigint): void {
  put(key, `${BigInt(host.get(key) ?? 0) + amount}`);
}

/**
 * Replaces or removes a job. The note has the records that belong to the job: its idempotency key and its result.
 *
 * The change may instead be for the entry that counts the jobs in each state. `adoptTotals` says which of these counts
 * the half takes over.
 */
function adoptJob(half: Place, { records }: OwnedJobs, { key, value, note }: Change): void {
  const isKeyOfTotals = key === records.prefix;
  if (isKeyOfTotals) {
    // A split of n partitions gives the new clusters the numbers above n.
    const isStaying = half.partition <= half.count / 2;
    if (value !== undefined) records.adoptTotals(value, isStaying);
    return;
  }
  const old = records.values.load(key);
  const isFinished = false;
  if (old) records.delete(old, isFinished);
  if (value === undefined) return;

  const job = records.values.decode(value);
  if (job.state === "running") {
    // A half has no workers yet.
    job.state = "waiting";
    job.worker = null;
    records.adopt(job, records.values.encode(job));
  } else {
    records.adopt(job, value);
  }
  const reader = new Reader(note);
  for (const recordKey of records.notedKeys(key)) {
    // Neither record can be empty, so that stands for a missing one.
    const record = reader.bytes();
    if (record !== "") put(recordKey, record);
  }
}
