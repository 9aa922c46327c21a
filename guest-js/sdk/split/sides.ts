// Decides which half of a split gets each stored entry and each timer. This runs on the whole data of the source.
//
// The *source* is the partition that is being split. An entry's *side* is the half that gets it: the one that stays in
// the cluster, the one that moves, or both. The side follows from the hash of the entry's owner, which is found along a
// *trail* of rows (owners.ts). The halves learn that hash from a *note* (encoding.ts). If an id hashes to another half
// than the owner of its row, both halves store a *forward* for it (forwards.ts).

import { registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import { SCHEDULE_PREFIX } from "../store/schedules.ts";
import { noOwner, type OwnedJobs, type OwnedKeys, type Rule } from "./declarations.ts";
import { encodeList, encodeNote, type Note, Reader, withLength } from "./encoding.ts";
import { forwardOf, type Id } from "./forwards.ts";
import { callPurely, follow, Origin, type Trail, trailOf } from "./owners.ts";
import { about, nameIn, type Parts, partOf, partsOfModule, unknown } from "./parts.ts";

/** Each key in the host's list has a kind: 1 for a stored entry, and 2 for a timer. */
const TIMER = 2;
// The flags of an encoded `Answer`: its `tellsOtherHalf` is true, and its `followed` has keys.
const TELLS_OTHER_HALF = 1;
const FOLLOWS_ROWS = 2;

const Side = { stays: 1, moves: 2, both: 3 } as const;
type Side = (typeof Side)[keyof typeof Side];

/** The answer for one entry or timer. */
interface Answer {
  readonly side: Side;
  readonly note?: Bytes;
  /** True if the half that does not get the entry needs its note all the same. */
  readonly tellsOtherHalf?: boolean;
  readonly followed?: FollowedRows;
}

/** The rows that an entry or timer follows, if any. The host fails the split if one later belongs to the other half. */
interface FollowedRows {
  /** The half to which they have led. */
  readonly side: Side;
  readonly keys: readonly Bytes[];
}

/** Returns an answer for each key in the host's list. `dropped` is the option of `defineModule`. */
export function findOwners(input: Bytes, dropped: readonly string[] = []): Bytes {
  const reader = new Reader(input);
  const partition = reader.u32();
  const count = reader.u32();
  const source = new Source(partition, count, dropped);
  const answers = [];
  for (let left = reader.u32(); left > 0; left--) {
    const kind = reader.u8();
    const key = reader.bytes();
    try {
      answers.push(encodeAnswer(kind === TIMER ? source.answerForTimer(key) : source.answerForEntry(key)));
    } catch (error) {
      throw about(key, error);
    }
  }
  return answers.join("");
}

function encodeAnswer({ side, note = "", tellsOtherHalf, followed }: Answer): Bytes {
  const followsRows = followed !== undefined && followed.keys.length > 0;
  const flags = (tellsOtherHalf ? TELLS_OTHER_HALF : 0) | (followsRows ? FOLLOWS_ROWS : 0);
  const start = String.fromCharCode(side, flags) + withLength(note);
  return followsRows ? start + String.fromCharCode(followed.side) + encodeList(followed.keys) : start;
}

/** Returns the side of all entries under a rule that names no owner. */
function fixedSide(rule: Rule): Side | undefined {
  if (rule === "shared") return Side.both;
  return rule === "stays" ? Side.stays : undefined;
}

/** The partition that is being split, with its number and count before the split. */
class Source {
  readonly #partition: number;
  readonly #count: number;
  readonly #dropped: readonly string[];
  readonly #parts: Parts;

  constructor(partition: number, count: number, dropped: readonly string[]) {
    this.#partition = partition;
    this.#count = count;
    this.#dropped = dropped;
    this.#parts = partsOfModule(dropped);
  }

  answerForEntry(key: Bytes): Answer {
    const part = partOf(this.#parts, key);
    if (part === "copied" || part === "sum") return { side: Side.both };
    if (part === "staying") return { side: Side.stays };
    return part.kind === "jobs" ? this.#answerForJob(part, key) : this.#answerForRow(part, key);
  }

  #answerForRow(rows: OwnedKeys, key: Bytes): Answer {
    const fixed = fixedSide(rows.rule);
    if (fixed) return { side: fixed };
    // The host asks only about entries that exist, and the rule "key" needs no value.
    const value = rows.rule === "key" ? "" : (host.get(key) as Bytes);
    const trail = trailOf(rows, rows.keys.decode(key), value);
    const note = this.#noteFor(trail);
    const side = this.#sideOfOwner(note.hash);
    const followed = { side, keys: trail.rowKeys };
    // Suppose that this row is an invoice whose owner is an order, and that the order is missing. The order may have
    // been copied and then deleted during this split. In that case the halves may have a forward for its id, and the
    // invoice must go where that leads. The source cannot see those forwards. So both halves get the invoice, and one
    // of them keeps it.
    const isLeftToHalves = note.origin === Origin.missingRow && note.ids.length > 0;
    if (isLeftToHalves) return { side: Side.both, note: encodeNote(note), followed };
    const needsForward = note.ids.some((id) => this.#sideOf(id.hash) !== side);
    return { side, note: encodeNote(note), tellsOtherHalf: needsForward, followed };
  }

  #answerForJob({ records, rule }: OwnedJobs, key: Bytes): Answer {
    // The entry that counts the jobs goes to both halves. Both take the number of submitted jobs from it, and the
    // staying half also takes the number of finished ones (adoption.ts).
    const isKeyOfTotals = key === records.prefix;
    if (isKeyOfTotals) return { side: Side.both };
    // The note of a job has no owner. It carries the idempotency key and the stored result of the job, if any.
    const notedRecords = records.notedKeys(key).map((noted) => host.get(noted) ?? "");
    const note = notedRecords.map(withLength).join("");
    if (typeof rule !== "function") return { side: Side.stays, note };
    const { payload } = records.values.decode(host.get(key) as Bytes);
    return { ...this.#answerForTrail(follow(callPurely(rule, payload))), note };
  }

  answerForTimer(key: Bytes): Answer {
    // Each partition runs all schedules.
    if (key.startsWith(SCHEDULE_PREFIX)) return { side: Side.both };
    // A timer whose key begins with a zero byte continues the library's own work, such as the end of a session. The
    // moving half begins without such work.
    if (key.startsWith("\0")) return { side: Side.stays };
    const name = nameIn(key);
    for (const owned of registry.owned) {
      if (owned.name !== name) continue;
      // A half ignores the timer of a job that it lacks.
      if (owned.kind === "jobs") return { side: Side.both };
      if (owned.kind === "timers") {
        const fixed = fixedSide(owned.rule);
        return fixed ? { side: fixed } : this.#answerForTrail(trailOf(owned, owned.keys.decode(key), ""));
      }
    }
    if (this.#dropped.includes(name)) return { side: Side.stays };
    throw unknown();
  }

  /** Returns the answer for a job or timer whose owner has left this trail. */
  #answerForTrail(trail: Trail): Answer {
    const side = this.#sideOfOwner(this.#noteFor(trail).hash);
    return { side, followed: { side, keys: trail.rowKeys } };
  }

  /**
   * Returns the hash of the owner, and the ids that may need a forward in this split.
   *
   * Usually the trail ends at a partition key, whose hash is the result. If the trail ends at a missing row, the owner
   * is unknown. The result is then a guess: the hash in a forward of an earlier split, or else that of the missing key.
   */
  #noteFor(trail: Trail): Note {
    let earlierForward: number | undefined;
    const ids: Id[] = [];
    for (const id of trail.ids) {
      const forward = forwardOf(id);
      earlierForward ??= forward;
      // An id with a forward needs no second one. Nor does an id that hashes to another partition than the source,
      // because calls with that id go there.
      if (forward === undefined && this.#sideOf(id.hash)) ids.push(id);
    }

    const { hash, origin } = trail;
    if (hash !== undefined && origin !== Origin.missingRow) {
      // An earlier forward must lead to the same half as the owner. It cannot be corrected, because the partition to
      // which the id hashes has a copy.
      const side = this.#sideOfOwner(hash);
      if (earlierForward !== undefined && this.#sideOf(earlierForward) !== side) {
        throw noOwner(
          "its owner has changed since an earlier split, and its id leads to the former one: store it under a new id",
        );
      }
      return { hash, origin, ids };
    }
    const guess = earlierForward ?? hash;
    if (guess !== undefined && this.#sideOf(guess)) return { hash: guess, origin, ids };
    // The guess leads to neither half, so keep the entry here. The hash `p - 1` belongs to partition `p` at any count.
    return { hash: this.#partition - 1, origin, ids };
  }

  /** Partition `p` of `n` becomes `p` and `p + n` of `2n`. Returns `undefined` for a hash that belongs to neither. */
  #sideOf(hash: number): Side | undefined {
    const partition = (hash % (2 * this.#count)) + 1;
    if (partition === this.#partition) return Side.stays;
    return partition === this.#partition + this.#count ? Side.moves : undefined;
  }

  #sideOfOwner(hash: number): Side {
    const side = this.#sideOf(hash);
    if (side) return side;
    const other = (hash % this.#count) + 1;
    throw noOwner(
      `it is in partition ${this.#partition} of ${this.#count}, but its owner belongs to partition ${other}: declare the key for which it was written`,
    );
  }
}
