// Tests a module in the simulator, which has the state machine and the engine of a node, and virtual time.
// Every operation runs twice, so a result that depends on a top-level variable fails the test.
//
// The simulator is a separate process. A *step* is one request to it, such as a call or an advance of the time. Its
// answers have times in microseconds, and bytes in hexadecimal.
//
// `Client` sends commands and queries. `Session` is a client that also receives requests. `Simulation`, the result of
// `simulate`, is a client that also controls the cluster: its time, its sessions and its deployments.

import { fromHex } from "./bytes.ts";
import { Calls } from "./calls.ts";
import type { Commands, Module, Queries } from "./module.ts";
import { type RequestKind, Requests, requestOfKind } from "./requests.ts";
import { type TypedJobs, WORK_ON } from "./store/jobs/typed-jobs.ts";
import { failureOf, SimulationError } from "./test/failures.ts";
import { parse } from "./test/json.ts";
import { decode, type Methods, methods } from "./test/methods.ts";
import { Operator } from "./test/operator.ts";
import { type LogLine, pathOf, send } from "./test/process.ts";
import { attempt, type JobAttempt } from "./test/work.ts";
import type { Json } from "./types/containers.ts";
import { t } from "./types/t.ts";
import type { AnyType } from "./types/type.ts";

export {
  type ClusterOptions,
  type ClusterSession,
  type ClusterUpgradeOptions,
  type RunningTest,
  startCluster,
  type TestCluster,
} from "./test/cluster.ts";
export { ClusterError, SimulationError, Trap } from "./test/failures.ts";
export { type ReplayOutcome, replay } from "./test/replay.ts";
export { partitionOf, type Service, type ServiceOptions, Services } from "./test/services.ts";
export type { JobAttempt, LogLine };

export interface ModuleOptions {
  /** The name of a module in tests/modules/, or the path of a `.wasm` file. By default, the project's module. */
  module?: string;
  /** The argument of `init`, or of the migration. */
  argument?: string;
}

export interface UpgradeOptions extends ModuleOptions {
  /** The names of the objections despite which this and later upgrades go on, as with `--accept cards.remark`. */
  accept?: string[];
}

export interface SimulationOptions extends ModuleOptions {
  /** Decides the random numbers and the ids of sessions. */
  seed?: number;
  /** The time at the start, in milliseconds since 1970. */
  time?: number;
  /** `false` keeps the invariants and rules from running after each step, which is slow with many rows. */
  invariants?: boolean;
}

export interface SearchOptions {
  /** Searches with the same seed and module take the same steps. 0 by default. */
  seed?: number;
  /** The number of steps to try. By default 10,000, and with `seconds` any number. */
  steps?: number;
  /** The time to search for. Compiling the module and shrinking a bug come on top. */
  seconds?: number;
  /** The only values for the arguments and fields with these names, as JSON. */
  values?: Record<string, Json[]>;
  /** Commands and queries to leave out, by their names for clients, such as `pay-out`. */
  except?: string[];
  /** A module to deploy at some point of the runs. */
  upgrade?: ModuleOptions;
}

/** The result of a search that has found no bug. */
export interface SearchReport {
  /** The last error of each function that no call has got through. */
  neverSucceeded: Record<string, string | null>;
  /** The timers, schedules and reports of workers that never ran, such as `timer reminders`. */
  neverRan: string[];
  /** The number of steps that were tried. */
  steps: number;
  /** The report of `quorate module search`. */
  text: string;
}

/** The state of a simulated cluster. All its clients share this object, also across upgrades. */
interface Cluster {
  readonly id: number;
  /** Milliseconds since 1970. */
  time: number;
  /** The fuel of the last step. */
  fuel: number;
  readonly logs: LogLine[];
  upgradeWarnings?: string[];
}

/** Who sends a call. Without either field, it is a client without a session. */
interface Sender {
  session?: string;
  user?: { id: string; claims: Record<string, Json> } | "visitor";
}

/** A request of the module that its session has not acknowledged yet. */
interface PendingRequest {
  id: number;
  payload: string;
}

/** `work` fails after this many jobs, because `onDone` could submit new ones forever. */
const JOBS_AT_ONCE_MAX = 10_000;

let lastClusterId = 0;

/** Returns the capabilities of a worker's session. If only the client `worker` may do the jobs, poses as it. */
function workerCapabilities(jobsName: string, worker: string | undefined): Record<string, string> {
  const capabilities: Record<string, string> = { [WORK_ON]: jobsName };
  if (worker !== undefined) capabilities["quorate.client"] = worker;
  return capabilities;
}

/** Returns the type of a job as a worker receives it. */
function jobType(payload: AnyType) {
  return t.object({ id: t.u64(), key: t.string(), attempt: t.u32(), payload });
}

/** Sends commands and queries. A failure is the module's `Refusal`, a `Trap` or a `SimulationError`. */
export class Client<C extends Commands, Q extends Queries> {
  /** The commands of the module. */
  readonly call: Methods<C>;
  /** The queries of the module. */
  readonly query: Methods<Q>;
  protected readonly module: Module<C, Q>;
  protected readonly cluster: Cluster;
  private readonly sender: Sender;

  constructor(module: Module<C, Q>, cluster: Cluster, sender: Sender) {
    this.module = module;
    this.cluster = cluster;
    this.sender = sender;
    this.call = methods(new Calls("command", module.commands), (json) => this.send("call", json));
    this.query = methods(new Calls("query", module.queries), (json) => this.send("query", json));
  }

  /** Sends JSON as it is, and returns the JSON of the result. */
  async send(step: "call" | "query", payload: string): Promise<string> {
    return (await this.step({ step, payload, ...this.sender })) as string;
  }

  /** Sends one step to the simulator's process, and returns its result or throws its failure. */
  protected async step(step: object): Promise<unknown> {
    const answer = await send({ sim: this.cluster.id, ...step });
    this.cluster.time = answer.time / 1000;
    this.cluster.fuel = answer.fuel;
    this.cluster.logs.push(...answer.logs);
    // The last argument is true for a user or a visitor.
    const failure = failureOf(this.module, answer, this.sender.user !== undefined);
    if (failure) throw failure;
    return answer.ok;
  }
}

/** A client with a session, such as a worker. */
export class Session<C extends Commands, Q extends Queries> extends Client<C, Q> {
  /** The same as `cx.session` in the module. */
  readonly id: string;
  /** The same id as the simulator names it: in hexadecimal, without hyphens. */
  private readonly hexId: string;
  /** The numbers of the requests that `receive` has returned. */
  private readonly received = new Set<number>();

  constructor(module: Module<C, Q>, cluster: Cluster, session: string) {
    super(module, cluster, { session });
    this.hexId = session;
    this.id = session.replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  }

  /**
   * Returns the new jobs or requests of one kind, oldest first. Also acknowledges them, up to the first request of
   * another kind that no `receive` has returned yet. `kind` is the module's declaration of these requests or jobs.
   */
  async receive<T>(kind: RequestKind<T>): Promise<T[]> {
    const pending = (await this.step({ step: "requests", session: this.hexId })) as PendingRequest[];
    const requests: T[] = [];
    for (const { id, payload } of pending) {
      if (this.received.has(id)) continue;
      for (const request of requestOfKind(kind, parse(payload), decode)) {
        this.received.add(id);
        requests.push(request);
      }
    }
    const upTo = this.lastToAcknowledge(pending);
    if (upTo !== undefined) await this.step({ step: "acknowledge", session: this.hexId, id: upTo });
    return requests;
  }

  /** An acknowledgement covers all earlier requests, so it must stop before the first one that was not returned. */
  private lastToAcknowledge(pending: PendingRequest[]): number | undefined {
    let last: number | undefined;
    for (const { id } of pending) {
      if (!this.received.has(id)) break;
      last = id;
    }
    return last;
  }

  /** Ends the session as its client would. */
  async close(): Promise<void> {
    await this.step({ step: "close", session: this.hexId });
  }

  /** Ends the session as if its client had died. */
  async expire(): Promise<void> {
    await this.step({ step: "expire", session: this.hexId });
  }
}

/** A simulated cluster. Its own `call` and `query` come from a client without a session. */
export class Simulation<C extends Commands, Q extends Queries> extends Client<C, Q> {
  /** Milliseconds since 1970. */
  get time(): number {
    return this.cluster.time;
  }

  /** The fuel of the last step: a count of the instructions that the module has executed. */
  get fuel(): number {
    return this.cluster.fuel;
  }

  /** The lines that the module has logged. */
  get logs(): LogLine[] {
    return this.cluster.logs;
  }

  /** The warnings of the last upgrade's check of the data, as `quorate module deploy` prints them. */
  get upgradeWarnings(): string[] {
    return this.cluster.upgradeWarnings ?? [];
  }

  /** Corrects rows and retries failed jobs, as `quorate data` does. */
  get operator(): Operator {
    return new Operator((step) => this.step(step));
  }

  /** Returns a sender who has signed in with this id, and whose token has these claims. */
  asUser(id: string, claims: Record<string, Json> = {}): Client<C, Q> {
    return new Client(this.module, this.cluster, { user: { id, claims } });
  }

  /** Returns a sender who has not signed in, and so reaches only public queries. */
  asVisitor(): Client<C, Q> {
    return new Client(this.module, this.cluster, { user: "visitor" });
  }

  /** Opens a session. The capability `quorate.client` sets the name for `cx.caller`. */
  async session(capabilities: Record<string, string> = {}): Promise<Session<C, Q>> {
    const session = (await this.step({ step: "session", capabilities })) as string;
    return new Session(this.module, this.cluster, session);
  }

  /** Does all waiting jobs as their worker, and returns their payloads. An exception is a failed attempt. */
  async work<J, R>(
    // `interface` describes the jobs to a worker: their name, their types, and the client that may do them.
    { interface: jobs }: TypedJobs<J, R>,
    handler: (payload: J, job: JobAttempt) => NoInfer<R | Promise<R>>,
  ): Promise<J[]> {
    const session = await this.session(workerCapabilities(jobs.name, jobs.worker));
    // The module sends each job as a request, whose variant has the name `jobs.tag`.
    const requests = new Requests(jobType(jobs.payload as AnyType), { variant: jobs.tag });
    const payloads: J[] = [];
    try {
      for (;;) {
        // This worker gets only one job at a time.
        const [job] = await session.receive(requests);
        if (!job) break;
        const payload = job.payload as J;
        payloads.push(payload);
        if (payloads.length > JOBS_AT_ONCE_MAX) throw new SimulationError("the jobs do not end");
        const run = (current: JobAttempt) => handler(payload, current);
        const report = (json: string) => session.send("call", json);
        // Run the handler, and report its result or its exception to the module.
        await attempt(jobs, job, run, report);
      }
    } finally {
      await session.close();
    }
    return payloads;
  }

  /** Advances the time, and fires the timers that are due. Fails if one of them fails. */
  async advance(milliseconds: number): Promise<void> {
    await this.step({ step: "advance", milliseconds });
  }

  /** Deploys another version, or rolls back: migrates the data, rebuilds changed indexes, and checks all values. */
  async upgrade<D extends Commands, R extends Queries>(
    module: Module<D, R>,
    options: UpgradeOptions = {},
  ): Promise<Simulation<D, R>> {
    const warnings = await this.step({ ...options, step: "upgrade", module: pathOf(options) });
    this.cluster.upgradeWarnings = warnings as string[];
    return new Simulation(module, this.cluster, {});
  }

  /**
   * Takes random steps on copies of this simulation. Fails with a short script if some steps break an invariant or a
   * rule, throw an exception, or make a hook or the upgrade fail.
   */
  async search({ upgrade, ...options }: SearchOptions = {}): Promise<SearchReport> {
    const next = upgrade && { upgrade: pathOf(upgrade), argument: upgrade.argument };
    const report = (await this.step({ ...options, ...next, step: "search" })) as {
      bug: string | null;
      "never-succeeded": SearchReport["neverSucceeded"];
      "never-ran": string[];
      steps: number;
      text: string;
    };
    if (report.bug !== null) throw new SimulationError(`the search has found a bug:\n${report.text}`);
    const { steps, text } = report;
    return { neverSucceeded: report["never-succeeded"], neverRan: report["never-ran"], steps, text };
  }

  /** Runs a script, such as that of a bug. Fails if one of its lines fails. */
  async runScript(script: string): Promise<void> {
    await this.step({ step: "script", script });
  }

  /** Runs all invariants of the module now, and returns those that fail. */
  async brokenInvariants(): Promise<{ name: string; message: string }[]> {
    return (await this.step({ step: "broken-invariants" })) as { name: string; message: string }[];
  }

  /** Returns the stored keys and values, with a character for each byte. */
  async data(): Promise<[key: string, value: string][]> {
    const entries = (await this.step({ step: "data" })) as [string, string][];
    return entries.map(([key, value]) => [fromHex(key), fromHex(value)]);
  }

  /** Returns the timers that are set. */
  async timers(): Promise<{ due: number; key: string }[]> {
    const timers = (await this.step({ step: "timers" })) as { due: number; key: string }[];
    return timers.map(({ due, key }) => ({ due: due / 1000, key: fromHex(key) }));
  }

  /** For the library: tests use `Services` instead. Sends a step that concerns all these partitions. */
  static async sendToAll(
    partitions: readonly Simulation<Commands, Queries>[],
    step: object,
  ): Promise<unknown> {
    const [first, ...others] = partitions;
    try {
      return await first?.step({ ...step, sims: partitions.map(({ cluster }) => cluster.id) });
    } finally {
      for (const other of others) await other.step({ step: "logs" });
    }
  }

  /** For the library: tests call `simulate` instead. */
  static async start<C extends Commands, Q extends Queries>(
    module: Module<C, Q>,
    options: SimulationOptions,
  ) {
    const simulation = new Simulation(module, { id: ++lastClusterId, time: 0, fuel: 0, logs: [] }, {});
    await simulation.step({ ...options, step: "start", module: pathOf(options) });
    return simulation;
  }
}

/** Starts a simulated cluster with the compiled form of `module`. */
export function simulate<C extends Commands, Q extends Queries>(
  module: Module<C, Q>,
  options: SimulationOptions = {},
): Promise<Simulation<C, Q>> {
  return Simulation.start(module, options);
}
