// The stored form of a feed, without the type of its events (specified in guest-sdk/src/store/feed/log.rs).
//
// The *position* of an event is its number and the time at which it was appended. An event has an *entry* for each of
// its keys. The last trimmed event of each key keeps its entry, the *mark*, which shows whether a consumer of that key
// has missed an event.

import { malformedPayload, Refusal } from "../../errors.ts";
import { storedPlace } from "../../place.ts";
import { type Bytes, host } from "../../runtime.ts";
import { DESCENDING, KEYS_ONLY } from "../cursor.ts";
import { after, checkKey, past, put, remove } from "../store.ts";

export const FEED_RECORDS = "quorate.feeds\0";
/** The name of the feed follows. */
export const TRIM_TIMER = "\0trim\0";

/** Returns the prefix of all records of a feed, which is also the key of its head. */
export const recordsOf = (feed: string): Bytes => `${FEED_RECORDS}${feed}\0`;

/** The number and the time in microseconds, in 8 bytes each. Stored keys of events and entries end with it. */
export type Position = Bytes;
const POSITION_BYTES = 16;

export function positionAt(number: number | bigint, time: number | bigint): Position {
  return host.toIntegerKey(number, 8, false) + host.toIntegerKey(time, 8, false);
}

export const numberOf = (position: Position) => Number(host.fromIntegerKey(position, 0, 8, false));
export const timeOf = (position: Position) => Number(host.fromIntegerKey(position, 8, 8, false));
export const positionIn = (stored: Bytes): Position => stored.slice(-POSITION_BYTES);

/** Returns the end of each position that consumers get. It has the number of partitions, so a split stops them. */
export function textSuffix(): string {
  const partitions = storedPlace()?.count ?? 1;
  return partitions > 1 ? `-${partitions}` : "";
}

/** Returns the form for consumers. `stored` is a position, or ends with one. */
export function textOf(stored: Bytes, suffix: string): string {
  const at = stored.length - POSITION_BYTES;
  return `${host.fromIntegerKey(stored, at, 8, false)}-${host.fromIntegerKey(stored, at + 8, 8, false)}${suffix}`;
}

/** The stored events are those after `trimmed`, up to `last`. Both begin at the origin. */
export interface Head {
  trimmed: Position;
  last: Position;
}

/** Returns the position in the first stored key of a range. */
function firstIn(start: Bytes, end: Bytes, flags = 0): Position | undefined {
  const [stored] = host.scan(checkKey(start), checkKey(end), flags | KEYS_ONLY, 1);
  return stored === undefined ? undefined : positionIn(stored);
}

/** The position before the first event. It has the number of the partition as its time. */
const origin = () => positionAt(0, storedPlace()?.partition ?? 1);

export class FeedLog {
  readonly name: string;
  /** The prefix of all events. */
  readonly events: Bytes;
  readonly #records: Bytes;

  constructor(name: string) {
    this.name = name;
    this.events = `${name}\0`;
    this.#records = recordsOf(name);
  }

  head(): Head {
    const stored = host.get(this.#records) ?? origin().repeat(2);
    return { trimmed: stored.slice(0, POSITION_BYTES), last: stored.slice(POSITION_BYTES) };
  }

  writeHead({ trimmed, last }: Head): void {
    put(this.#records, trimmed + last);
  }

  /** Returns the prefix of all entries of a key. */
  entriesOf(encodedKey: Bytes): Bytes {
    return `${this.#records}k${encodedKey}`;
  }

  #keysRecord(position: Position): Bytes {
    return `${this.#records}n${position.slice(0, 8)}`;
  }

  oldest({ trimmed }: Head): Position | undefined {
    return firstIn(after(this.events + trimmed), past(this.events));
  }

  /** An empty string is refused. It may come from a damaged file, and would silently repeat all events. */
  #parse(text: string): Position {
    const [, number, time, suffix = ""] = /^(\d{1,20})-(\d{1,20})(-\d+)?$/.exec(text) ?? [];
    if (
      number === undefined ||
      time === undefined ||
      [number, time].some((part) => BigInt(part) >= 2n ** 64n)
    ) {
      throw malformedPayload("position", "expected the position of an event, or `now`");
    }
    const position = positionAt(BigInt(number), BigInt(time));
    if (suffix !== textSuffix()) throw this.#splitSince(textOf(position, textSuffix()));
    return position;
  }

  /** Returns the position after which a read of the whole feed begins. */
  start(text: string | undefined): Position {
    if (text === undefined) return this.head().trimmed;
    if (text === "now") return this.head().last;
    const position = this.#parse(text);
    if (host.has(this.events + position)) return position;
    const { trimmed } = this.head();
    if (position === trimmed) return position;
    throw numberOf(position) < numberOf(trimmed) ? this.trimmed() : this.#otherHistory();
  }

  /** Returns the position after which a read of the entries with this prefix begins. */
  startOfKey(prefix: Bytes, text: string | undefined): Position {
    const end = past(prefix);
    if (text === undefined) return this.#markIn(prefix, end) ?? origin();
    if (text === "now") return firstIn(prefix, end, DESCENDING) ?? origin();
    const position = this.#parse(text);
    if (host.has(checkKey(prefix + position)) || position === origin()) return position;
    const hasLaterMark = this.#markIn(after(prefix + position), end) !== undefined;
    throw hasLaterMark ? this.trimmed() : this.#otherHistory();
  }

  /** Returns the first entry of a range, if it is a mark. */
  #markIn(start: Bytes, end: Bytes): Position | undefined {
    const first = firstIn(start, end);
    return first === undefined || host.has(this.events + first) ? undefined : first;
  }

  /** Stores an event, or nothing if a key is too long. */
  writeEvent(position: Position, encodedKeys: readonly Bytes[], event: Bytes): void {
    const entries = encodedKeys.map((key) => checkKey(this.entriesOf(key) + position));
    put(this.events + position, event);
    for (const entry of entries) put(entry, "");
    if (entries.length > 0) put(this.#keysRecord(position), encodedKeys.join(""));
  }

  /** Deletes the oldest event, whose entries replace the marks of its keys. Returns the number of these keys. */
  trimEvent(position: Position): number {
    remove(this.events + position);
    const record = this.#keysRecord(position);
    const encoded = host.get(record);
    if (encoded === undefined) return 0;
    remove(record);
    // These two bytes end each encoded key, and occur nowhere else.
    const keys = encoded.split("\0\x01").slice(0, -1);
    for (const key of keys) {
      const prefix = this.entriesOf(`${key}\0\x01`);
      // Search backwards. From the front, the scan would pass the tombstones of all recently deleted marks.
      const mark = firstIn(prefix, prefix + position, DESCENDING);
      if (mark !== undefined) remove(prefix + mark);
    }
    return keys.length;
  }

  trimmed(): Refusal {
    return new Refusal(Refusal.FEED_TRIMMED, `the feed ${this.name} has trimmed events after this position`);
  }

  #otherHistory(): Refusal {
    return new Refusal(
      Refusal.FEED_OTHER_HISTORY,
      `the feed ${this.name} has never had this position: it belongs to another history, such as the one before a restore or a reinstall, or to another feed, key or partition`,
    );
  }

  #splitSince(newPosition: string): Refusal {
    return new Refusal(
      Refusal.FEED_OTHER_HISTORY,
      `the number of partitions has changed since this position of the feed ${this.name}: after a split, continue in the old partition after ${newPosition}, and follow the new partition from its start`,
    );
  }
}
