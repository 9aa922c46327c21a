// Several services and their partitions in one test.
//
// Each partition is a simulated cluster. A message between two of them waits in its sender until a relay carries it
// (relay.ts). Here the test plays the relays, with or without faults. A *pair* is the queue from one partition to
// another, and a *round* carries one batch of it.

import { Calls } from "../calls.ts";
import { Refusal } from "../errors.ts";
import type { Pair } from "../messages/records.ts";
import type { Commands, Module, Queries } from "../module.ts";
import { hashOf, PARTITIONS_MAX, placedArgument, placeText } from "../place.ts";
import { type Simulation, type SimulationOptions, simulate } from "../test.ts";
import { SimulationError, Trap } from "./failures.ts";
import { stringify } from "./json.ts";
import { type Cluster, command, query, type Request, type Round, round, send } from "./relay.ts";

/** `deliver` fails after this many passes, because handlers could send new messages forever. */
const PASSES_MAX = 10_000;
const RELAYS = 2;
/**
 * Each of these faults hits one request in `FAULT_ODDS`:
 *
 * - `lost`: the request never arrives.
 * - `unanswered`: it arrives, but its result does not.
 * - `delayed`: it arrives later, after the relay has abandoned its round.
 * - `repeated`: it arrives now, and once more later.
 */
const FAULTS = ["lost", "unanswered", "delayed", "repeated"] as const;
const FAULT_ODDS = 16;
/** While late requests exist, one step in this many sends one of them. */
const LATE_ODDS = 5;

export interface ServiceOptions extends Omit<SimulationOptions, "seed"> {
  /** From 1 to 64. By default 1. */
  partitions?: number;
}

/** Returns the partition of a key, from 1 to `count`. */
export function partitionOf(key: string | number | bigint, count: number): number {
  // `hashOf` takes a string with one character for each byte.
  const utf8 = Buffer.from(`${key}`).toString("latin1");
  return (hashOf(utf8) % count) + 1;
}

/** A service of `Services`. Its `call` and `query` go to the partition that their partition key selects. */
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

  /** Returns an object with a method for each command, or for each query, that calls the right partition. */
  private routed(step: "call" | "query", calls: Calls): unknown {
    const count = this.partitions.length;
    const methods = [...calls.functions].map(([name, { key }]) => {
      const method = async (args: unknown) => {
        if (!key && count > 1) throw new SimulationError(`${name} has no key: call it on one \`partition\``);
        const number = key && count > 1 ? partitionOf(key.of(args), count) : 1;
        const functions = this.partition(number)[step];
        return (functions[name] as (args: unknown) => unknown)(args);
      };
      return [name, method];
    });
    return Object.fromEntries(methods);
  }
}

/** A sender, and its record of the messages that wait for one receiver. */
interface BusyPair {
  sender: Cluster;
  pair: Pair;
}

/** A relay in the middle of a round. */
interface Relay {
  round: Round;
  /** The request that it sends next. */
  request: Request;
}

/** Services that send messages to each other. Messages move only with `run` and `deliver`. */
export class Services {
  private readonly clusters: Cluster[] = [];
  private readonly seed: number;
  /** The number of random numbers drawn so far. */
  private draws = 0;
  /** `undefined` for a relay that is between two rounds. */
  private readonly relays: (Relay | undefined)[] = [];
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
    const exists = this.clusters.some(({ place }) => place.service === name);
    if (exists) throw new SimulationError(`there is a service ${name} already`);
    const partitions = [];
    for (let partition = 1; partition <= count; partition++) {
      const place = { service: name, partition, count };
      // A partition learns its *place*, such as `bank 2 of 4`, from the start of the argument of `init`.
      const argument = count > 1 ? placedArgument(place, options.argument) : (options.argument ?? "");
      const simulation = await simulate(module, { ...options, argument, seed: this.random(2 ** 32) });
      const cluster = { place, simulation };
      if (count > 1) await checkPlaced(cluster);
      this.clusters.push(cluster);
      partitions.push(simulation);
    }
    return new Service(module, partitions);
  }

  /** Advances the time of all partitions. */
  async advance(milliseconds: number): Promise<void> {
    for (const { simulation } of this.clusters) await simulation.advance(milliseconds);
  }

  /**
   * Lets two relays send this many requests, of which some are lost, repeated or delayed. A round needs three: it reads
   * a batch, delivers it, and acknowledges it.
   */
  async run(requests: number): Promise<void> {
    for (let left = requests; left > 0; left--) {
      if (this.late.length > 0 && this.random(LATE_ODDS) === 0) {
        const [request] = this.late.splice(this.random(this.late.length), 1);
        await send(request as Request);
      } else {
        await this.stepRelay(this.random(RELAYS));
      }
    }
  }

  /** Lets a relay send its next request. A relay that gets no result abandons its round. */
  private async stepRelay(at: number): Promise<void> {
    const relay = this.relays[at] ?? (await this.beginRound());
    // The round ends here, unless the last line continues it.
    this.relays[at] = undefined;
    if (!relay) return;
    // Most draws are beyond the end of the list, and mean no fault.
    const fault = FAULTS[this.random(FAULT_ODDS)];
    if (fault === "delayed" || fault === "repeated") this.late.push(relay.request);
    if (fault === "lost" || fault === "delayed") return;
    const next = relay.round.next(await send(relay.request));
    if (!next.done && fault !== "unanswered") this.relays[at] = { round: relay.round, request: next.value };
  }

  /** Carries all messages and refusals without faults, including those that they cause. Fails if a pair stops. */
  async deliver(): Promise<void> {
    let previousState = "";
    for (let pass = 0; pass < PASSES_MAX; pass++) {
      const busy = await this.busyPairs();
      if (busy.length === 0) return;
      // A stopped pair may recover while others move. So it is a failure only after a pass that has changed nothing.
      const state = stringify(busy.map(({ sender, pair }) => ({ place: sender.place, pair })));
      if (state === previousState) checkNotStopped(busy);
      previousState = state;
      for (const { sender, pair } of busy) await runToEnd(round(sender, pair, this.clusters));
    }
    throw new SimulationError("the messages do not end");
  }

  /** Returns the number of messages that their senders still keep. */
  async waiting(): Promise<number> {
    const busy = await this.busyPairs();
    return busy.reduce((sum, { pair }) => sum + pair.waiting, 0);
  }

  /** Asks all partitions for the pairs in which messages wait. */
  private async busyPairs(): Promise<BusyPair[]> {
    const busy: BusyPair[] = [];
    for (const sender of this.clusters) {
      const status = await send(query(sender, "outbox", null));
      if (status instanceof Trap) throw status;
      // A module without messages refuses the query.
      if (status instanceof Refusal) continue;
      for (const pair of (status as { pairs: Pair[] }).pairs) {
        if (pair.waiting > 0) busy.push({ sender, pair });
      }
    }
    return busy;
  }

  /** Begins a round for a random pair, if any messages wait. */
  private async beginRound(): Promise<Relay | undefined> {
    const busy = await this.busyPairs();
    const chosen = busy[this.random(busy.length)];
    if (!chosen) return undefined;
    const started = round(chosen.sender, chosen.pair, this.clusters);
    return { round: started, request: started.next().value as Request };
  }

  /** Returns a number from 0 to `below - 1`, which depends only on the seed and on the number of earlier draws. */
  private random(below: number): number {
    return hashOf(`${this.seed} ${this.draws++}`) % below;
  }
}

/**
 * Checks that the module supports partitions, by telling the cluster again which partition it is. A module without
 * partition keys or messages refuses that command.
 */
async function checkPlaced(cluster: Cluster): Promise<void> {
  const placed = await send(command(cluster, "place", cluster.place));
  if (placed instanceof Error) {
    throw new SimulationError(`the module cannot become a partition. Does it have a key? ${placed.message}`);
  }
}

function checkNotStopped(busy: BusyPair[]): void {
  for (const { sender, pair } of busy) {
    if (pair.stopped === null) continue;
    const route = `from ${placeText(sender.place)} to ${pair.service} ${pair.partition}`;
    throw new SimulationError(`the messages ${route} have stopped: ${pair.stopped}`);
  }
}

/** Sends all requests of a round, without faults. */
async function runToEnd(steps: Round): Promise<void> {
  let next = steps.next();
  while (!next.done) next = steps.next(await send(next.value));
}
