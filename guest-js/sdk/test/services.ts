// Several services and their partitions in one test, with relays that lose, repeat and delay their requests.

import { Calls } from "../calls.ts";
import { Refusal } from "../errors.ts";
import type { Pair, Position, Receipt } from "../messages/records.ts";
import type { Commands, Module, Queries } from "../module.ts";
import { hashOf, PARTITIONS_MAX, type Place, placedArgument, placeText } from "../place.ts";
import { type Simulation, type SimulationOptions, simulate } from "../test.ts";
import { SimulationError, Trap } from "./failures.ts";
import { parse, stringify } from "./json.ts";

/** A handler may send further messages. */
const PASSES_MAX = 10_000;
const RELAYS = 2;

export interface ServiceOptions extends Omit<SimulationOptions, "seed"> {
  /** From 1 to 64. By default 1. */
  partitions?: number;
}

/** Returns the partition of a key, from 1 to `count`. */
export function partitionOf(key: string | number | bigint, count: number): number {
  return (hashOf(Buffer.from(`${key}`).toString("latin1")) % count) + 1;
}

/** A service of `Services`. Its `call` and `query` go to the partition of their key. */
export class Service<C extends Commands, Q extends Queries> {
  readonly call: Simulation<C, Q>["call"];
  readonly query: Simulation<C, Q>["query"];
  readonly partitions: readonly Simulation<C, Q>[];

  constructor(module: Module<C, Q>, partitions: Simulation<C, Q>[]) {
    this.partitions = partitions;
    this.call = this.routed("call", new Calls("command", module.commands)) as never;
    this.query = this.routed("query", new Calls("query", module.queries)) as never;
  }

  /** Returns a partition, counted from 1. */
  partition(number: number): Simulation<C, Q> {
    const partition = this.partitions[number - 1];
    if (!partition) throw new SimulationError(`the service has no partition ${number}`);
    return partition;
  }

  private routed(step: "call" | "query", calls: Calls): unknown {
    const count = this.partitions.length;
    const methods = [...calls.functions].map(([name, { key }]) => {
      const method = async (args: unknown) => {
        if (!key && count > 1) throw new SimulationError(`${name} has no key: call it on one \`partition\``);
        const own = this.partition(key && count > 1 ? partitionOf(key.of(args), count) : 1)[step];
        return (own[name] as (args: unknown) => unknown)(args);
      };
      return [name, method];
    });
    return Object.fromEntries(methods);
  }
}

interface Cluster {
  readonly place: Place;
  readonly simulation: Pick<Simulation<never, never>, "send" | "advance">;
}

interface Request {
  to: Cluster;
  step: "call" | "query";
  name: string;
  args: unknown;
}

/** A round of a relay. It gets the result of each request, or its error. */
type Round = Generator<Request, void, unknown>;

/** Services that send messages to each other. Messages move only with `run` and `deliver`. */
export class Services {
  private readonly clusters: Cluster[] = [];
  private readonly seed: number;
  private draws = 0;
  private readonly relays: ({ round: Round; request: Request } | undefined)[] = [];
  /** Requests that arrive later. Nobody waits for their results. */
  private readonly late: Request[] = [];

  /** `seed` decides the faults, and the random numbers of the modules. */
  constructor(seed = 0) {
    this.seed = seed;
  }

  /** Starts a service with the compiled form of `module`. */
  async add<C extends Commands, Q extends Queries>(
    name: string,
    module: Module<C, Q>,
    { partitions: count = 1, ...options }: ServiceOptions = {},
  ): Promise<Service<C, Q>> {
    if (!Number.isInteger(count) || count < 1 || count > PARTITIONS_MAX) {
      throw new RangeError(`a service has 1 to ${PARTITIONS_MAX} partitions, not ${count}`);
    }
    if (this.partitionsOf(name).length > 0) throw new SimulationError(`there is a service ${name} already`);
    const partitions = [];
    for (let partition = 1; partition <= count; partition++) {
      const place = { service: name, partition, count };
      const argument = count > 1 ? placedArgument(place, options.argument) : (options.argument ?? "");
      const simulation = await simulate(module, { ...options, argument, seed: this.random(2 ** 32) });
      const to = { place, simulation };
      const placed = count > 1 && (await send({ to, step: "call", name: "place", args: to.place }));
      if (placed instanceof Error) {
        throw new SimulationError(
          `the module cannot become a partition. Does it have a key? ${placed.message}`,
        );
      }
      this.clusters.push(to);
      partitions.push(simulation);
    }
    return new Service(module, partitions);
  }

  /** Advances the time of all partitions. */
  async advance(milliseconds: number): Promise<void> {
    for (const { simulation } of this.clusters) await simulation.advance(milliseconds);
  }

  /** Lets two relays send this many requests. Some are lost, repeated or delayed. A batch needs three. */
  async run(requests: number): Promise<void> {
    for (let left = requests; left > 0; left--) {
      if (this.late.length > 0 && this.random(5) === 0) {
        await send(this.late.splice(this.random(this.late.length), 1)[0] as Request);
        continue;
      }
      const at = this.random(RELAYS);
      const relay = this.relays[at] ?? (await this.begin());
      this.relays[at] = undefined;
      if (!relay) continue;
      const fault = (["lost", "unanswered", "delayed", "repeated"] as const)[this.random(16)];
      if (fault === "delayed" || fault === "repeated") this.late.push(relay.request);
      if (fault === "lost" || fault === "delayed") continue;
      const next = relay.round.next(await send(relay.request));
      if (!next.done && fault !== "unanswered") this.relays[at] = { ...relay, request: next.value };
    }
  }

  /** Carries all messages and refusals without faults, including those that they cause. Fails if a pair stops. */
  async deliver(): Promise<void> {
    for (let pass = 0, before = ""; pass < PASSES_MAX; pass++) {
      const busy = await this.busyPairs();
      const now = stringify(busy.map(([{ place }, pair]) => [place, pair]));
      const [from, stopped] = busy.find(([, pair]) => pair.stopped !== null) ?? [];
      if (busy.length === 0) return;
      if (now === before && from && stopped) {
        const pair = `from ${placeText(from.place)} to ${stopped.service} ${stopped.partition}`;
        throw new SimulationError(`the messages ${pair} have stopped: ${stopped.stopped}`);
      }
      before = now;
      for (const [sender, pair] of busy) {
        const round = this.round(sender, pair);
        for (let next = round.next(); !next.done; ) next = round.next(await send(next.value));
      }
    }
    throw new SimulationError("the messages do not end");
  }

  /** Returns the number of messages that their senders still keep. */
  async waiting(): Promise<number> {
    return (await this.busyPairs()).reduce((sum, [, pair]) => sum + pair.waiting, 0);
  }

  private async busyPairs(): Promise<[Cluster, Pair][]> {
    const busy: [Cluster, Pair][] = [];
    for (const to of this.clusters) {
      const status = await send({ to, step: "query", name: "outbox", args: null });
      if (status instanceof Trap) throw status;
      // A module without messages refuses the query.
      const pairs = status instanceof Refusal ? [] : (status as { pairs: Pair[] }).pairs;
      for (const pair of pairs) if (pair.waiting > 0) busy.push([to, pair]);
    }
    return busy;
  }

  private async begin() {
    const busy = await this.busyPairs();
    const chosen = busy[this.random(busy.length)];
    const round = chosen && this.round(...chosen);
    return round && { round, request: round.next().value as Request };
  }

  private *round(sender: Cluster, { service, partition }: Pair): Round {
    const ask = (to: Cluster, name: string, args: unknown): Request => ({ to, step: "call", name, args });
    const name = service === "self" ? sender.place.service : service;
    const receivers = this.partitionsOf(name);
    const receiver = receivers[partition - 1];
    const batch = yield { ...ask(sender, "batch", { service, partition, limit: 100 }), step: "query" };
    if (batch instanceof Error) throw batch;
    const { pair, messages } = batch as { pair: Pair; messages: unknown[] };
    const after: Position = pair.done;
    let outcome: unknown = new Error(`the test has no service ${name}`);
    if (receiver) {
      const from = {
        service: service === "self" ? service : sender.place.service,
        partition: sender.place.partition,
      };
      const delivery = { from, to: receiver.place, after, skip: pair.skip, return: pair.return };
      outcome = yield ask(receiver, "deliver", { ...delivery, messages });
      // The messages before the one that traps must arrive.
      if (outcome instanceof Trap)
        outcome = yield ask(receiver, "deliver", { ...delivery, messages: messages.slice(0, 1) });
    } else if (receivers.length > 0) {
      outcome = yield ask(sender, "route", { service, count: receivers.length, limit: 100 });
      if (!(outcome instanceof Error)) return;
    }
    const report = { service, partition, after, limit: 100 };
    if (!(outcome instanceof Error)) {
      const delivered = outcome as { receipt: Receipt; stopped: string | null };
      outcome = yield ask(sender, "acknowledge", { ...report, ...delivered });
      if (outcome instanceof Trap)
        outcome = yield ask(sender, "acknowledge", { ...report, ...delivered, limit: 1 });
    }
    if (outcome instanceof Error)
      yield ask(sender, "acknowledge", { ...report, receipt: null, stopped: outcome.message });
  }

  private partitionsOf(service: string): Cluster[] {
    return this.clusters.filter(({ place }) => place.service === service);
  }

  private random(below: number): number {
    return hashOf(`${this.seed} ${this.draws++}`) % below;
  }
}

/** Returns the result of a reserved call, or the module's refusal or trap. */
async function send({ to, step, name, args }: Request): Promise<unknown> {
  try {
    return parse(await to.simulation.send(step, stringify({ [`quorate.${name}`]: args })));
  } catch (error) {
    if (error instanceof Refusal || error instanceof Trap) return error;
    throw error;
  }
}
