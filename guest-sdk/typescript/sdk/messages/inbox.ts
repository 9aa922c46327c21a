// The receiver's side of messages: declares their handlers, and runs them for each batch that a relay delivers.
//
// A *relay* is the process that carries messages between clusters. A *pair* is one sending and one receiving partition.
//
// The messages of a pair are numbered. A relay may repeat or delay a batch, so the receiver keeps a *receipt* for each
// sender, with the position of the last message that it has handled. It runs only the messages after that position, so
// each takes effect exactly once. A message ends in one of three ways:
//
// - It is *accepted*: its handler has run, or an operator has skipped it.
// - It is *refused*: it has no effect, and the receipt keeps the error until the sender has seen it.
// - It *stops the pair*, because the module cannot handle it. It and all later messages stay with the sender.
//
// In the first two cases, the receiver has *taken* the message, and the receipt's position moves past it.

import { type Context, type Ignored, synchronous } from "../context.ts";
import { NamedRefusal, type Refusal, refusalOf } from "../errors.ts";
import type { Args, Received } from "../functions.ts";
import { withKey } from "../ids.ts";
import { isolatedHandler } from "../isolation.ts";
import {
  checkHash,
  checkPlace,
  isFrozen,
  isHalved,
  isName,
  type KeyField,
  keyField,
  ownsHash,
  type Place,
  placeText,
  placeType,
  relyOnPlace,
  storedPlace,
} from "../place.ts";
import { type Bytes, host } from "../runtime.ts";
import { hashOfKey, type IdOf, type IdOfOption, readIdOf } from "../split/forwards.ts";
import { delivering } from "../split/placement.ts";
import { valuesOf } from "../store/collection.ts";
import { atomically, put } from "../store/store.ts";
import { BAD, reason } from "../types/mismatch.ts";
import { kebabCase, object } from "../types/object.ts";
import { t } from "../types/t.ts";
import { type AnyType, type Infer, Type } from "../types/type.ts";
import { refusingUnknown } from "../types/unknown-fields.ts";
import {
  advanced,
  allRecords,
  checkPeer,
  type Misplaced,
  type Peer,
  Position,
  peer,
  RETURNED,
  Receipt,
  type RecordedRefusal,
  recordKey,
  START,
  shortened,
  TEXT_BYTES_MAX,
  takenAfter,
} from "./records.ts";

/** The name of the collection with the receipts. */
const INBOX = "quorate.inbox";
/**
 * The receiver takes no more messages while its receipt keeps this many refusals. The limit lets a receipt fit into a
 * stored value and into a command.
 */
const REFUSALS_MAX = 100;
/** If a named error (`defineError`) is too long for a receipt, its message is cut to this many characters. */
const NAMED_MESSAGE_CHARS_MAX = 128;
/** Reads and encodes receipts. The name "quorate" appears only in errors. */
const receipts = valuesOf("quorate", Receipt);

export interface MessageDefinition<A extends Args> {
  /** A comment for the schema. */
  description?: string;
  /** The services that may send the message. `self` is the module's own. */
  from: readonly string[];
  /** The fields of the message, or its type. */
  args: A;
  /** The field that selects the partition, as in the sender's outbox. */
  key?: string;
  /**
   * If `key` is the id of a row, such as an order number: the map or table of that row. The message then reaches the
   * row even after a split has moved it. `null` says that the key is not such an id. Commands have the same option.
   */
  idOf?: IdOfOption;
  /** The name for senders. By default, `payOut` is `pay-out`. */
  name?: string;
  /** A refusal undoes the changes, and goes back to the sender. Any other exception stops the pair. */
  handler: (cx: Context, message: Received<A>, from: Peer) => Ignored;
}

/** A result of `message`. */
export interface MessageHandler {
  readonly type: AnyType;
  readonly key: KeyField | undefined;
  readonly idOf: IdOf;
  readonly definition: Omit<MessageDefinition<never>, "args">;
}

/** Declares a message that the module accepts. It takes effect exactly once. */
export function message<A extends Args>(definition: MessageDefinition<A>): MessageHandler {
  const { args, from } = definition;
  if (!Array.isArray(from) || from.length === 0 || !from.every(isName)) {
    throw new TypeError('`from` lists the services that may send a message, such as ["orders"] or ["self"]');
  }
  const type = args instanceof Type ? args : object(args);
  const key = keyField(type, definition.key);
  return { type, key, idOf: readIdOf(definition.idOf, key !== undefined), definition };
}

export type Handlers = ReadonlyMap<string, MessageHandler>;

export function handlersByName(messages: Record<string, MessageHandler> = {}): Handlers {
  const handlers = new Map<string, MessageHandler>();
  for (const [key, handler] of Object.entries(messages)) {
    if (!handler?.type) throw new TypeError(`${key} must be the result of message({ ... })`);
    const { name = kebabCase(key) } = handler.definition;
    if (!isName(name)) throw new TypeError(`name the message "${name}" like "pay-out"`);
    if (handlers.has(name)) throw new TypeError(`more than one message has the name ${name}`);
    handlers.set(name, handler);
  }
  return handlers;
}

/**
 * `mark` is a random id of the message. A sender that was restored from a backup gives old numbers to new messages.
 * The receiver notices this because their marks differ.
 */
const Message = t.object({ name: t.string(), mark: t.string(), time: t.uint(), body: t.json() });

/** A batch of messages for their receiver. */
export const Delivery = t.object({
  from: t.object(peer),
  to: placeType,
  /** The position that the messages follow. The sender has seen all refusals up to here. */
  after: Position,
  /** An operator has skipped this many of the first messages. */
  skip: t.uint(),
  /** An operator has returned this many of the first messages to the sender. They are refused, unless skipped. */
  return: t.uint(),
  messages: t.array(Message),
});

/** Returns the receipt for each sender, without its refusals. */
export function allReceipts(): Receipt[] {
  return allRecords(INBOX).map((json) => ({ ...receipts.decode(json), refusals: [] }));
}

/**
 * Runs the command `quorate.deliver`: takes the new messages of a batch in order, and stores the receipt.
 *
 * The response has the new receipt. If a message stops the pair, `stopped` is the reason. One such reason is that a
 * split has given the message's key to another partition. Then `elsewhere` lists this message, and the later ones that
 * belong to other partitions too, so that the sender can reroute them.
 */
export function deliver(cx: Context, handlers: Handlers, delivery: Infer<typeof Delivery>) {
  const { to, after, messages } = delivery;
  const from = Object.freeze(delivery.from);
  checkPeer(from);
  // The *place* says which partition of which service this cluster is. It must be the one that the relay expects.
  const place = storedPlace();
  checkPlace(to, place);
  const key = recordKey(INBOX, from);
  const before: Receipt = receipts.load(key) ?? { ...from, last: START, settled: 0, refusals: [] };
  // The number of messages in this batch that an earlier delivery has already handled.
  const alreadyTaken = takenAfter(before, after, (at) => messages[at]?.mark);
  // The batch does not fit the receipt: it is late, or one side was restored from a backup. Only the sender can tell
  // which, so answer with the unchanged receipt.
  if (alreadyTaken === undefined) return { receipt: before, stopped: null };

  // The sender has seen the refusals up to `after`, so the receipt forgets them. `settled` says up to which message.
  const refusals = before.refusals.filter(({ number }) => number > after.number);
  const receipt = { ...before, settled: after.number, refusals };
  const stop = takeMessages(cx, handlers, place, delivery, alreadyTaken, receipt);

  const hasChanged = receipt.last !== before.last || receipt.settled !== before.settled;
  if (hasChanged) {
    // If this cluster has no place, it has taken the messages whatever their partition keys. This call records that
    // such a cluster can no longer be deployed as one of several partitions.
    relyOnPlace();
    put(key, receipts.encode(receipt));
  }
  const elsewhere = stop && stop.elsewhere.length > 0 ? stop.elsewhere : undefined;
  return { receipt, stopped: stop ? stop.why : null, elsewhere };
}

/** The reason why a message has stopped the pair, and the messages that the sender should reroute. */
interface Stop {
  readonly why: string;
  readonly elsewhere: Misplaced[];
}

/** Takes the messages of a batch from `first` on, and records each in `receipt`, until one stops the pair. */
function takeMessages(
  cx: Context,
  handlers: Handlers,
  place: Place | undefined,
  delivery: Infer<typeof Delivery>,
  first: number,
  receipt: Receipt,
): Stop | undefined {
  const { from, to, messages } = delivery;
  const mustWait = mustWaitForSplit(from, to);
  for (let at = first; at < messages.length; at++) {
    if (receipt.refusals.length >= REFUSALS_MAX) break;
    if (mustWait) return { why: `${placeText(to)} is being split`, elsewhere: [] };
    const next = messages[at] as Infer<typeof Message>;
    if (at < delivery.skip) {
      // A skipped message counts as accepted, and has no effect.
      noteTaken(receipt, next.mark, undefined);
      continue;
    }
    if (at < delivery.return) {
      noteTaken(receipt, next.mark, RETURNED);
      continue;
    }
    const outcome = isolatedHandler(() => handle(cx, admit(handlers, place, from, next)));
    if (typeof outcome === "string") {
      const number = receipt.last.number + 1;
      const why = shortened(`${placeText(to)} cannot take message ${number} (${next.name}): ${outcome}`);
      // Only a partition that comes from a split can have given keys to another one.
      return { why, elsewhere: isHalved() ? misplaced(handlers, delivery, at) : [] };
    }
    host.advanceTime();
    noteTaken(receipt, next.mark, outcome);
  }
  return undefined;
}

/** Runs the handler of an admitted message, and returns its refusal, if any. Passes on the reason for a stop. */
function handle(cx: Context, admitted: Admitted | string): RecordedRefusal | string | undefined {
  if (typeof admitted === "string") return admitted;
  const refusal = refusalOf(() => atomically(() => admitted.run(cx)));
  return refusal && { code: refusal.code, error: errorText(refusal) };
}

/**
 * Near its end, a split freezes the cluster, and waits until this service has no undelivered messages. So messages
 * from this service must still arrive. Those from other services wait, because their handlers could send new ones.
 */
function mustWaitForSplit(from: Peer, to: Place): boolean {
  const isOwnService = from.service === "self" || from.service === to.service;
  return isFrozen() && !isOwnService;
}

/** Moves the receipt past the next message. The message is accepted, unless it has a `refusal`. */
function noteTaken(receipt: Receipt, mark: string, refusal: RecordedRefusal | undefined): void {
  const number = receipt.last.number + 1;
  receipt.last = advanced(receipt.last, mark, refusal !== undefined);
  if (refusal) receipt.refusals.push({ number, ...refusal });
}

/**
 * Lists the messages from `first` on that belong to another partition.
 *
 * The list ends before a message that `admit` rejects, such as an unreadable one. Its partition key is unknown, so a
 * later message could have the same key. Rerouting the later one would let it overtake.
 */
function misplaced(
  handlers: Handlers,
  { from, to, messages }: Infer<typeof Delivery>,
  first: number,
): Misplaced[] {
  const listed = [];
  for (const next of messages.slice(first)) {
    // Pass no place, so that `admit` returns the hash even for a key of another partition.
    const admitted = admit(handlers, undefined, from, next);
    if (typeof admitted === "string") break;
    const { hash } = admitted;
    if (hash !== undefined && !ownsHash(to, hash)) listed.push({ mark: next.mark, hash });
  }
  return listed;
}

/** A message that is ready for its handler. */
interface Admitted {
  /** The hash that selects the partition, if the handler has a key. */
  readonly hash: number | undefined;
  readonly run: (cx: Context) => void;
}

/** Finds the handler of a message, and reads its body. A string is the reason why the pair must stop. */
function admit(
  handlers: Handlers,
  place: Place | undefined,
  from: Peer,
  { name, body }: Infer<typeof Message>,
): Admitted | string {
  const handler = handlers.get(name);
  if (!handler) return "the module has no handler for it";
  const { type, key, idOf, definition } = handler;
  if (!definition.from.includes(from.service))
    return `its handler does not accept the sender ${from.service}`;
  // A newer sender may have added a field, which must not get lost. So an unknown field is an error, unless it is null.
  const value = refusingUnknown(type.read, body, "not-null");
  if (value === BAD) return `it is unreadable: ${reason()}`;
  // If the message has a partition key, this partition must own it.
  const hash = key && hashOfKey(key.of(value), idOf);
  if (hash !== undefined) {
    const wrongPartition = refusalOf(() => checkHash(place, hash));
    if (wrongPartition) return wrongPartition.message;
  }
  return {
    hash,
    // `withKey` keeps the ids that the handler generates in the same partition as the message's key (../ids.ts).
    run: (cx) =>
      synchronous(delivering(() => withKey(hash, () => definition.handler(cx, value as never, from)))),
  };
}

/** Returns a refusal as the receipt keeps it: JSON for a named error, and otherwise only the message. */
function errorText(refusal: Refusal): string {
  if (!(refusal instanceof NamedRefusal)) return shortened(refusal.message);
  const json: Bytes = host.toJson(refusal.payload());
  if (json.length <= TEXT_BYTES_MAX) return host.fromUtf8(json);
  const message = [...refusal.message.toWellFormed()].slice(0, NAMED_MESSAGE_CHARS_MAX).join("");
  return host.fromUtf8(host.toJson({ error: refusal.name, message, fields: null }));
}
