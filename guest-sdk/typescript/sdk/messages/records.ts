// The records that the sender and the receiver of messages store and exchange
// (specified in protocol/layout/src/pairs.rs).
//
// Suppose that a shop sends numbered charges to a partition of billing:
//
// 1. The shop's record of this exchange is a `Pair`. It says that message 5 is done, and that 6 to 8 wait in a queue.
// 2. A relay, which is a client of both sides, carries the three messages to billing.
// 3. Billing accepts 6 and 8, and *refuses* 7 with an error. Its `Receipt` says that it has *taken* all three.
// 4. The relay carries the receipt back, and the shop removes the three from its queue.
//
// Either side may have been restored from a backup. So both records have a `Position`, and messages move only while the
// sides *agree*: both know the same messages, and the same refusals.

import { truncate } from "../bytes.ts";
import { Refusal } from "../errors.ts";
import { isName, PARTITIONS_MAX } from "../place.ts";
import { type Bytes, host } from "../runtime.ts";
import { after } from "../store/store.ts";
import { t } from "../types/t.ts";
import type { Infer } from "../types/type.ts";

/** Maximum length of a text in a record: the error of a refusal, or `stopped` in a `Pair`. */
export const TEXT_BYTES_MAX = 1024;

/** The partition at the other end of a message. */
export interface Peer {
  /** The name of its service, or `self` for the module's own. */
  readonly service: string;
  readonly partition: number;
}

/** The fields of a `Peer`, for the types that contain them. */
export const peer = { service: t.string(), partition: t.u32() };

/** A point in the messages of a pair. */
export const Position = t.object({
  /** The number of the last message before this point. */
  number: t.uint(),
  /** A random id of that message. A restored sender uses the same numbers again, but with different marks. */
  mark: t.string(),
  /**
   * A checksum of the refusals: the sum of the numbers of all refused messages, modulo 2^32. It reveals a restored
   * receiver that has taken the same messages again, but has refused different ones.
   */
  refused: t.u32(),
});
export type Position = Infer<typeof Position>;
/** The position before the first message. */
export const START: Position = { number: 0, mark: "", refused: 0 };

/** The sender's record of its messages to one partition. */
export const Pair = t.object({
  ...peer,
  /**
   * Used only by the special pair with `partition: 0`, in which messages wait until the sender knows how many
   * partitions the receiving service has. This is that number, or 0 while it is unknown.
   */
  count: t.u32(),
  /** The waiting messages are stored under consecutive numbers, their *slots*. This is the slot of the first one. */
  first: t.uint(),
  /** The number of waiting messages. */
  waiting: t.uint(),
  /** When the oldest waiting message was sent, in microseconds since 1970. 0 if none waits. */
  since: t.uint(),
  /** The position of the last message that has left the queue. The waiting messages follow it. */
  done: Position,
  /** An operator has ordered that the first `skip` waiting messages be accepted, without running their handlers. */
  skip: t.uint(),
  /** An operator has ordered that the first `return` waiting messages be refused, without running their handlers. */
  return: t.uint(),
  /**
   * If the receiver is gone, an operator can remove messages from the queue without telling it. This is the number of
   * the first such message, or 0. It goes back to 0 when both sides agree again.
   */
  forced: t.uint().default(0),
  /** The reason why messages cannot move, for operators. */
  stopped: t.string().nullable(),
  /** The receiver's position, while the sides disagree. If an operator resumes the pair, this replaces `done`. */
  found: Position.nullable(),
});
export type Pair = Infer<typeof Pair>;

/** The receiver's record of one sender. */
export const Receipt = t.object({
  ...peer,
  /** The receiver has taken all messages up to here. */
  last: Position,
  /** The sender has seen the refusals up to this number, so the receiver has forgotten them. */
  settled: t.uint(),
  /** The refusals after `settled`. */
  refusals: t.array(t.object({ number: t.uint(), code: t.u32(), error: t.string() })),
});
export type Receipt = Infer<typeof Receipt>;

/**
 * The receiver's report that it has been split, and that the waiting message with this `mark` now belongs to another
 * partition. The sender moves the message to the pair of the partition that `hash` selects.
 */
export const Misplaced = t.object({ mark: t.string(), hash: t.u32() });
export type Misplaced = Infer<typeof Misplaced>;

/** Returns the position after one more message. */
export function advanced({ number, refused }: Position, mark: string, isRefused: boolean): Position {
  const next = number + 1;
  return { number: next, mark, refused: isRefused ? (refused + next) >>> 0 : refused };
}

export function isSame(a: Position, b: Position): boolean {
  return a.number === b.number && a.mark === b.mark && a.refused === b.refused;
}

/** Returns the mark of one of the sender's waiting messages. `at` is 0 for the first one. */
type MarkAt = (at: number) => string | undefined;

/**
 * Returns how many messages the receiver has taken after the sender's position `start`, or `undefined` if the sides
 * disagree. `positionAt` compares their messages, and this function then compares their refusals.
 */
export function takenAfter(receipt: Receipt, start: Position, markAt: MarkAt): number | undefined {
  const isAgreed = positionAt(receipt, start, markAt)?.refused === start.refused;
  return isAgreed ? receipt.last.number - start.number : undefined;
}

/**
 * Returns the position that the receiver had at the message `start.number`, or `undefined` if it has taken different
 * messages than the sender has sent.
 *
 * For example, the sender is at message 5, and the receipt at message 8. Both sides must have the same mark for
 * message 8. If the receiver has refused message 7, its checksum at message 5 was the receipt's `refused` minus 7.
 */
export function positionAt(
  { last, settled, refusals }: Receipt,
  start: Position,
  markAt: MarkAt,
): Position | undefined {
  const taken = last.number - start.number;
  const isReceiverBehind = taken < 0;
  const hasForgottenLaterRefusals = settled > start.number;
  if (isReceiverBehind || hasForgottenLaterRefusals) return undefined;

  const sendersLastMark = taken === 0 ? start.mark : markAt(taken - 1);
  if (sendersLastMark !== last.mark) return undefined;

  // Take the refusals after `start` out of the checksum again. `>>> 0` computes modulo 2^32.
  let refused = last.refused;
  for (const { number } of refusals) {
    if (number > start.number) refused = (refused - number) >>> 0;
  }
  return { ...start, refused };
}

/** Returns the key of the record of a partition, in the collection `name`. */
export function recordKey(name: string, { service, partition }: Peer): Bytes {
  return `${name}\0${service}\0${String.fromCharCode(partition)}`;
}

export function checkPeer({ service, partition }: Peer): void {
  // The partition 0 is valid too (see `count` of `Pair`).
  if (isName(service) && partition <= PARTITIONS_MAX) return;
  const text = `there can be no partition ${partition} of the service ${JSON.stringify(service)}`;
  throw new Refusal(Refusal.MALFORMED_PAYLOAD, text);
}

/** Returns the JSON of all records of the collection `name`. */
export function allRecords(name: string): Bytes[] {
  const records: Bytes[] = [];
  let start = `${name}\0`;
  const end = `${name}\x01`;
  for (;;) {
    // A scan without flags, of up to 1000 entries. Keys and values alternate.
    const entries = host.scan(start, end, 0, 1000);
    if (entries.length === 0) return records;
    for (let at = 1; at < entries.length; at += 2) records.push(entries[at] as Bytes);
    const lastKey = entries[entries.length - 2] as Bytes;
    start = after(lastKey);
  }
}

/** Cuts an error or a reason to the length that a record may store. */
export const shortened = (text: string) => truncate(text, TEXT_BYTES_MAX);

/** A refusal as a receipt records it. `error` is JSON for a named error, and otherwise the message. */
export interface RecordedRefusal {
  readonly code: number;
  readonly error: string;
}

/** The refusal of a message that an operator has returned. */
export const RETURNED: RecordedRefusal = {
  code: Refusal.RETURNED,
  error: "an operator has returned the message",
};
