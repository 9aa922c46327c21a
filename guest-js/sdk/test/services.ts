// Several services and their partitions in one test.
//
// Each partition is a simulated cluster. A message between two of them waits in its sender until a relay carries it
// (relay.ts). Here the test plays the relays, with or without faults. A *pair* is the queue from one partition to
// another, and a *round* carries one batch of it.
//
// `Service` sends each call to the partition of its key. `Services` starts the services, carries their messages, and
// splits them (split.ts).

import { Calls } from "../calls.ts";
import { Refusal } from "../errors.ts";
import type { ModuleFunction } from "../functions.ts";
import type { Pair } from "../messages/records.ts";
import type { Commands, Module, Queries } from "../module.ts";
import { hashOf, PARTITIONS_MAX, placedArgument, placeText } from "../place.ts";
import { type Client, type Simulation, type SimulationOptions, simulate } from "../test.ts";
import type { Json } from "../types/containers.ts";
import { SimulationError, Trap } from "./failures.ts";
import { parse, stringify } from "./json.ts";
import { type Cluster, command, NO_ANSWER, query, type Request, type Round, round, send } from "./relay.ts";
import { Split, type SplitProgress } from "./split.ts";

/** `deliver` fails after this many passes, because handlers could send new messages forever. */
const PASSES_MAX = 10_000;
/** The number of relays whose rounds `run` interleaves. */
const RELAYS = 2;
/** The number of possible seeds for a cluster or a split. */
const SEEDS = 2 ** 32;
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
/** While delayed or repeated requests wait, one step in this many sends one of them. */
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

interface SignedInUser {
  id: string;
  claims: Record<string, Json>;
}

/** A service of `Services`. Its `call` and `query` go to the partition that their partition key selects. */
export class Service<C extends Commands, Q extends Queries> {
  readonly call: Simulation<C, Q>["call"];
  readonly query: Simulation<C, Q>["query"];
  readonly partitions: readonly Simulation<C, Q>[];
  private readonly module: Module<C, Q>;

  constructor(module: Module<C, Q>, partitions: Simulation<C, Q>[]) {
    this.partitions = partitions;
    this.module = module;
    this.call = this.routed("call") as never;
    this.query = this.routed("query") as never;
  }

  /** Returns a sender who has signed in with this id, and whose token has these claims. */
  asUser(id: string, claims: Record<string, Json> = {}): Pick<Client<C, Q>, "call" | "query"> {
    const user = { id, claims };
    return { call: this.routed("call", user) as never, query: this.routed("query", user) as never };
  }

  /** Returns a partition, counted from 1. */
  partition(number: number): Simulation<C, Q> {
    const partition = this.partitions[number - 1];
    if (!partition) throw new SimulationError(`the service has no partition ${number}`);
    return partition;
  }

  /** Returns an object with a method for each command, or for each query, that calls the partition of its key. */
  private routed(kind: "call" | "query", user?: SignedInUser): unknown {
    const { commands, queries } = this.module;
    const calls = kind === "call" ? new Calls("command", commands) : new Calls("query", queries);
    const methods = [...calls.functions].map(([name, callee]) => {
      const method = async (args: unknown) => {
        try {
          return await this.sendTo(this.numberFor(name, callee, args, user?.id), kind, name, args, user);
        } catch (error) {
          // If a split has moved the row, call the row's new partition, once.
          const hash = movedHash(error);
          if (hash === undefined) throw error;
          return this.sendTo((hash % this.partitions.length) + 1, kind, name, args, user);
        }
      };
      return [name, method];
    });
    return Object.fromEntries(methods);
  }

  /** Calls the function `name` of the partition `number`. */
  private sendTo(number: number, kind: "call" | "query", name: string, args: unknown, user?: SignedInUser) {
    const partition = this.partition(number);
    const sender = user ? partition.asUser(user.id, user.claims) : partition;
    return (sender[kind][name] as (args: unknown) => Promise<unknown>)(args);
  }

  /** Returns the number of the partition to which a call belongs. */
  private numberFor(name: string, callee: ModuleFunction, args: unknown, user: string | undefined): number {
    const count = this.partitions.length;
    if (count === 1) return 1;
    // Without a user, any partition refuses the call.
    if (callee.isKeyedByUser) return user === undefined ? 1 : partitionOf(user, count);
    if (!callee.key) throw new SimulationError(`${name} has no key: call it on one \`partition\``);
    return partitionOf(callee.key.of(args), count);
  }
}

/** Returns the hash of a row's owner, if the error says that a split has moved the row to that owner's partition. */
function movedHash(error: unknown): number | undefined {
  if (!(error instanceof Refusal) || error.code !== Refusal.MOVED) return undefined;
  return Number((parse(error.message) as { fields: { hash: unknown } }).fields.hash);
}

/** The things that `Services` must remember of a service to split it. */
interface ServiceRecord {
  readonly name: string;
  /** The same array as `Service.partitions`. */
  readonly partitions: Simulation<Commands, Queries>[];
  /** Starts a cluster that is not a partition yet, as the target of a split. */
  readonly start: () => Promise<Simulation<Commands, Queries>>;
  split?: Split | undefined;
}

/** A sender, and its record of the messages that wait for one receiver. */
interface PairOfSender {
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
  private clusters: Cluster[] = [];
  /** The record of each `Service`. */
  private readonly records = new Map<object, ServiceRecord>();
  private readonly seed: number;
  /** The number of random numbers drawn so far. */
  private draws = 0;
  /** `undefined` for a relay that is between two rounds. */
  private readonly relays: (Relay | undefined)[] = [];
  /** Requests that arrive later. Nobody waits for their results. */
  private late: Request[] = [];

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
    const partitions: Simulation<C, Q>[] = [];
    for (let partition = 1; partition <= count; partition++) {
      const place = { service: name, partition, count };
      // A partition learns its *place*, such as `bank 2 of 4`, from the start of the argument of `init`.
      const argument = count > 1 ? placedArgument(place, options.argument) : (options.argument ?? "");
      const simulation = await simulate(module, { ...options, argument, seed: this.random(SEEDS) });
      const cluster = { place, simulation };
      if (count > 1) await checkPlaced(cluster);
      this.clusters.push(cluster);
      partitions.push(simulation);
    }
    const service = new Service(module, partitions);
    const start = () => simulate(module, { ...options, seed: this.random(SEEDS) });
    this.records.set(service, { name, partitions, start } as never);
    return service;
  }

  /**
   * Doubles the partitions of a service, as `quorate service split` does. It delivers the service's waiting messages,
   * and also completes a split that `beginSplit` has begun. If it fails, the split is undone.
   */
  async split<C extends Commands, Q extends Queries>(service: Service<C, Q>): Promise<void> {
    const record = this.recordOf(service);
    if (!record.split) await this.beginSplit(service);
    for (;;) {
      const progress = await this.moveSplit(record, { quick: true });
      if (progress === "done") return;
      if (progress === "waits-for-messages") await this.undoOnFailure(record, () => this.carry(record.name));
    }
  }

  /** Begins a split, so that a test can run commands between the calls of `continueSplit`. */
  async beginSplit<C extends Commands, Q extends Queries>(service: Service<C, Q>): Promise<void> {
    const record = this.recordOf(service);
    const { name, partitions } = record;
    if (record.split) throw new SimulationError(`${name} is being split already`);
    if (2 * partitions.length > PARTITIONS_MAX) {
      throw new SimulationError(`a service has at most ${PARTITIONS_MAX} partitions`);
    }
    const targets = [];
    while (targets.length < partitions.length) targets.push(await record.start());
    const split = new Split(partitions, targets);
    await split.begin(name, this.random(SEEDS));
    record.split = split;
  }

  /**
   * Makes at most this many operations of a split, of which some are lost, repeated or delayed. Returns true when the
   * split is done. Near its end, commands fail without an effect, and the split waits for `run` or `deliver` to carry
   * the service's messages.
   */
  async continueSplit<C extends Commands, Q extends Queries>(
    service: Service<C, Q>,
    moves: number,
  ): Promise<boolean> {
    const record = this.recordOf(service);
    for (let left = moves; left > 0; left--) {
      const progress = await this.moveSplit(record, { quick: false });
      if (progress === "done") return true;
      if (progress === "waits-for-messages") break;
    }
    return false;
  }

  /** Cancels a split. Fails if the service has its new partitions already. */
  async undoSplit<C extends Commands, Q extends Queries>(service: Service<C, Q>): Promise<void> {
    const record = this.recordOf(service);
    await runningSplit(record).undo();
    record.split = undefined;
  }

  private recordOf(service: object): ServiceRecord {
    const record = this.records.get(service);
    if (!record) throw new SimulationError("the service belongs to another `Services`");
    return record;
  }

  /**
   * Makes one *move*, which is one operation of the split. A `quick` move has no faults. Once the clusters have
   * *switched* to the doubled count, this adds the new partitions to the service.
   */
  private async moveSplit(record: ServiceRecord, { quick }: { quick: boolean }): Promise<SplitProgress> {
    const split = runningSplit(record);
    const progress = await this.undoOnFailure(record, () => split.move(quick));
    // "settling" follows the switch, while the old partitions still delete what has moved.
    if (progress === "settling" && !hasSwitched(record)) {
      record.partitions.push(...split.targets);
      this.renewPlaces(record);
    }
    if (progress === "done") record.split = undefined;
    return progress;
  }

  /** Runs `work`. If it throws before the service has switched to its new partitions, undoes the split. */
  private async undoOnFailure<T>(record: ServiceRecord, work: () => Promise<T>): Promise<T> {
    try {
      return await work();
    } catch (error) {
      if (!hasSwitched(record)) {
        await runningSplit(record).undo();
        record.split = undefined;
      }
      throw error;
    }
  }

  /**
   * Tells the relays the new partitions of a service. The split has ended their sessions there, so the relays abandon
   * their rounds, and late requests to this service are dropped.
   */
  private renewPlaces({ name, partitions }: ServiceRecord): void {
    this.clusters = this.clusters.filter(({ place }) => place.service !== name);
    for (const [index, simulation] of partitions.entries()) {
      this.clusters.push({
        place: { service: name, partition: index + 1, count: partitions.length },
        simulation,
      });
    }
    this.relays.length = 0;
    this.late = this.late.filter(({ to }) => to.place.service !== name);
  }

  /** Advances the time of all partitions. */
  async advance(milliseconds: number): Promise<void> {
    for (const { simulation } of this.clusters) await simulation.advance(milliseconds);
    for (const record of this.records.values()) {
      // Before the switch, the targets of a split are not among `clusters`.
      if (!record.split || hasSwitched(record)) continue;
      for (const target of record.split.targets) await target.advance(milliseconds);
    }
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
    // Most draws are beyond the end of `FAULTS`.
    const fault = FAULTS[this.random(FAULT_ODDS)] ?? "none";
    if (fault === "lost") return;
    if (fault === "delayed") {
      this.late.push(relay.request);
      return;
    }
    if (fault === "repeated") this.late.push(relay.request);
    const result = await send(relay.request);
    if (result === NO_ANSWER) return;
    const next = relay.round.next(result);
    if (next.done || fault === "unanswered") return;
    this.relays[at] = { round: relay.round, request: next.value };
  }

  /** Carries all messages and refusals without faults, including those that they cause. Fails if a pair stops. */
  async deliver(): Promise<void> {
    await this.carry();
    await this.updatePartitionCounts();
  }

  /**
   * Tells the senders the new number of partitions after a split. A sender stores that number for each receiving
   * service, as the `count` of an extra pair whose partition is 0. A relay's round for that pair updates it.
   */
  private async updatePartitionCounts(): Promise<void> {
    for (const { sender, pair } of await this.pairs()) {
      const name = pair.service === "self" ? sender.place.service : pair.service;
      const receiver = this.clusters.find(({ place }) => place.service === name);
      // Only the pair for the partition 0 has a `count` above 0.
      const hasOldCount = receiver !== undefined && pair.count > 0 && pair.count < receiver.place.count;
      if (hasOldCount) await runToEnd(round(sender, pair, this.clusters));
    }
  }

  /** Carries the messages of all services, or only those that the service `from` sends. */
  private async carry(from?: string): Promise<void> {
    let previousState = "";
    for (let pass = 0; pass < PASSES_MAX; pass++) {
      const all = await this.busyPairs();
      const busy = all.filter(({ sender }) => from === undefined || sender.place.service === from);
      if (busy.length === 0) return;
      // A stopped pair may recover while others move. So it is a failure only after a pass that has changed nothing.
      const state = stringify(busy.map(({ sender, pair }) => ({ place: sender.place, pair })));
      if (state === previousState) {
        checkNotStopped(busy);
        const isSplitting = [...this.records.values()].some(({ split }) => split !== undefined);
        if (isSplitting) throw new SimulationError("the messages wait for the end of a split");
      }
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

  /** Returns the pairs in which messages wait. */
  private async busyPairs(): Promise<PairOfSender[]> {
    return (await this.pairs()).filter(({ pair }) => pair.waiting > 0);
  }

  /** Asks all partitions for their pairs. */
  private async pairs(): Promise<PairOfSender[]> {
    const pairs: PairOfSender[] = [];
    for (const sender of this.clusters) {
      const status = await send(query(sender, "outbox", null));
      if (status instanceof Trap) throw status;
      // A module without messages refuses the query.
      if (status instanceof Refusal) continue;
      for (const pair of (status as { pairs: Pair[] }).pairs) pairs.push({ sender, pair });
    }
    return pairs;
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

function runningSplit({ name, split }: ServiceRecord): Split {
  if (!split) throw new SimulationError(`no split of ${name} is running`);
  return split;
}

/** Returns true if the new partitions of a running split belong to the service already. */
function hasSwitched({ partitions, split }: ServiceRecord): boolean {
  return split?.targets.some((target) => partitions.includes(target)) ?? false;
}

function checkNotStopped(busy: PairOfSender[]): void {
  for (const { sender, pair } of busy) {
    if (pair.stopped === null) continue;
    const route = `from ${placeText(sender.place)} to ${pair.service} ${pair.partition}`;
    throw new SimulationError(`the messages ${route} have stopped: ${pair.stopped}`);
  }
}

/** Sends all requests of a round, without faults. */
async function runToEnd(steps: Round): Promise<void> {
  let next = steps.next();
  while (!next.done) {
    const result = await send(next.value);
    if (result === NO_ANSWER) return;
    next = steps.next(result);
  }
}
