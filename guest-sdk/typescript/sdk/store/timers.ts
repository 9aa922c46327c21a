// Timers with typed keys, and the dispatch of each timer that fires.
//
// The host keeps the timers, each with a key of bytes and a payload. For `timers("reminders", ...)`, these bytes are
// the name `reminders`, followed by the author's encoded key. The payload is empty, or the interval of a repeating
// timer.

import { percentEncoded } from "../bytes.ts";
import { type Context, type Ignored, synchronous } from "../context.ts";
import { malformedState, refusalOf } from "../errors.ts";
import { withKey } from "../ids.ts";
import { partitioning } from "../place.ts";
import { isListed, registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import { declareOwnedKeys, type KeyOwnerOptions, type OwnedKeys } from "../split/declarations.ts";
import { partitionKeyIn, trailOf } from "../split/owners.ts";
import { checkRemoval, checkWrite } from "../split/placement.ts";
import { BAD, wrongType } from "../types/mismatch.ts";
import { toMicros } from "../types/numbers.ts";
import type { KeyType } from "../types/type.ts";
import { type FiredTimer, type Keys, keysOf } from "./collection.ts";
import { TRIM_TIMER } from "./feed/log.ts";
import { fireSchedule } from "./jobs/schedules.ts";
import { declareStored } from "./migration/stored.ts";
import { continueEnd } from "./session-hooks.ts";
import { cancelTimer, setTimer } from "./store.ts";
import { fireBackgroundTimer } from "./table/table-background.ts";

/** Converts milliseconds to microseconds. `what` names the value in an error. */
function micros(millis: number, what: string): number | bigint {
  const converted = toMicros(millis);
  if (converted === BAD) throw wrongType(what);
  return converted;
}

/**
 * One kind of timers, with a timer for each key. The name and an encoded key have at most 255 bytes together.
 * Otherwise `set` and `repeat` throw `Refusal.KEY_TOO_LONG`.
 */
export class Timers<K> {
  readonly name: string;
  private readonly keyType: KeyType<K>;
  private readonly keys: Keys<K>;
  /** The encodings of keys under the earlier names of these timers. */
  private readonly aliases: Keys<K>[] = [];
  private readonly handler: (cx: Context, key: never) => Ignored;
  /** Tells a split which partition gets each timer. `owned.rule` is the author's option `owner`. */
  private readonly owned: OwnedKeys;

  constructor(
    name: string,
    key: KeyType<K>,
    handler: (cx: Context, key: K) => Ignored,
    { owner }: KeyOwnerOptions<K> = {},
  ) {
    this.name = name;
    this.keys = keysOf(name, key);
    this.keyType = key;
    this.handler = handler;
    this.owned = declareOwnedKeys({ kind: "timers", rule: owner, keys: this.keys }, key);
    declareStored({ name, kind: "timers", key });
    this.listen(this.keys);
  }

  /** Declares an earlier name. Timers that another version of the module has set under `oldName` count as these. */
  alias(oldName: string): this {
    const keys = keysOf(oldName, this.keyType);
    this.aliases.push(keys);
    declareOwnedKeys({ kind: "timers", rule: this.owned.rule, keys }, this.keyType);
    declareStored({ name: oldName, kind: "timers", key: this.keyType });
    this.listen(keys);
    return this;
  }

  /** Sets a timer for the time `due`, such as `cx.time + 60_000`. Replaces the timer with the same key. */
  set(_cx: Context, key: K, due: number): void {
    this.replace(key, micros(due, "the time of the timer"), "");
  }

  /** Sets a timer that fires after each `interval` milliseconds. It fires only once for all missed intervals. */
  repeat(_cx: Context, key: K, interval: number): void {
    // An interval of 0 becomes one microsecond.
    const period = BigInt(micros(interval, "the interval")) || 1n;
    this.replace(key, BigInt(host.time()) + period, host.toIntegerKey(period, 8, false));
  }

  cancel(_cx: Context, key: K): void {
    if (partitioning.hasStrictKeys && !partitioning.isAlone) checkRemoval(this.owned, key);
    cancelTimer(this.keys.encode(key));
    if (this.aliases.length > 0) this.cancelAliases(key);
  }

  private replace(key: K, due: number | bigint, payload: Bytes): void {
    if (partitioning.hasStrictKeys && !partitioning.isAlone) checkWrite(this.owned, key);
    setTimer(this.keys.encode(key), due, payload);
    if (this.aliases.length > 0) this.cancelAliases(key);
  }

  private cancelAliases(key: K): void {
    for (const keys of this.aliases) cancelTimer(keys.encode(key));
  }

  /** Lets `fireTimer` find these timers under the name in `keys`. */
  private listen(keys: Keys<K>): void {
    if (!isListed(`the timers ${keys.name}`)) return;
    registry.timers[keys.name] = (cx, timer) => this.fire(cx, keys, timer);
  }

  /** Calls the handler, and sets a repeating timer again. `keys` has the name under which the timer was set. */
  private fire(cx: Context, keys: Keys<K>, { due, key, payload }: FiredTimer): void {
    const isRepeating = payload !== "";
    if (isRepeating) {
      const nextDue = firstRepeatAfterNow(due, intervalIn(payload, this.name));
      // A timer that was set under an alias continues under the current name.
      const renamedKey = this.keys.prefix + key.slice(keys.prefix.length);
      setTimer(renamedKey, nextDue, payload);
    }
    const decodedKey = keys.decode(key) as never;
    const partitionKey = partitioning.hasStrictKeys ? partitionKeyOrHash(this.owned, decodedKey) : undefined;
    if (partitionKey === undefined) synchronous(this.handler(cx, decodedKey));
    else synchronous(withKey(partitionKey, () => this.handler(cx, decodedKey)));
  }
}

/** Decodes the payload of a repeating timer: its interval in microseconds. `name` names the timers in an error. */
function intervalIn(payload: Bytes, name: string): bigint {
  if (payload.length !== 8) throw malformedState(name, "a timer of another kind");
  return BigInt(host.fromIntegerKey(payload, 0, 8, false)) || 1n;
}

/** Returns the next time of a timer that was due at `due`, in microseconds. Skips the missed intervals. */
function firstRepeatAfterNow(due: number, interval: bigint): bigint {
  const missed = BigInt(Math.max(host.time() - due, 0)) / interval;
  return BigInt(due) + interval * (missed + 1n);
}

/**
 * Returns the partition key of a timer, or the hash of that key. `withKey` takes either, and ensures that the ids which
 * the handler generates belong to the same partition as the timer.
 *
 * Usually the partition key is the first part of the timer's key. If the option `owner` is a function, it decides.
 */
function partitionKeyOrHash(owned: OwnedKeys, key: unknown): string | number | undefined {
  if (typeof owned.rule !== "function") return partitionKeyIn(owned, key);
  let hash: number | undefined;
  // `owner` may name a row, whose own owner then counts: a reminder belongs to an order, and the order to a customer.
  // `trailOf` follows this chain. A mistake in it must not stop the timer, so a refusal is ignored. A split reports it.
  refusalOf(() => {
    hash = trailOf(owned, key, "").hash;
  });
  return hash;
}

/**
 * Declares timers. `handler` runs with the key of each timer that is due. After an exception, it runs again
 * after 1 s, 2 s, 4 s and so on, then every minute.
 */
export function timers<K>(
  name: string,
  key: KeyType<K>,
  handler: (cx: Context, key: K) => Ignored,
  options?: KeyOwnerOptions<NoInfer<K>>,
): Timers<K> {
  return new Timers(name, key, handler, options);
}

/** Passes a timer to its owner: the author's timers, an ended session, a table, jobs, a schedule, or a feed. */
export function fireTimer(cx: Context, timer: FiredTimer): void {
  const { key } = timer;
  const fire = registry.timers[key.substring(0, key.indexOf("\0"))];
  if (fire) fire(cx, timer);
  else fireLibraryTimer(cx, timer);
}

function fireLibraryTimer(cx: Context, timer: FiredTimer): void {
  if (continueEnd(cx, timer) || fireBackgroundTimer(timer)) return;
  if (registry.collections.some((collection) => collection.timer?.(cx, timer))) return;
  if (fireSchedule(cx, timer)) return;
  if (timer.key.startsWith(TRIM_TIMER)) {
    // The feed may have been renamed or removed since.
    registry.feeds.find(({ timerKey }) => timerKey === timer.key)?.fire();
    return;
  }
  // An earlier version of the module may have set it.
  const name = percentEncoded(timer.key.split("\0", 1)[0] ?? "");
  console.warn(`a timer of "${name}" fired, but the module declares no such timers`);
}
