// A feed: events that consumers follow in order. This file has the author's interface and the retention, and
// feed/log.ts has the stored form.
//
// The events are the rows of a table whose key is their position. So a deployment checks and converts them like any
// other rows, and operators see them as a table.

import type { Context, ReadContext } from "../context.ts";
import { Refusal } from "../errors.ts";
import { declare, phase, registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import type { RequiredFields } from "../types/object.ts";
import { type FeedPage, t } from "../types/t.ts";
import type { AnyType } from "../types/type.ts";
import type { Values } from "./collection.ts";
import { walk } from "./cursor.ts";
import {
  FeedLog,
  type Head,
  numberOf,
  type Position,
  positionAt,
  positionIn,
  TRIM_TIMER,
  textOf,
  textSuffix,
  timeOf,
} from "./feed/log.ts";
import { after, past, setTimer } from "./store.ts";
import type { Upgraded } from "./table/upgrade-chain.ts";
import { Table, type UpgradeOptions } from "./table.ts";

/** Maximum size of an event in JSON, so that every page fits into an answer. */
const EVENT_BYTES_MAX = 128 << 10;
const KEYS_MAX = 256;
/** A page ends after the event that reaches this size. */
const PAGE_BYTES = 64 << 10;
/** The bytes that a page needs for each event, apart from the event itself. */
const ENVELOPE_BYTES = 48;
/** An append trims more events than it adds, so that the retention holds at any rate of appends. */
const TRIMMED_PER_APPEND = 2;
/** The timer ends after this many events and keys. */
const TRIMMED_PER_TIMER = 500;
/** Unless events are overdue, the timer fires at most this often. In microseconds. */
const TRIM_INTERVAL = 1_000_000;

export interface FeedOptions {
  /** Trims the oldest events while the feed has more than this number. */
  keepLast?: number;
  /** Trims each event once it is older than this many milliseconds, within about a second. */
  keepFor?: number;
}

/** A key counts by its text, so `7` and `"7"` are the same. */
export type FeedKey = string | number | bigint;

function encodeKey(key: FeedKey): Bytes {
  // A key that is undefined by mistake must not become the text "undefined".
  if (typeof key !== "string" && typeof key !== "bigint" && !Number.isSafeInteger(key)) {
    throw new TypeError(`the key of an event is a string or an integer, unlike ${key}`);
  }
  return host.toStringKey(`${key}`);
}

function checkSize(unit: string, size: number, max: number): void {
  if (size <= max) return;
  throw new Refusal(Refusal.VALUE_TOO_LARGE, `an event of ${size} ${unit}, at most ${max} are stored`);
}

const countOf = ({ trimmed, last }: Head) => numberOf(last) - numberOf(trimmed);

/** Trims the events of one feed. */
export class Retention {
  readonly timerKey: Bytes;
  readonly #log: FeedLog;
  readonly #countMax: number;
  /** In microseconds. */
  readonly #ageMax: number;

  constructor(log: FeedLog, { keepLast = Infinity, keepFor = Infinity }: FeedOptions) {
    if (!(keepLast >= 1)) throw new RangeError(`the feed ${log.name} must keep at least one event`);
    if (!(keepFor >= 0)) throw new RangeError(`keepFor of the feed ${log.name} must be milliseconds`);
    this.timerKey = TRIM_TIMER + log.name;
    this.#log = log;
    this.#countMax = keepLast;
    this.#ageMax = Math.round(keepFor * 1000);
  }

  /**
   * Returns the oldest event, and the time from which it may be trimmed. Returns `undefined` if the feed keeps all its
   * events until further ones are appended.
   */
  #nextExpiry(head: Head): { position: Position; due: number } | undefined {
    const ageMax = countOf(head) > this.#countMax ? 0 : this.#ageMax;
    const position = ageMax === Infinity ? undefined : this.#log.oldest(head);
    if (position === undefined) return undefined;
    return { position, due: Math.min(timeOf(position) + ageMax, Number.MAX_SAFE_INTEGER) };
  }

  /** Trims the oldest event if it is due, and then returns the number of its keys. The caller stores the head. */
  trimOldest(head: Head): number | undefined {
    const expiry = this.#nextExpiry(head);
    if (expiry === undefined || expiry.due > host.time()) return undefined;
    head.trimmed = expiry.position;
    return this.#log.trimEvent(expiry.position);
  }

  /** Sets the timer for the oldest event, if the retention will trim it. */
  setTimer(): void {
    const expiry = this.#nextExpiry(this.#log.head());
    if (expiry === undefined) return;
    const now = host.time();
    setTimer(this.timerKey, expiry.due <= now ? now : Math.max(expiry.due, now + TRIM_INTERVAL));
  }

  fire(): void {
    const head = this.#log.head();
    let work = 0;
    while (work < TRIMMED_PER_TIMER) {
      const keys = this.trimOldest(head);
      if (keys === undefined) break;
      work += 1 + keys;
    }
    if (work > 0) this.#log.writeHead(head);
    this.setTimer();
  }
}

class EventTable<E> extends Table<[number, number], E> {
  /** The table changes this object in place when its rows get versions. */
  readonly codec: Values<E> = this.storedValues;
}

/** A split leaves all events in the old partition, and the new partition begins with an empty feed. */
export class Feed<E> {
  readonly name: string;
  readonly #events: EventTable<E>;
  readonly #log: FeedLog;
  readonly #retention: Retention;

  constructor(name: string, event: AnyType<E>, options: FeedOptions) {
    this.name = name;
    const position = t.tuple(t.uint(), t.timestamp());
    this.#events = new EventTable(name, position, event, undefined, { owner: "stays" });
    this.#log = new FeedLog(name);
    this.#retention = declare(registry.feeds, new Retention(this.#log, options), `the feed ${name}`);
  }

  /** Appends an event, if this operation succeeds. Throws `Refusal.VALUE_TOO_LARGE` beyond 128 KiB of JSON. */
  append(cx: Context, event: E): void {
    this.appendFor(cx, [], event);
  }

  /**
   * As `append`, and `readFor` also returns the event for each of these keys, at most 256.
   *
   * Each key keeps one small record after its events are trimmed. So use keys that recur, such as customers.
   */
  appendFor(_cx: Context, keys: readonly FeedKey[], event: E): void {
    const stored = this.#events.codec.encode(event);
    checkSize("bytes", stored.length, EVENT_BYTES_MAX);
    checkSize("keys", keys.length, KEYS_MAX);
    const head = this.#log.head();
    const wasEmpty = head.last === head.trimmed;
    head.last = positionAt(numberOf(head.last) + 1, host.time());
    this.#log.writeEvent(head.last, keys.map(encodeKey), stored);
    for (let trimmed = 0; trimmed < TRIMMED_PER_APPEND; trimmed++) {
      if (this.#retention.trimOldest(head) === undefined) break;
    }
    this.#log.writeHead(head);
    // A feed with events has its timer already. After a migration, the activation sets it.
    if (wasEmpty && phase.current !== "migrating") this.#retention.setTimer();
  }

  /**
   * Returns the next events after a position. Without one, it begins with the oldest event that the feed has. With
   * `"now"`, it begins behind the newest.
   *
   * Throws `Refusal.FEED_TRIMMED` if an event after that position is gone, and `Refusal.FEED_OTHER_HISTORY` if the feed
   * has never had that position.
   */
  read(_cx: ReadContext, position: string | null | undefined): FeedPage<E> {
    const log = this.#log;
    return this.#page(log.events, log.start(position ?? undefined), (_, event) => event);
  }

  /**
   * As `read`, but only with the events that were appended for this key. A position stays valid until an event of this
   * key that follows it is trimmed.
   */
  readFor(_cx: ReadContext, key: FeedKey, position: string | null | undefined): FeedPage<E> {
    const log = this.#log;
    const prefix = log.entriesOf(encodeKey(key));
    const start = log.startOfKey(prefix, position ?? undefined);
    return this.#page(prefix, start, (entry) => {
      const event = host.get(log.events + positionIn(entry));
      if (event === undefined) throw log.trimmed();
      return event;
    });
  }

  /** Fills a page from the events or entries with this prefix. `eventOf` returns the stored event for each. */
  #page(prefix: Bytes, start: Position, eventOf: (key: Bytes, value: Bytes) => Bytes): FeedPage<E> {
    const { decode } = this.#events.codec;
    const suffix = textSuffix();
    const events: FeedPage<E>["events"] = [];
    let bytes = 0;
    const add = (key: Bytes, value: Bytes) => {
      const stored = eventOf(key, value);
      bytes += ENVELOPE_BYTES + stored.length;
      events.push({ position: textOf(key, suffix), event: decode(stored) });
    };
    walk(after(prefix + start), past(prefix), () => bytes >= PAGE_BYTES, add);
    return { events, next: events.at(-1)?.position ?? textOf(start, suffix) };
  }

  /** As `upgrade` of a table. The events keep their positions. */
  upgrade<Old, New>(
    version: number,
    old: AnyType<Old>,
    toNew: (old: Old) => New,
    options?: UpgradeOptions<Old, New>,
  ): Upgraded<New, this, never, E> {
    this.#events.upgrade(version, old, toNew, options);
    return this as Upgraded<New, this, never, E>;
  }

  /** As `version` of a table. */
  version(version: number): this {
    this.#events.version(version);
    return this;
  }

  /** As `migrate` of a map. The events keep their positions. */
  migrate<W>(cx: Context, old: AnyType<W>, toNew: (old: W) => E): void {
    this.#events.migrate(cx, old, (event) => toNew(event));
  }

  /** In a migration: takes over the feed that another version called `oldName`. Its consumers can go on. */
  renameFrom(cx: Context, oldName: string): void {
    this.#events.renameFrom(cx, oldName);
  }
}

/**
 * Declares an append-only sequence of events. It keeps all of them, unless the options limit their number or age.
 * Consumers read it through a query with the argument `after`, which decides who may read which events.
 *
 * ```ts
 * const prices = feed("prices", t.uint(), { keepLast: 1000 });
 * query({
 *   args: { after: t.string().optional() },
 *   returns: t.feedPage(t.uint()),
 *   handler: (cx, { after }) => prices.read(cx, after),
 * });
 * ```
 */
export function feed<E, Required = never>(
  name: string,
  event: AnyType<E> & RequiredFields<Required>,
  options: FeedOptions = {},
): Feed<E> & RequiredFields<Required> {
  return new Feed(name, event, options);
}
