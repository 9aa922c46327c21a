// Decides how a split treats each stored key. A key begins with a name and a zero byte, as in `orders\0…`. All keys
// with the same name form a *part* of the data: a collection of the module, or the library's records of one kind.

import { percentEncoded } from "../bytes.ts";
import { Refusal } from "../errors.ts";
import { registry } from "../registry.ts";
import type { Bytes } from "../runtime.ts";
import { rowText } from "../store/migration/stored.ts";
import { cannotSplit, type OwnedJobs, type OwnedKeys } from "./declarations.ts";

/**
 * The library's records that both halves need. `quorate.tables` says which versions the rows of each table have.
 * `quorate.moved` finds a row by its id, if a split has put the row into a different partition than the id selects.
 */
const COPIED_RECORDS = ["quorate.tables", "quorate.moved"];
/**
 * The first two say how many messages were sent to each partition, and received from it. The new cluster starts at none,
 * and its feeds begin empty too.
 */
const STAYING_RECORDS = ["quorate.pairs", "quorate.inbox", "quorate.feeds"];
/**
 * The records that a split does not copy. Each half gets its own while it is built, except for the queue of messages,
 * which must be empty.
 */
export const SKIPPED_RECORDS = [
  "quorate.place", // says which partition this cluster is
  "quorate.unused", // marks a cluster that has not been told its partition, and may still become any
  "quorate.halved", // marks a partition that comes from a split
  "quorate.totals", // the counts and sums of indexes
  "quorate.duplicates", // the values that several rows share in a unique index that is still being filled
  "quorate.queue", // the messages that wait for their delivery
];

/**
 * How a split treats the entries under one name:
 *
 * - `"copied"`: both halves get them as they are.
 * - `"staying"`: only the half that stays in the old cluster gets them.
 * - `"sum"`: a single stored number that is a sum over rows, such as the total of all balances. Each half computes it
 *   from its own rows.
 * - A collection: its option `owner` decides for each row or job.
 */
export type Part = "copied" | "staying" | "sum" | OwnedKeys | OwnedJobs;

/** The parts of a module, by name. */
export type Parts = ReadonlyMap<string, Part>;

/** `dropped` names the collections that the module no longer declares. Their data stays in the old cluster. */
export function partsOfModule(dropped: readonly string[]): Parts {
  const parts = new Map<string, Part>();
  for (const name of [...dropped, ...STAYING_RECORDS]) parts.set(name, "staying");
  for (const name of COPIED_RECORDS) parts.set(name, "copied");
  // A sequence is a counter for ids. Both halves continue from its present value.
  for (const { name, kind } of registry.stored) {
    if (kind === "sequence") parts.set(name, "copied");
  }
  for (const owned of registry.owned) {
    if (owned.kind === "rows" || owned.kind === "jobs") parts.set(owned.name, owned);
    if (owned.kind !== "item") continue;
    // An item is a single stored value. `rule` is its option `owner`: "summed", "shared" or "stays".
    if (owned.rule === "summed") parts.set(owned.name, "sum");
    else parts.set(owned.name, owned.rule === "shared" ? "copied" : "staying");
  }
  return parts;
}

/** Returns the name with which a stored key begins. A key without a zero byte belongs to no collection. */
export function nameIn(key: Bytes): string {
  return key.slice(0, Math.max(key.indexOf("\0"), 0));
}

/** Throws for a key that the module does not know, or that a split skips. */
export function partOf(parts: Parts, key: Bytes): Part {
  const part = parts.get(nameIn(key));
  if (part === undefined) throw unknown();
  return part;
}

export const unknown = () => cannotSplit("the module does not declare it: do so, or name it in `dropped`");

/** Adds to a refusal the entry or timer that it is about. Returns any other error as it is. */
export function about(key: Bytes, error: unknown): unknown {
  if (!(error instanceof Refusal)) return error;
  const name = nameIn(key);
  const row = rowText(name, key);
  const subject = row === "" ? percentEncoded(name) : `${percentEncoded(name)} at the key ${row}`;
  return new Refusal(error.code, `cannot split ${subject}: ${error.message}`);
}
