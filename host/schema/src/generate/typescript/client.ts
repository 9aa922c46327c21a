/// <reference lib="es2020" />

// The class that each generated client extends, and its options.

import type { QuorateError } from "./errors.ts";
import { LiveSubscription } from "./live.ts";
import {
  type PartitionClient,
  partitionClients,
  partitionNeeded,
  partitionOfKey,
  type QuoratePartitions,
  routeCall,
} from "./partitions.ts";
import { decode, encode, SHAPES, shapeOf, variantOf } from "./shapes.ts";
import {
  JobWorker,
  type QuorateJobHandler,
  type QuorateWorkOptions,
  workUntilSignal,
} from "./work.ts";

/** Options of a call. */
export interface Options {
  /** Commands with the same key take effect once. Without a key, each call does. */
  key?: string;
  /** Time limit for the call and its retries, in milliseconds. By default 30 000. */
  timeout?: number;
  /** Cancels the call, which then fails with the type `aborted`. A command may still take effect. */
  signal?: AbortSignal;
  /** With `false`, the command may overtake others of this client, and be overtaken. */
  ordered?: boolean;
  /** Gets the log index of the result, before the call returns it. */
  onIndex?: (index: number) => void;
}

/** Options of a stream. */
interface QuorateStreamOptions {
  /** Time limit for finding a node, in milliseconds. By default 30 000. */
  timeout?: number;
  /** Ends the stream, and closes its session. */
  signal?: AbortSignal;
}

/** Options of a live query. */
interface QuorateLiveOptions {
  /** Ends the loop. */
  signal?: AbortSignal;
  /** Receives the errors after which an answer may still come. Without it, they end the loop. */
  onError?: (error: QuorateError) => void;
  /** Is told when answers begin to arrive, and when they may be out of date. */
  onConnection?: (isConnected: boolean) => void;
  /**
   * Time without a connection that is an error, in milliseconds. By default 30 000, and no limit
   * with `onConnection`.
   */
  timeout?: number;
}

/** The answers of a live query. It begins when the first one is asked for. */
interface QuorateLiveQuery<T> extends AsyncGenerator<T, void, void> {
  /** The newest answer. It changes for the first 64 live queries of a client at the same moment. */
  readonly latest: T | undefined;
}

/** Options of a client. */
interface QuorateClientOptions {
  /**
   * Token of the client, if the cluster has keys. For a user, a function that returns the present
   * token. It is called for each call, and with `true` if a node has refused the last token.
   * It returns `null` for a visitor.
   */
  token?: string | ((wasRefused: boolean) => string | null | Promise<string | null>);
  /** With `false`, commands may take effect in another order than that of their calls. */
  ordered?: boolean;
  /** Content of the cluster's `ca.crt`, for nodes with their own TLS. Needs Node.js 20.16. */
  ca?: string;
  /** Name in the certificate, if it lacks the host of the URL. Every node has the name `node`. */
  serverName?: string;
}

/** Calls a module through any node of its cluster. */
export class Quorate<C, N> {
  // No method of a module has a `$` in its name.
  private readonly $clients: readonly PartitionClient[];

  /**
   * `urls` has the addresses of one or more nodes, such as `http://127.0.0.1:7450`. For a service with
   * partitions, it is `{ partitions: [...] }`.
   */
  constructor(urls: string | string[] | QuoratePartitions, options: QuorateClientOptions = {}) {
    this.$clients = partitionClients(urls, options);
  }

  /**
   * Returns a client with a session, such as a worker. The session begins with `requests()`, and the
   * commands of this client then belong to it. `capabilities` tell the module what the client can do.
   */
  session(capabilities: Record<string, string> = {}): this {
    const { link, live } = this.$only();
    const $clients = [{ link: link.fork(capabilities), live }];
    return Object.assign(Object.create(this), { $clients });
  }

  /** Ends `requests()`, and closes the session. The module releases its locks and jobs at once. */
  async closeSession(): Promise<void> {
    await Promise.all(this.$clients.map(({ link }) => link.close()));
  }

  /**
   * Runs a command in a new session, and returns what the module sends to it. Leaving the loop closes
   * the session.
   */
  stream(command: C, options: QuorateStreamOptions = {}): AsyncGenerator<N, void, void> {
    const { link } = routeCall(this.$clients, "command", "", command);
    return link.fork({}).requests(command, options, true);
  }

  /**
   * Returns what the module sends to this session, each request once and in order. A request is
   * acknowledged when the next one is asked for. Lost connections are replaced. After the loop, the
   * session lasts until it is closed or the program ends.
   */
  requests(command?: C, options: QuorateStreamOptions = {}): AsyncGenerator<N, void, void> {
    return this.$only().link.requests(command, options, false);
  }

  /** Runs a command. `returns` is the variant of the response that holds the result. */
  protected async call<T>(
    path: string,
    content: unknown,
    returns: string | undefined,
    options: Options = {},
  ): Promise<T> {
    const applied = options.key ? "unknown" : "no";
    const { link } = routeCall(this.$clients, "command", path, content, applied);
    return variantOf(await link.call(path, content, options), returns) as T;
  }

  /** Answers a query. */
  protected async ask<T>(
    path: string,
    content: unknown,
    returns: string | undefined,
    options: Options = {},
  ): Promise<T> {
    const { link } = routeCall(this.$clients, "query", path, content);
    return variantOf(await link.ask(path, content, options), returns) as T;
  }

  /** Does the jobs of one kind. Without `hasResult`, the result of `handler` is not sent. */
  protected async $work(
    name: string,
    hasResult: boolean,
    handler: QuorateJobHandler<never, unknown>,
    options: QuorateWorkOptions = {},
  ): Promise<void> {
    const quiet: typeof handler = async (payload, job) => void (await handler(payload, job));
    const links = this.$clients.map(({ link }) => link);
    const worker = new JobWorker(links, name, hasResult ? handler : quiet, options);
    return options.signal ? worker.run(options.signal) : workUntilSignal(worker);
  }

  /** Answers a query now, and again whenever the answer changes. */
  protected $live<T>(
    path: string,
    content: unknown,
    returns: string | undefined,
    options: QuorateLiveOptions = {},
  ): QuorateLiveQuery<T> {
    const name = JSON.stringify(decodeURIComponent(path.slice(1)));
    const body = content === undefined ? undefined : encode(content, shapeOf(`query${path}`), "no");
    const query = path === "" ? (body ?? "null") : body === undefined ? name : `{${name}:${body}}`;
    const shape = SHAPES[`answer${path}`] ?? shapeOf("answer");
    const read = (answer: unknown) => variantOf(decode(answer, shape), returns);
    const { live } = routeCall(this.$clients, "query", path, content);
    return live.subscribe(new LiveSubscription(query, read, options));
  }

  /** Returns a client for one partition, with the connections of this client. */
  protected $partition<T extends object>(Class: new (urls: string[]) => T, number: number): T {
    const client = this.$all()[number - 1];
    if (client?.link.place === "") throw new RangeError("create the client with `{ partitions }`");
    if (client !== undefined) return Object.assign(new Class([]), { $clients: [client] });
    throw new RangeError(`the client has partitions 1 to ${this.$clients.length}, not ${number}`);
  }

  protected $partitions<T extends object>(Class: new (urls: string[]) => T): T[] {
    return this.$all().map((_, at) => this.$partition(Class, at + 1));
  }

  protected $numberOf(key: string | number | bigint): number {
    const exact = typeof key === "number" ? encode(key, "integer", "no") : key;
    if (!["string", "number", "bigint"].includes(typeof exact)) {
      throw new TypeError("a key is a string or an integer");
    }
    return partitionOfKey(exact, this.$all().length);
  }

  /** The result of `partition` has no other partitions, so it must not pass for the whole service. */
  private $all(): readonly PartitionClient[] {
    const isWhole = this.$clients.length > 1 || ["", "1 of 1"].includes(this.$only().link.place);
    if (isWhole) return this.$clients;
    throw new RangeError("this client has only one partition: use that of the whole service");
  }

  private $only(): PartitionClient {
    if (this.$clients.length > 1) throw partitionNeeded("a session has no key", this.$clients);
    return this.$clients[0] as PartitionClient;
  }
}

export type { QuorateClientOptions, QuorateLiveOptions, QuorateLiveQuery, QuorateStreamOptions };
