// Tests a module on a real cluster, whose nodes are processes on free ports. The methods have the names of the simulator's.

import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { Calls } from "../calls.ts";
import type { Commands, Module, Queries } from "../module.ts";
import type { UpgradeOptions } from "../test.ts";
import { DevProcess } from "./dev.ts";
import { post } from "./http.ts";
import { type Methods, methods } from "./methods.ts";
import { environment, pathOf } from "./process.ts";

export interface ClusterOptions {
  /** The name of a module in tests/modules/, or the path of a `.wasm` file. By default, the project's module. */
  module?: string;
  /** From 1 to 9. The default is 3. Their ids begin at 1. */
  nodes?: number;
}

export interface ClusterUpgradeOptions extends UpgradeOptions {
  /** Lets this and later upgrades and rollbacks break clients, as with `--break-clients`. */
  breakClients?: boolean;
}

/** The parts of a test of `node:test` that a cluster needs. */
export interface RunningTest {
  after(hook: () => Promise<void>): void;
  diagnostic(message: string): void;
  readonly passed?: boolean;
}

/** The parts of a cluster that outlast an upgrade. */
interface Nodes {
  readonly dev: DevProcess;
  readonly urls: string[];
  readonly endpoints: string[];
}

/** Sends commands and queries over HTTP, and repeats them while nodes fail. A failure is the module's `Refusal`, or a `ClusterError`. */
export class ClusterClient<C extends Commands, Q extends Queries> {
  /** The commands of the module. */
  readonly call: Methods<C>;
  /** The queries of the module. */
  readonly query: Methods<Q>;
  protected readonly module: Module<C, Q>;
  protected readonly nodes: Nodes;

  constructor(module: Module<C, Q>, nodes: Nodes, session?: string) {
    this.module = module;
    this.nodes = nodes;
    const sender = (path: "call" | "query") => (body: string) =>
      post(nodes.urls, module, { path, body, session });
    this.call = methods(new Calls("command", module.commands), sender("call"));
    this.query = methods(new Calls("query", module.queries), sender("query"));
  }
}

/** A client with a session, which lasts until the test ends it. */
export class ClusterSession<C extends Commands, Q extends Queries> extends ClusterClient<C, Q> {
  /** The same as `cx.session` in the module. */
  readonly id: string;
  private readonly credentials: string;

  constructor(module: Module<C, Q>, nodes: Nodes, { id, secret }: { id: string; secret: string }) {
    const credentials = `${id}:${secret}`;
    super(module, nodes, credentials);
    this.id = id;
    this.credentials = credentials;
  }

  /** Ends the session as its client would. */
  async close(): Promise<void> {
    await post(this.nodes.urls, this.module, { path: "close", body: "", session: this.credentials });
  }

  /** Ends the session at once, as if its client had died. */
  async expire(): Promise<void> {
    await this.nodes.dev.order("expire", this.id);
  }
}

/** A real cluster. Its own `call` and `query` come from a client without a session. */
export class TestCluster<C extends Commands, Q extends Queries> extends ClusterClient<C, Q> {
  /** The HTTP address of each node, for a generated client. */
  get urls(): string[] {
    return this.nodes.urls;
  }

  /** The client endpoint of each node, for the CLI. */
  get endpoints(): string[] {
    return this.nodes.endpoints;
  }

  /** Opens a session. */
  async session(capabilities: Record<string, string> = {}): Promise<ClusterSession<C, Q>> {
    const flags = Object.entries(capabilities).map(([name, value]) => `--capability=${name}=${value}`);
    flags.push(`--endpoints=${this.endpoints}`, "--session-timeout=24h", "--timeout=90s", "--output=json");
    // The user's variables are meant for other clusters.
    const env = Object.fromEntries(
      Object.entries(process.env).filter(([name]) => !name.startsWith("QUORATE_")),
    );
    const { stdout } = await promisify(execFile)(
      environment("QUORATE_BINARY"),
      ["session", "new", ...flags],
      { env },
    );
    return new ClusterSession(this.module, this.nodes, JSON.parse(stdout));
  }

  /** Ends the session with this id at once, as if its client had died. */
  async expire(session: string): Promise<void> {
    await this.order("expire", session);
  }

  /** Waits until a node leads, and returns its id. Fails at once if there is no majority. */
  async waitForLeader(): Promise<number> {
    return Number((await this.order("wait-for-leader")).leader);
  }

  /** Kills a node with SIGKILL. */
  async kill(node: number): Promise<void> {
    await this.order("kill", node);
  }

  /** Kills the leader, which hands nothing over, and returns its id. */
  async killLeader(): Promise<number> {
    return Number((await this.order("kill", "leader")).node);
  }

  /** Stops a node with SIGTERM, as an operator would. */
  async stop(node: number): Promise<void> {
    await this.order("stop", node);
  }

  /** Starts a killed or stopped node again. */
  async start(node: number): Promise<void> {
    await this.order("start", node);
  }

  /** Drops all Raft traffic between a node and the others. Clients still reach it. */
  async cutOff(node: number): Promise<void> {
    await this.order("cut-off", node);
  }

  /** Ends the effect of `cutOff`. */
  async rejoin(node: number): Promise<void> {
    await this.order("rejoin", node);
  }

  /** Deploys another version, and returns the same cluster with its types. */
  async upgrade<D extends Commands, R extends Queries>(
    module: Module<D, R>,
    options: ClusterUpgradeOptions = {},
  ): Promise<TestCluster<D, R>> {
    for (const place of options.accept ?? []) await this.order("accept-change", place);
    if (options.breakClients) await this.order("break-clients");
    await this.order("upgrade", pathOf(options), `--argument=${options.argument ?? ""}`);
    return new TestCluster(module, this.nodes);
  }

  /** Activates the previous module again. The value from before the upgrade has its types. */
  async rollback(options: Pick<ClusterUpgradeOptions, "accept"> = {}): Promise<void> {
    for (const name of options.accept ?? []) await this.order("accept-change", name);
    await this.order("rollback");
  }

  /** Returns the hash of the data. Fails if two nodes differ, or if one is down or cut off. */
  async hash(): Promise<string> {
    return (await this.order("hash")).hash;
  }

  /** Runs the module's invariants on a copy of the current data. Fails if one of them fails, or if there are none. */
  async checkInvariants(): Promise<void> {
    await this.order("check-invariants");
  }

  /** Returns a sentence for each failed call of a timer or another hook. */
  async failedHooks(): Promise<string[]> {
    return (await this.order("failed-hooks")).hooks;
  }

  private order(...words: (string | number)[]) {
    return this.nodes.dev.order(...words.map(String));
  }
}

/**
 * Starts a real cluster with the compiled form of `module`. It ends with `test`, even if that is killed. If the test
 * fails, its report has the logs of the nodes and of the module.
 */
export async function startCluster<C extends Commands, Q extends Queries>(
  test: RunningTest,
  module: Module<C, Q>,
  options: ClusterOptions = {},
): Promise<TestCluster<C, Q>> {
  const dev = new DevProcess([`--module=${pathOf(options)}`, `--nodes=${options.nodes ?? 3}`]);
  let isReady = false;
  test.after(async () => {
    try {
      if (isReady && !test.passed) test.diagnostic((await dev.order("node-logs")).text);
    } finally {
      await dev.stop();
    }
  });
  const { http, endpoints } = await dev.next();
  await dev.next(); // the event `ready`
  isReady = true;
  return new TestCluster(module, { dev, urls: http, endpoints });
}
