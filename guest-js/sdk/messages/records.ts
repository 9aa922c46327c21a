// The records that both sides of a pair store and exchange (docs/internals/module-abi.md, "Messages").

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

export const peer = { service: t.string(), partition: t.u32() };

export const Position = t.object({ number: t.uint(), mark: t.string(), refused: t.u32() });
export type Position = Infer<typeof Position>;
export const START: Position = { number: 0, mark: "", refused: 0 };

export const Pair = t.object({
  ...peer,
  count: t.u32(),
  first: t.uint(),
  waiting: t.uint(),
  since: t.uint(),
  done: Position,
  skip: t.uint(),
  return: t.uint(),
  forced: t.uint().default(0),
  stopped: t.string().nullable(),
  found: Position.nullable(),
});
export type Pair = Infer<typeof Pair>;

export const Receipt = t.object({
  ...peer,
  last: Position,
  settled: t.uint(),
  refusals: t.array(t.object({ number: t.uint(), code: t.u32(), error: t.string() })),
});
export type Receipt = Infer<typeof Receipt>;

export function advanced({ number, refused }: Position, mark: string, isRefused: boolean): Position {
  return { number: number + 1, mark, refused: isRefused ? (refused + number + 1) >>> 0 : refused };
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
 * Returns the position that the receiver had at `start`, if it has taken the same messages since. That position can
 * have other refusals.
 */
export function positionAt(
  { last, settled, refusals }: Receipt,
  start: Position,
  markAt: MarkAt,
): Position | undefined {
  const taken = last.number - start.number;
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
  if (isName(service) && partition <= PARTITIONS_MAX) return;
  const text = `there can be no partition ${partition} of the service ${JSON.stringify(service)}`;
  throw new Refusal(Refusal.MALFORMED_PAYLOAD, text);
}

/** Returns the JSON of all records of the collection `name`. */
export function allRecords(name: string): Bytes[] {
  const records: Bytes[] = [];
  for (let start = `${name}\0`; ; ) {
    const entries = host.scan(start, `${name}\x01`, 0, 1000);
    if (entries.length === 0) return records;
    for (let at = 1; at < entries.length; at += 2) records.push(entries[at] as Bytes);
    start = after(entries[entries.length - 2] as Bytes);
  }
}

export const shortened = (text: string) => truncate(text, TEXT_BYTES_MAX);
export const returned = () => new Refusal(Refusal.RETURNED, "an operator has returned the message");
