// The records that the sender and the receiver of messages store and exchange
// (specified in guest-sdk/src/messages/records.rs).
//
// A *pair* is one sending and one receiving partition. The sender numbers its messages, and keeps a `Pair`. The
// receiver keeps a `Receipt`. A relay, which is a client of both, carries the messages one way and the receipt back.
//
// Either side may have been restored from a backup. So both keep a `Position`, and messages move only while the two
// positions *agree*: the receiver has taken the messages that the sender believes, and has refused the same ones. A
// message is *taken* once the receiver has either accepted or refused it.

import { truncate } from "../bytes.ts";
import { Refusal } from "../errors.ts";
import { isName, PARTITIONS_MAX } from "../place.ts";
import { type Bytes, host } from "../runtime.ts";
import { after } from "../store/store.ts";
import { t } from "../types/t.ts";
import type { Infer } from "../types/type.ts";

/** Maximum length of the error of a refusal, and of the reason of a stop. */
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
  /** The random mark of that message. A restored sender repeats numbers, but not marks. */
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
   * The number of the service's partitions, or 0 while it is unknown. Only the record for `partition` 0 has it. That is
   * no real partition: messages wait there until the sender knows this number, and can choose their partition.
   */
  count: t.u32(),
  /** The slot of the first waiting message. A slot is a part of the message's stored keys. */
  first: t.uint(),
  /** The number of waiting messages. */
  waiting: t.uint(),
  /** When the oldest waiting message was sent, in microseconds since 1970. 0 if none waits. */
  since: t.uint(),
  /** The waiting messages follow this position. */
  done: Position,
  /** An operator has skipped this many of the first waiting messages. */
  skip: t.uint(),
  /** An operator has returned this many of the first waiting messages. */
  return: t.uint(),
  /**
   * An operator can remove messages without asking the receiver. This is the number of the first such message, or 0.
   * It goes back to 0 when both sides agree again.
   */
  forced: t.uint().default(0),
  /** The reason why the pair has stopped. */
  stopped: t.string().nullable(),
  /** While the two sides disagree: the position from which the receiver could continue. */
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

/** A message that belongs to another partition, because its receiver was split. `hash` selects that partition. */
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

/** Returns the mark of one of the messages after a position, counted from 0. */
type MarkAt = (at: number) => string | undefined;

/** Returns how many messages after `start` the receiver has taken, unless the two sides disagree. */
export function takenAfter(receipt: Receipt, start: Position, markAt: MarkAt): number | undefined {
  const isAgreed = positionAt(receipt, start, markAt)?.refused === start.refused;
  return isAgreed ? receipt.last.number - start.number : undefined;
}

/**
 * Returns the position that the receiver had at the message `start.number`, or `undefined` if it has taken different
 * messages than the sender has sent.
 *
 * For example, the sender is at message 5, and the receipt at message 8. Both sides must have the same mark for
 * message 8. The refusals of 6, 7 and 8 are then subtracted from the receipt's checksum `refused`. The caller can
 * compare the result with `start.refused`.
 */
export function positionAt(
  { last, settled, refusals }: Receipt,
  start: Position,
  markAt: MarkAt,
): Position | undefined {
  const taken = last.number - start.number;
  // The receiver is behind `start`, or has already forgotten refusals after it.
  if (taken < 0 || settled > start.number) return undefined;
  const later = refusals.filter(({ number }) => number > start.number);
  const refused = later.reduce((sum, { number }) => (sum - number) >>> 0, last.refused);
  const mark = taken === 0 ? start.mark : markAt(taken - 1);
  return mark === last.mark ? { ...start, refused } : undefined;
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
/** The refusal of a message that an operator has returned. */
export const returned = () => new Refusal(Refusal.RETURNED, "an operator has returned the message");
