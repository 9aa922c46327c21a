// The *relay* of tests, which carries messages between simulated clusters (specified in guest-sdk/src/messages.rs).
//
// Say that the messages 6 to 9 wait at `orders` for a partition of `billing`. One *round* makes three requests:
//
// 1. `batch` asks the sender for these messages, and for their `pair`: the record of their queue.
// 2. `deliver` hands them to the receiver. It answers with a *receipt*, such as "I have taken all up to 8".
// 3. `acknowledge` brings the receipt to the sender, which removes 6 to 8 from the queue.
//
// A round is a generator that yields each request, and gets the result or the error back. So its caller (services.ts)
// can interleave rounds, and lose, repeat or delay any request.

import { Refusal } from "../errors.ts";
import type { Pair, Peer } from "../messages/records.ts";
import type { Place } from "../place.ts";
import type { Simulation } from "../test.ts";
import { CommandsWait, Trap } from "./failures.ts";
import { parse, stringify } from "./json.ts";

/** The maximum number of messages that one request handles. */
const LIMIT = 100;
/** Partitions count from 1. Messages wait under this number until the sender knows how many the service has. */
const UNROUTED = 0;

/** A partition of a service. */
export interface Cluster {
  /** The name of the service, the number of this partition, and how many partitions the service has. */
  readonly place: Place;
  readonly simulation: Pick<Simulation<never, never>, "send" | "advance">;
}

/** A call of the reserved command or query `quorate.NAME`. */
export interface Request {
  to: Cluster;
  step: "call" | "query";
  name: string;
  args: unknown;
}

export type Round<Result = void> = Generator<Request, Result, unknown>;

interface Batch {
  pair: Pair;
  messages: unknown[];
}

export const command = (to: Cluster, name: string, args: unknown): Request => ({
  to,
  step: "call",
  name,
  args,
});
export const query = (to: Cluster, name: string, args: unknown): Request => ({
  to,
  step: "query",
  name,
  args,
});

/** Stands for the result of a request that a split keeps waiting. The relay abandons its round. */
export const NO_ANSWER = Symbol("no answer");

/** Returns the result of a request. The module's refusal or trap is returned too, not thrown. */
export async function send({ to, step, name, args }: Request): Promise<unknown> {
  try {
    return parse(await to.simulation.send(step, stringify({ [`quorate.${name}`]: args })));
  } catch (error) {
    if (error instanceof Refusal || error instanceof Trap) return error;
    if (error instanceof CommandsWait) return NO_ANSWER;
    throw error;
  }
}

/** Runs a round for the messages from `sender` to one partition. `clusters` lists all clusters of the test. */
export function* round(sender: Cluster, { service, partition }: Peer, clusters: readonly Cluster[]): Round {
  // The name "self" stands for the sender's own service.
  const name = service === "self" ? sender.place.service : service;
  const receivers = clusters.filter(({ place }) => place.service === name);
  const receiver = partition === UNROUTED ? undefined : receivers[partition - 1];

  const answer = yield query(sender, "batch", { service, partition, limit: LIMIT });
  if (answer instanceof Error) throw answer;
  const batch = answer as Batch;
  // The common arguments of `acknowledge`. `after` names the message before the batch: 5 in the example above.
  const report = { service, partition, after: batch.pair.done, limit: LIMIT };

  let outcome: unknown;
  if (receiver) {
    outcome = yield* carry(sender, receiver, batch, report);
  } else if (receivers.length > 0) {
    // Tell the sender how many partitions the service has, so that it can assign each message to one.
    outcome = yield command(sender, "route", { service, count: receivers.length, limit: LIMIT });
  } else {
    outcome = new Error(`the test has no service ${name}`);
  }
  // After a failure there is no receipt. Only tell the sender why its queue has stopped.
  if (outcome instanceof Error) {
    yield command(sender, "acknowledge", { ...report, receipt: null, stopped: outcome.message });
  }
}

/** Delivers a batch, and brings the receipt back. Returns the receiver's error, or else the sender's result. */
function* carry(sender: Cluster, receiver: Cluster, batch: Batch, report: object): Round<unknown> {
  const outcome = yield* deliver(sender, receiver, batch);
  if (outcome instanceof Error) return outcome;
  const delivered = outcome as { elsewhere?: unknown };
  // If the receiver was split, `elsewhere` lists the messages whose keys now belong to other partitions. To reroute
  // them, the sender needs the new number of partitions.
  const count = delivered.elsewhere ? { count: receiver.place.count } : {};
  return yield* acknowledge(sender, { ...report, ...delivered, ...count });
}

/** Returns the receiver's response, which has the receipt, or its error. */
function* deliver(sender: Cluster, receiver: Cluster, { pair, messages }: Batch): Round<unknown> {
  const service = pair.service === "self" ? "self" : sender.place.service;
  const from = { service, partition: sender.place.partition };
  // An operator can give up on the first messages of the queue. `skip` counts those to drop, and `return` those to
  // send back as refused.
  const delivery = { from, to: receiver.place, after: pair.done, skip: pair.skip, return: pair.return };
  const outcome = yield command(receiver, "deliver", { ...delivery, messages });
  if (!(outcome instanceof Trap)) return outcome;
  // A trap undoes the whole batch, but the messages before the one that traps must arrive. So send only the first.
  return yield command(receiver, "deliver", { ...delivery, messages: messages.slice(0, 1) });
}

/** Hands a receipt to the sender. If the author's `onRefused` traps, tries again with only the first message. */
function* acknowledge(sender: Cluster, acknowledgement: object): Round<unknown> {
  const outcome = yield command(sender, "acknowledge", acknowledgement);
  if (!(outcome instanceof Trap)) return outcome;
  return yield command(sender, "acknowledge", { ...acknowledgement, limit: 1 });
}
