// Checks that a module can be split, before anything changes. The author learns all causes at once.
//
// A split divides the data of a partition into two *halves*. For example, a bank has a table of accounts, and an
// *item* (a single stored value) with the total of all balances:
//
// - The table needs the option `owner`, which says which half gets each row. The code below reads it as `rule`.
// - The total would be wrong if it were copied, so it has `owner: "summed"`. The table's option `addsTo` says how much
//   each row adds to it, and each half adds up its own rows.
//
// Each stored key begins with the name of its collection and a zero byte. The key of an item is just that prefix.

import { percentEncoded } from "../bytes.ts";
import { Refusal } from "../errors.ts";
import { bucketCount } from "../ids.ts";
import { partitioning, storedPlace } from "../place.ts";
import { registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import { KEYS_ONLY } from "../store/cursor.ts";
import { removedIndexes, stillClearing } from "../store/table/removed-indexes.ts";
import { hasWork, readRecord } from "../store/table/table-record.ts";
import { partsWithChosenNumbers } from "./chosen-numbers.ts";
import { cannotSplit, type Owned } from "./declarations.ts";
import { encodeList } from "./encoding.ts";
import { nameIn, type Parts, partsOfModule, SKIPPED_RECORDS } from "./parts.ts";

/** The first byte of the response to the host. An older library, which cannot split, responds with nothing. */
const CAN_SPLIT = "\x01";
/** Maximum length of the name of a collection. */
const NAME_BYTES_MAX = 64;
/** Maximum number of unknown collections that the error names. */
const UNKNOWN_NAMES_MAX = 10;

/**
 * Throws if the module cannot be split. `dropped` names the collections that the module no longer declares.
 *
 * Returns two lists for the host. The first has the prefixes of the keys that a split does not copy, such as those
 * of indexes. The second has the keys of the summed items. The host checks that their halves add up to the old value.
 */
export function describeSplit(dropped: readonly string[] = []): Bytes {
  // `cannotSplit` builds the error for any module that cannot be split, whatever the cause.
  if (!partitioning.isUsed) throw cannotSplit("no function of the module has a partition key");
  if (!partitioning.hasStrictKeys) throw cannotSplit('package.json lacks "quorate": { "strictKeys": true }');

  const [removed] = removedIndexes();
  if (removed !== undefined) throw stillClearing(removed);

  const skipped = skippedPrefixes();
  // For each sentence of the error message, the names that have this problem. `unconfirmed` has, for example, a unique
  // index, which would be unique only within each partition. The author confirms that by listing it in `perPartition`.
  const namesByProblem = {
    "these have no owner": namesWhere(({ rule }) => rule === undefined),
    "these are owned by their key, but it does not begin with a string, an integer or a UUID":
      namesWhere(lacksPartitionKey),
    'these items need both `owner: "summed"` and an `addsTo`': unmatchedSums(),
    'these parts change their meaning on partitions (an item that is a total needs `owner: "summed"`), and `perPartition` lacks them':
      partitioning.unconfirmed,
    "the module chooses these numbers itself, so two partitions could choose the same one: give the table a sequence, or, if that cannot happen, name them in `perPartition`":
      partsWithChosenNumbers(bucketCount(storedPlace()?.count ?? 1)),
    "the data has these collections or indexes, which the module neither declares nor names in `dropped`":
      unknownNames(partsOfModule(dropped), skipped),
  };
  const causes = [];
  for (const [problem, names] of Object.entries(namesByProblem)) {
    if (names.length > 0) causes.push(`${problem}: ${names.join(", ")}`);
  }
  if (causes.length > 0) throw cannotSplit(causes.join("; "));
  checkBackgroundWork();
  const summedKeys = summedItems().map((name) => `${name}\0`);
  return CAN_SPLIT + encodeList(skipped) + encodeList(summedKeys);
}

function summedItems(): string[] {
  return namesWhere(({ rule }) => rule === "summed");
}

/** Returns the prefixes of the keys that a split does not copy. Each half builds its own indexes, for example. */
function skippedPrefixes(): Bytes[] {
  const prefixes = SKIPPED_RECORDS.map((name) => `${name}\0`);
  for (const { name, kind } of registry.stored) {
    if (kind === "index" || kind === "outbox") prefixes.push(`${name}\0`);
  }
  for (const owned of registry.owned) {
    if (owned.kind === "jobs") prefixes.push(...owned.records.skippedPrefixes());
  }
  return sortedDistinct(prefixes);
}

/** Returns the sorted names of the collections and timers that match. */
function namesWhere(hasProblem: (owned: Owned) => boolean): string[] {
  return sortedDistinct(registry.owned.filter(hasProblem).map(({ name }) => name));
}

/** Returns true if a collection has `owner: "key"`, but the first part of its keys cannot be a partition key. */
function lacksPartitionKey(owned: Owned): boolean {
  return owned.rule === "key" && "keys" in owned && owned.partitionKeyType === undefined;
}

/** Returns the summed items that no `addsTo` names, and the names in an `addsTo` that are not summed items. */
function unmatchedSums(): string[] {
  const summed = summedItems();
  const added = registry.owned.flatMap((owned) =>
    owned.kind === "rows" ? Object.keys(owned.addsTo ?? {}) : [],
  );
  const isUnmatched = (name: string) => summed.includes(name) !== added.includes(name);
  return sortedDistinct([...summed, ...added].filter(isUnmatched));
}

/** Reads the first key of each stored collection, and returns the names that the module does not know. */
function unknownNames(known: Parts, skipped: Bytes[]): string[] {
  const names = [];
  let start = "";
  while (names.length < UNKNOWN_NAMES_MAX) {
    const key = host.scan(start, "", KEYS_ONLY, 1)[0];
    if (key === undefined) break;
    const name = (key.split("\0", 1)[0] as Bytes).slice(0, NAME_BYTES_MAX);
    const isSkipped = skipped.some((prefix) => key.startsWith(prefix));
    if (!isSkipped && !known.has(nameIn(key))) names.push(percentEncoded(name));
    // Jump past this collection: each of its keys has the byte 0 after the name.
    start = `${name}\x01`;
    // If `name` was cut off above, `start` may not be past this key. Each further scan would then find it again.
    const isStuck = start <= key;
    if (isStuck) break;
  }
  return names;
}

/**
 * Throws while a table upgrades its rows or fills an index in the background. A timer holds the progress of that work,
 * and the progress would be wrong for both halves.
 */
function checkBackgroundWork(): void {
  for (const { name } of registry.collections) {
    const record = readRecord(name);
    if (record && hasWork(record)) {
      throw new Refusal(
        Refusal.WORK_PENDING,
        `the table ${name} still has work in the background: wait for it`,
      );
    }
  }
}

const sortedDistinct = (list: string[]) => [...new Set(list)].sort();
