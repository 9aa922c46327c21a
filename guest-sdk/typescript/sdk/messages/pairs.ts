// The sender's side of messages: a queue for each receiving partition, and the commands with which a *relay*, the
// process that carries messages, empties it (specified in guest-sdk/src/messages/pairs.rs).
//
// Suppose that this module sends a message to the service "bank", through an *outbox*, the collection for one type of
// message. This partition and one partition of the bank are a *pair*, which numbers its messages. Ours gets number 6.
//
// 1. `enqueue` appends the message to the pair's queue. `pair.done`, the last message that has left it, is at 5.
// 2. `batch` gives the message to the relay. The bank *takes* it, which means that it accepts or refuses it.
// 3. `acknowledge` gets the bank's *receipt*, whose `last` says that it has taken all up to 6. The message leaves the
//    queue, and `pair.done` advances to 6. If the bank has refused the message, the outbox's `onRefused` runs.
//
// Two problems *stop* a pair, and `pair.stopped` then has the reason for an operator:
//
// - A message cannot be delivered. The operator can *skip* it, which drops it, or *return* it to `onRefused`. The bank
//   must confirm either, unless the operator *forces* it (`giveUp`).
// - After a restore from a backup, the sides disagree about what was taken. `pair.found` then has the bank's position,
//   from which the operator can continue (`resume`).

import { toHex } from "../bytes.ts";
import type { Context } from "../context.ts";
import { Refusal, refusalOf } from "../errors.ts";
import { stamped, withStamp } from "../ids.ts";
import { isolatedHandler } from "../isolation.ts";
import { PARTITIONS_MAX, relyOnPlace, storedPlace } from "../place.ts";
import { registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import { valuesOf } from "../store/collection.ts";
import { atomically, put, remove } from "../store/store.ts";
import { BAD } from "../types/mismatch.ts";
import { isObject, kebabCase, object } from "../types/object.ts";
import { t } from "../types/t.ts";
import type { Infer } from "../types/type.ts";
import {
  advanced,
  allRecords,
  checkPeer,
  isSame,
  Misplaced,
  Pair,
  type Peer,
  Position,
  peer,
  positionAt,
  RETURNED,
  Receipt,
  type RecordedRefusal,
  recordKey,
  START,
  shortened,
  takenAfter,
} from "./records.ts";

/** The name of the collection with the pairs. */
const PAIRS = "quorate.pairs";
/**
 * The partition number of a special pair of each service. Its `count` is the number of the service's partitions. While
 * that is unknown, no partition can be chosen, so messages wait in this pair until `route` moves them on.
 */
const UNROUTED = 0;
const BATCH_MESSAGES_MAX = 1000;
/** A batch ends once its bodies have this many bytes. */
const BATCH_BYTES = 256 << 10;

/** A waiting message, without its body. `mark` is a random id, and `hash` is that of its partition key. */
const Queued = t.object({ name: t.string(), mark: t.string(), time: t.uint(), hash: t.u32() });
type Queued = Infer<typeof Queued>;
// These two decode and encode stored values.
const pairs = valuesOf("quorate", Pair);
const queue = valuesOf("quorate", Queued);
/** True while an outbox's `onRefused` runs. */
let isHandlingRefusal = false;

/**
 * The relay's report on a batch. A `Position` has the number of a message, its *mark*, which is a random id, and a
 * checksum of the refusals up to there.
 */
export const Acknowledgement = t.object({
  ...peer,
  /** The pair's `done`, the position of its last removed message, when the relay read the batch. */
  after: Position,
  /** The maximum number of messages to remove. */
  limit: t.u32(),
  /** Null if the delivery has failed. */
  receipt: Receipt.nullable(),
  /** The reason why the receiver cannot take the next message. */
  stopped: t.string().nullable(),
  /** The messages that a split has given to other partitions, and the number of the receiver's partitions. */
  elsewhere: t.array(Misplaced).optional(),
  count: t.u32().optional(),
});

/** An operator's order to skip or return the waiting messages up to the number `upTo`. */
export const GiveUp = object(
  { ...peer, upTo: t.uint(), withoutReceiver: t.boolean().default(false) },
  kebabCase,
);

/** Returns the stored pair, or an empty one. */
function load({ service, partition }: Peer): Pair {
  const to = { service, partition };
  checkPeer(to);
  const stored = pairs.load(recordKey(PAIRS, to));
  if (stored) return stored;
  return {
    ...to,
    count: 0,
    first: 0,
    waiting: 0,
    since: 0,
    done: START,
    skip: 0,
    return: 0,
    forced: 0,
    stopped: null,
    found: null,
  };
}

function save(pair: Pair): void {
  put(recordKey(PAIRS, pair), pairs.encode(pair));
}

/** Sets `since` to the time of the first waiting message, saves the pair, and returns it. */
function saveWithSince(pair: Pair): Pair {
  pair.since = pair.waiting === 0 ? 0 : messageAt(pair, 0).time;
  save(pair);
  return pair;
}

// A message is stored under two keys. Its body is in its outbox, so that a deployment checks its type. Its entry in the
// queue keeps the order across all outboxes for one service.
//
// `at` is the message's index in the queue. When an earlier message leaves, `at` falls by 1 and `pair.first` rises by
// 1. So their sum, the *slot*, stays the same, and both keys end with it, as an unsigned integer of 8 bytes.
const slot = (pair: Pair, at: number) => host.toIntegerKey(pair.first + at, 8, false);
const queueKey = (pair: Pair, at: number) => recordKey("quorate.queue", pair) + slot(pair, at);
const bodyKey = (pair: Pair, name: string, at: number) =>
  `${pair.service}/${name}\0${String.fromCharCode(pair.partition)}${slot(pair, at)}`;
const missing = (pair: Pair, at: number) =>
  new Refusal(Refusal.MALFORMED_STATE, `message ${pair.done.number + at + 1} is no longer stored`);
const wrongState = (text: string) => new Refusal(Refusal.WRONG_PAIR_STATE, text);

/** Returns the number of the partition, from 1 to `count`, that has the keys with this hash. */
const partitionFor = (hash: number, count: number) => (hash % count) + 1;

/** Returns the waiting message with the index `at`. */
function messageAt(pair: Pair, at: number): Queued {
  const message = queue.load(queueKey(pair, at));
  if (message === undefined) throw missing(pair, at);
  return message;
}

/** Appends a message, and saves the pair. */
function push(pair: Pair, message: Queued, body: Bytes): void {
  put(bodyKey(pair, message.name, pair.waiting), body);
  put(queueKey(pair, pair.waiting), queue.encode(message));
  if (pair.waiting === 0) pair.since = message.time;
  pair.waiting++;
  save(pair);
}

/** Removes the first message, and clears any stop, because a stop is about that message. The caller saves the pair. */
function pop(pair: Pair, message: Queued, isRefused: boolean): void {
  remove(bodyKey(pair, message.name, 0));
  remove(queueKey(pair, 0));
  pair.done = advanced(pair.done, message.mark, isRefused);
  pair.first++;
  pair.waiting--;
  // These two count the messages at the head of the queue that an operator has skipped or returned.
  pair.skip = Math.max(pair.skip - 1, 0);
  pair.return = Math.max(pair.return - 1, 0);
  pair.stopped = null;
  pair.found = null;
}

/**
 * Removes the first message. If it was refused, and no operator has skipped it, the outbox's `onRefused` runs first. If
 * that fails, the message stays, the pair is stopped, and the result is false.
 */
function popOrStop(cx: Context, pair: Pair, refusal: RecordedRefusal | undefined): boolean {
  const message = messageAt(pair, 0);
  if (refusal && pair.skip === 0) {
    const isHandled = handleRefusalOrStop(cx, pair, message, refusal);
    if (!isHandled) return false;
  }
  pop(pair, message, refusal !== undefined);
  return true;
}

/** Hands the first message to `onRefused`. If that fails, stops the pair, and returns false. */
function handleRefusalOrStop(cx: Context, pair: Pair, message: Queued, refusal: RecordedRefusal): boolean {
  // `onRefused` may send to this pair, so the pair is saved before it runs, and loaded again afterwards.
  save(pair);
  // If a call for the partition key "ann" sent the message, the ids that `onRefused` generates must belong to Ann's
  // partition too. With `strictKeys`, the last digits of the mark, its *stamp*, tell `withStamp` which ids those are.
  const why = withStamp(message.mark, () => runOnRefused(cx, pair, message.name, refusal));
  if (why !== undefined) {
    const which = `message ${pair.done.number + 1} (${message.name})`;
    pair.stopped = shortened(`cannot handle the refusal of ${which}: ${why}`);
    return false;
  }
  Object.assign(pair, load(pair));
  return true;
}

/** Runs `onRefused` for the first message. Returns the reason if that fails. */
function runOnRefused(cx: Context, pair: Pair, name: string, recorded: RecordedRefusal): string | undefined {
  const outbox = registry.outboxes.find(
    ({ service, message }) => service === pair.service && message === name,
  );
  if (!outbox) return `the module has no outbox ${pair.service}/${name}`;
  const body = host.get(bodyKey(pair, name, 0));
  if (body === undefined) return "it is no longer stored";
  const why = isolatedHandler(() => {
    // This belongs in the region, because it may call the author's function for the message of an error.
    const refusal = refusalFrom(recorded);
    isHandlingRefusal = true;
    try {
      return refusalOf(() => atomically(() => outbox.takeBack(cx, body, refusal)))?.message;
    } finally {
      isHandlingRefusal = false;
    }
  });
  host.advanceTime();
  return why;
}

/**
 * Returns the error for a refusal in a receipt. If this module defines an error with the same code and name, and the
 * fields fit, the result is an instance of that class. Otherwise it is a plain `Refusal`.
 */
function refusalFrom({ code, error }: RecordedRefusal): Refusal {
  const json = parseNamedError(error);
  if (!isObject(json) || typeof json.error !== "string" || typeof json.message !== "string") {
    return new Refusal(code, error);
  }
  const { error: name, message } = json;
  const Defined = registry.errors.find(
    ({ definition }) => definition.code === code && definition.name === name,
  );
  const fields = Defined ? Defined.definition.fields.read(json.fields) : BAD;
  const refusal = Defined && fields !== BAD ? new Defined(fields as never) : new Refusal(code, message);
  return Object.assign(refusal, { name, message });
}

/** A named error is JSON, and any other error is only its message. Returns `undefined` for the latter. */
function parseNamedError(error: string): unknown {
  if (!error.startsWith("{")) return undefined;
  try {
    return host.fromJson(host.toUtf8(error));
  } catch (thrown) {
    // A plain message may begin with a brace too.
    if (thrown instanceof SyntaxError) return undefined;
    throw thrown;
  }
}

/** Guesses for an operator why a receipt does not agree with the pair. The first cause that fits is named. */
function disagreement(pair: Pair, receipt: Receipt): string {
  const { waiting, forced } = pair;
  const done = pair.done.number;
  const last = receipt.last.number;
  // `forced` is the first message that an operator has removed without asking the receiver, or 0. So only the earlier
  // ones are confirmed.
  const confirmed = forced > 0 ? forced - 1 : done;
  let cause: string;
  // A side that knows no message at all may also be a new cluster.
  if (last === 0 && confirmed > 0) {
    cause = "the receiver was restored from an older backup, or replaced by an empty cluster";
  } else if (done === 0) {
    cause = "the sender was restored from an older backup, or replaced by an empty cluster";
  } else if (last < confirmed) {
    cause = "the receiver was restored from an older backup";
  } else if (last > done + waiting || receipt.settled > confirmed) {
    // The sender was once further than it is now: the receiver has taken messages that the sender does not have, or
    // it remembers that the sender had already confirmed more of them (`settled`).
    cause = "the sender was restored from an older backup";
  } else if (forced > 0) {
    // An operator has removed messages without the receiver, which now answers again.
    cause = "the receiver is back";
  } else {
    cause = "the two sides know different messages, so one was restored from an older backup";
  }
  const text = `${cause}: the receiver has taken ${last} messages, and the sender has ${confirmed} confirmed and ${waiting} waiting`;
  return forced > 0 ? `${text}; the messages ${forced} to ${done} were given up without the receiver` : text;
}

/** Adds a message to the pair that `hash` selects. An error leaves the data as it was. */
export function enqueue(service: string, name: string, hash: number, body: Bytes, capacity: number): void {
  let pair = load({ service, partition: UNROUTED });
  // `count` is the number of the service's partitions, or 0 while it is unknown. Even if it is known, the message must
  // not overtake those that are not routed yet.
  const canRoute = pair.count > 0 && pair.waiting === 0;
  if (canRoute) pair = load({ service, partition: partitionFor(hash, pair.count) });
  // `onRefused` may exceed the capacity. If it failed here, its message would stay, and the outbox could never drain.
  if (pair.waiting >= capacity && !isHandlingRefusal) {
    throw new Refusal(
      Refusal.OUTBOX_FULL,
      `the outbox is full: ${pair.waiting} messages wait for ${service}`,
    );
  }
  // The mark is eight random bytes in hex, reversed because the library for Rust prints them as a little-endian number.
  // `stamped` may replace its last digits: see `handleRefusalOrStop`.
  const mark = stamped(toHex([...host.randomBytes(8)].reverse().join("")));
  push(pair, { name, mark, time: host.time(), hash }, body);
}

export function allPairs(): Pair[] {
  return allRecords(PAIRS).map(pairs.decode);
}

/** Runs the query `quorate.batch`. Builds its JSON by hand, so that the bodies stay exactly as they are stored. */
export function batch(to: Peer, limit: number): Bytes {
  const pair = load(to);
  const messages: Bytes[] = [];
  const length = Math.min(pair.waiting, limit, BATCH_MESSAGES_MAX);
  let bytes = 0;
  for (let at = 0; at < length && bytes < BATCH_BYTES; at++) {
    const { name, mark, time } = messageAt(pair, at);
    let body = host.get(bodyKey(pair, name, at));
    // A migration may have deleted the body. A skipped or returned message needs none.
    if (body === undefined && at < Math.max(pair.skip, pair.return)) body = "null";
    // Otherwise the batch ends before this message. Once it is the first one, the query fails.
    if (body === undefined && at === 0) throw missing(pair, at);
    if (body === undefined) break;
    bytes += body.length;
    messages.push(`{"name":"${name}","mark":"${mark}","time":${time},"body":${body}}`);
  }
  return `{"place":${host.toJson(storedPlace() ?? null)},"pair":${pairs.encode(pair)},"messages":[${messages}]}`;
}

/** Runs `quorate.route`: stores the number of a service's partitions, and moves unrouted messages to their pairs. */
export function route(service: string, count: number, limit: number): Pair {
  const unrouted = load({ service, partition: UNROUTED });
  if (count < 1 || count > PARTITIONS_MAX)
    throw wrongState(`a service has 1 to ${PARTITIONS_MAX} partitions`);
  const hasRoutedMessages = (pair: Pair) =>
    pair.service === service && pair.partition !== UNROUTED && pair.waiting > 0;
  if (unrouted.count !== count && allPairs().some(hasRoutedMessages)) {
    // The number has changed while messages wait under the old one. With the count 0, new messages stay unrouted, so
    // that those pairs can become empty.
    const stopped = `${service} now has ${count} partitions, but messages still wait for its former ones`;
    return saveWithSince({ ...unrouted, count: 0, stopped });
  }
  // The pairs now depend on which partition this cluster is, so it no longer counts as an unused cluster.
  relyOnPlace();
  unrouted.count = count;
  unrouted.stopped = null;
  moveUnrouted(unrouted, service, count, limit);
  return saveWithSince(unrouted);
}

/** Moves up to `limit` unrouted messages to the pairs of `count` partitions. The caller saves `unrouted`. */
function moveUnrouted(unrouted: Pair, service: string, count: number, limit: number): void {
  const length = Math.min(unrouted.waiting, limit, BATCH_MESSAGES_MAX);
  let bytes = 0;
  for (let moved = 0; moved < length && bytes < BATCH_BYTES; moved++) {
    const message = messageAt(unrouted, 0);
    const body = host.get(bodyKey(unrouted, message.name, 0));
    // A migration may have deleted the body. Stop before such a message, and fail once it is the first one.
    if (body === undefined && moved === 0) throw missing(unrouted, 0);
    if (body === undefined) break;
    bytes += body.length;
    const target = load({ service, partition: partitionFor(message.hash, count) });
    push(target, message, body);
    pop(unrouted, message, false);
  }
}

/** Runs `quorate.acknowledge`: removes the messages that the receiver has taken, or records why the pair stops. */
export function acknowledge(cx: Context, report: Infer<typeof Acknowledgement>): Pair {
  const pair = load(report);
  const { receipt } = report;
  const stopped = report.stopped === null ? null : shortened(report.stopped);
  // If the pair has moved since the relay read its batch, the receipt may be out of date, so ignore it. From here on,
  // a receipt that does not match is a real disagreement.
  if (!isSame(report.after, pair.done)) return pair;
  // The delivery has failed, so only record the reason.
  if (receipt === null) return saveWithSince({ ...pair, stopped });

  const markAt = (at: number) => queue.load(queueKey(pair, at))?.mark;
  // The number of waiting messages that the receiver has taken, or undefined if the two sides disagree.
  const taken = takenAfter(receipt, pair.done, markAt);
  if (taken === undefined) {
    // Say that the sender is at message 5, and the receiver at 8. `resume` will continue from `found`:
    // - If both have the same messages, and differ only in which were refused, `positionAt` returns the receiver's
    //   position at message 5. Continuing from 8 would send 6 to 8 again as 9 to 11, and run them twice.
    // - Otherwise `positionAt` has no result, and the sender continues from the receiver's message 8.
    const found = positionAt(receipt, pair.done, markAt) ?? receipt.last;
    return saveWithSince({ ...pair, stopped: disagreement(pair, receipt), found });
  }

  recordAgreement(pair);
  popTaken(cx, pair, receipt, Math.min(taken, report.limit));
  // `elsewhere` and `stopped` are about the first message that the receiver has not taken. So they apply only once all
  // taken messages have left the queue.
  if (isSame(pair.done, receipt.last)) {
    if (report.elsewhere?.length) reroute(pair, report.elsewhere, report.count ?? 0, report.limit);
    else if (stopped !== null) pair.stopped = stopped;
  }
  return saveWithSince(pair);
}

/** Forgets earlier problems, because a receipt agrees with the pair. The caller saves the pair. */
function recordAgreement(pair: Pair): void {
  // Forget that an operator has removed messages without asking the receiver.
  pair.forced = 0;
  const wasInDisagreement = pair.found !== null;
  if (wasInDisagreement || pair.waiting === 0) pair.stopped = null;
  pair.found = null;
}

/** Removes the first `count` messages, which the receiver has taken. Ends early if the pair stops. */
function popTaken(cx: Context, pair: Pair, receipt: Receipt, count: number): void {
  const refusedByNumber = new Map(receipt.refusals.map((refused) => [refused.number, refused]));
  for (let left = count; left > 0; left--) {
    if (!popOrStop(cx, pair, refusedByNumber.get(pair.done.number + 1))) return;
  }
}

/** A message near the head of a queue. `newHash` selects its new pair, and is undefined if the message stays. */
interface Waiting {
  readonly message: Queued;
  readonly body: Bytes;
  readonly newHash: number | undefined;
}

/**
 * Moves messages to other pairs after a split of the receiver (specified in guest-sdk/src/messages/pairs/rerouting.rs).
 * The receiver now has `count` partitions, and has `listed` the messages that belong to a different one. Only the first
 * `limit` messages of the queue are considered. The caller saves the pair.
 *
 * For example, A, B, C and D wait as the numbers 6 to 9, and A and C are listed. These two go to the end of their new
 * pairs. `done` does not change, so B and D become the numbers 6 and 7.
 *
 * An old batch with A, B, C and D may still reach the receiver. That is harmless: A belongs to another partition, so
 * the receiver stops at A, and takes nothing.
 */
function reroute(pair: Pair, listed: Misplaced[], count: number, limit: number): void {
  const hasPartition = count <= PARTITIONS_MAX && pair.partition >= 1 && pair.partition <= count;
  if (!hasPartition || listed.some(({ hash }) => partitionFor(hash, count) === pair.partition)) {
    throw wrongState("the listed messages belong to no other partition");
  }
  // An operator has skipped or returned the first message. The receiver takes such a message whatever its key is, and a
  // batch with that order may be on its way. So the message must stay in this pair.
  if (pair.skip > 0 || pair.return > 0) return;

  const head = readHead(pair, listed, limit);
  removeHead(pair, head);
  storeHead(pair, head, count);
}

/** Removes all messages of `head` from the store, and shortens the queue by those that move to other pairs. */
function removeHead(pair: Pair, head: Waiting[]): void {
  for (const [at, { message }] of head.entries()) {
    remove(bodyKey(pair, message.name, at));
    remove(queueKey(pair, at));
  }
  const movedCount = head.filter(({ newHash }) => newHash !== undefined).length;
  // The staying messages fill the last slots of the head, so that no gap separates them from the messages behind it.
  pair.first += movedCount;
  pair.waiting -= movedCount;
}

/** Stores each message again: in its new slot of this pair, or at the end of another of the `count` pairs. */
function storeHead(pair: Pair, head: Waiting[], count: number): void {
  let at = 0;
  for (const { message, body, newHash } of head) {
    if (newHash === undefined) {
      put(bodyKey(pair, message.name, at), body);
      put(queueKey(pair, at), queue.encode(message));
      at++;
    } else {
      const target = load({
        service: pair.service,
        partition: nextPartition(pair.partition, newHash, count),
      });
      push(target, { ...message, hash: newHash }, body);
      pair.stopped = null;
    }
  }
}

/**
 * Reads the waiting messages up to the last listed one, or up to a limit. The result is empty if the list is out of
 * date.
 */
function readHead(pair: Pair, listed: Misplaced[], limit: number): Waiting[] {
  const head: Waiting[] = [];
  const length = Math.min(pair.waiting, limit, BATCH_MESSAGES_MAX);
  let listedSeen = 0;
  let bytes = 0;
  for (let at = 0; at < length && listedSeen < listed.length && bytes < BATCH_BYTES; at++) {
    const next = listed[listedSeen] as Misplaced;
    const message = messageAt(pair, at);
    const isListed = message.mark === next.mark;
    // The list is out of date if it does not begin with the first waiting message.
    const isLate = at === 0 && !isListed;
    const body = host.get(bodyKey(pair, message.name, at));
    if (isLate || body === undefined) break;
    bytes += body.length;
    if (isListed) listedSeen++;
    head.push({ message, body, newHash: isListed ? next.hash : undefined });
  }
  return head;
}

/**
 * Returns the partition to which a split moved the keys with this hash, when it took them from `partition`. Later
 * splits may have moved them on. The receiver now has `count` partitions.
 *
 * For example, the hash 7 belongs to 1 of 1, then to 2 of 2, and then to 4 of 4. A message that waits for partition 1
 * goes to partition 2, even if there are four by now. Earlier messages with its key may still wait for partition 2, and
 * it must not overtake them.
 */
function nextPartition(partition: number, hash: number, count: number): number {
  // Replay the splits. Begin with the smallest count from which doubling leads to `count`: 1 for 8, and 3 for 12.
  // With n partitions, the hash was in number `hash % n`, counted from 0, and the keys of `partition` were in number
  // `(partition - 1) % n`. Stop at the first n at which these differ. In the example, that is n = 2.
  let earlierCount = count;
  while (earlierCount % 2 === 0) earlierCount /= 2;
  while (earlierCount < count && hash % earlierCount === (partition - 1) % earlierCount) earlierCount *= 2;
  return partitionFor(hash, earlierCount);
}

/** Runs `quorate.skip`, which drops waiting messages, or `quorate.return`, which hands them to `onRefused`. */
export function giveUp(cx: Context, order: Infer<typeof GiveUp>, verdict: "skip" | "return"): Pair {
  const { upTo, withoutReceiver } = order;
  const pair = load(order);
  const count = upTo - pair.done.number;
  // These messages have left the queue already, for example because the order is a repeat.
  if (count <= 0) return pair;
  if (count > pair.waiting) throw wrongState(`this pair has no message ${upTo}`);
  // `withoutReceiver` needs no stop, because a receiver that does not answer leaves the pair running.
  if (pair.stopped === null && !withoutReceiver) throw wrongState("this pair is not stopped");
  // An earlier batch with these messages may still be on its way, so only the receiver can ensure that they have no
  // effect. Store the order in the pair's field `skip` or `return`, and the next batch carries it to the receiver.
  if (pair.partition !== UNROUTED && !withoutReceiver) {
    return saveWithSince({ ...pair, [verdict]: Math.max(pair[verdict], count) });
  }
  // Remove the messages at once. Either they are unrouted, so that no receiver has seen them, or the operator accepts
  // that they may have taken effect.
  for (let left = Math.min(count, BATCH_MESSAGES_MAX); left > 0; left--) {
    if (!popOrStop(cx, pair, verdict === "return" ? RETURNED : undefined)) break;
    // Remember the first message that was removed without asking the receiver, for `disagreement`.
    if (pair.forced === 0 && pair.partition !== UNROUTED) pair.forced = pair.done.number;
  }
  return saveWithSince(pair);
}

/** Runs `quorate.resume`: ends a disagreement, and continues from the receiver's position. */
export function resume(to: Peer): Pair {
  const pair = load(to);
  if (pair.found === null) throw wrongState("this pair was not stopped by a restore");
  return saveWithSince({ ...pair, done: pair.found, found: null, stopped: null, forced: 0 });
}
