/// <reference lib="es2020" />

// The class `Quorate`, which each generated client extends, and the options that programs pass to it.
//
// A generated method only calls `call`, `ask`, `$live` or `$work` with these arguments:
//
// - `path` is `/NAME` for a named command or query. It is empty if `content` is the whole payload.
// - `content` has the arguments, or is `undefined` if the function has none.
// - `returns` says how to unwrap the result: with `"value"`, the JSON `{"value":7}` gives 7. With
//   `undefined`, the result is the whole JSON.
//
// `C` is the type of the module's commands, and `N` is that of its requests to clients.
//
// A service is one cluster, or is split into several, its *partitions*. A client has a *link* to each:
// the addresses of its nodes, and a session. `link.fork` returns a link to the same nodes for a new
// session. The *place* of a link names its partition, such as `2 of 4`. It is empty if the client was
// not told of partitions.

import type { QuorateError } from "./errors.ts";
import { LiveSubscription } from "./live.ts";
import {
  ONLY_PARTITION,
  type PartitionClient,
  partitionClients,
  partitionNeeded,
  partitionOfKey,
  type QuoratePartitions,
  routeCall,
} from "./partitions.ts";
import { decode, encode, resultShape, shapeOf, variantOf } from "./shapes.ts";
import {
  JobWorker,
  type QuorateJobHandler,
  type QuorateWorkOptions,
  workUntilSignal,
} from "./work.ts";

/** Options of a call. */
export interface Options {
  /** Idempotency key. Commands with the same key take effect once. Without a key, each call does. */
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
  /** Is called when answers begin to arrive, and when they may be out of date. */
  onConnection?: (isConnected: boolean) => void;
  /**
   * Time without a connection after which there is an error, in milliseconds. By default 30 000, and
   * no limit with `onConnection`.
   */
  timeout?: number;
}

/** The answers of a live query. The query begins when the program asks for the first answer. */
interface QuorateLiveQuery<T> extends AsyncGenerator<T, void, void> {
  /**
   * The newest answer. The first 64 live queries of a client share a stream, so their answers change at
   * the same moment.
   */
  readonly latest: T | undefined;
}

/** Options of a client. */
interface QuorateClientOptions {
  /**
   * The client's secret, if the cluster is secure. For a user, a function that returns the current
   * login token. The function runs for each call, and gets `true` if a node has refused the last token.
   * It returns `null` for a visitor, who has not signed in.
   */
  token?: string | ((wasRefused: boolean) => string | null | Promise<string | null>);
  /** With `false`, commands may take effect in a different order from that of their calls. */
  ordered?: boolean;
  /** Content of the cluster's `ca.crt`, for nodes with their own TLS. Needs Node.js 20.16. */
  ca?: string;
  /** Name in the certificate, if it lacks the host of the URL. Every node has the name `node`. */
  serverName?: string;
}

/** Calls a module through any node of its cluster. */
export class Quorate<C, N> {
  // The link and the live queries of each partition. The `$` avoids clashes with a module's methods.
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
    // The result inherits the generated methods from this client.
    return Object.assign(Object.create(this), { $clients });
  }

  /** Ends `requests()`, and closes the session. The module releases its locks and jobs at once. */
  async closeSession(): Promise<void> {
    await Promise.all(this.$clients.map(({ link }) => link.session.close()));
  }

  /**
   * Runs a command in a new session, and returns what the module sends to it. Leaving the loop closes
   * the session.
   */
  stream(command: C, options: QuorateStreamOptions = {}): AsyncGenerator<N, void, void> {
    const { link } = routeCall(this.$clients, "command", "", command);
    return link.fork({}).session.requests(command, options, { closesAtEnd: true });
  }

  /**
   * Returns what the module sends to this session, each request once and in order. A request is
   * acknowledged when the next one is asked for. Lost connections are replaced. After the loop, the
   * session lasts until it is closed or the program ends.
   */
  requests(command?: C, options: QuorateStreamOptions = {}): AsyncGenerator<N, void, void> {
    return this.$only().link.session.requests(command, options, { closesAtEnd: false });
  }

  /** Runs a command. */
  protected async call<T>(
    path: string,
    content: unknown,
    returns: string | undefined,
    options: Options = {},
  ): Promise<T> {
    // An error of `routeCall` must say if the command took effect. With an idempotency key that is
    // unknown, because another process may have sent the same command.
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

  /** Runs `handler` for the jobs of one kind. Its result is sent only with `hasResult`. */
  protected async $work(
    name: string,
    hasResult: boolean,
    handler: QuorateJobHandler<never, unknown>,
    options: QuorateWorkOptions = {},
  ): Promise<void> {
    const withoutResult: typeof handler = async (payload, job) => {
      await handler(payload, job);
    };
    const links = this.$clients.map(({ link }) => link);
    const worker = new JobWorker(links, name, hasResult ? handler : withoutResult, options);
    return options.signal ? worker.run(options.signal) : workUntilSignal(worker);
  }

  /** Answers a query now, and again whenever the answer changes. */
  protected $live<T>(
    path: string,
    content: unknown,
    returns: string | undefined,
    options: QuorateLiveOptions = {},
  ): QuorateLiveQuery<T> {
    const query = wholeQuery(path, content);
    const shape = resultShape("answer", path);
    const read = (answer: unknown) => variantOf(decode(answer, shape), returns);
    const { live } = routeCall(this.$clients, "query", path, content);
    return live.subscribe(new LiveSubscription(query, read, options));
  }

  /** Returns a client for one partition, with the connections of this client. */
  protected $partition<T extends object>(Class: new (urls: string[]) => T, number: number): T {
    const client = this.$all()[number - 1];
    if (client === undefined) {
      throw new RangeError(`the client has partitions 1 to ${this.$clients.length}, not ${number}`);
    }
    if (client.link.place === "") throw new RangeError("create the client with `{ partitions }`");
    // The new client needs no addresses, because it takes over the connections.
    return Object.assign(new Class([]), { $clients: [client] });
  }

  protected $partitions<T extends object>(Class: new (urls: string[]) => T): T[] {
    return this.$all().map((_, position) => this.$partition(Class, position + 1));
  }

  /** Returns the number of the partition to which a partition key belongs. */
  protected $numberOf(key: string | number | bigint): number {
    // `encode` throws for a `number` that may have been rounded. Its "no" goes into that error, and says
    // that no command took effect.
    const exactKey = typeof key === "number" ? encode(key, "integer", "no") : key;
    if (typeof exactKey !== "string" && typeof exactKey !== "bigint") {
      throw new TypeError("a key is a string or an integer");
    }
    return partitionOfKey(exactKey, this.$all().length);
  }

  /** Returns the clients of the whole service. Throws if this client was made for one partition. */
  private $all(): readonly PartitionClient[] {
    if (this.$clients.length > 1) return this.$clients;
    const { place } = this.$only().link;
    if (place === "" || place === ONLY_PARTITION) return this.$clients;
    throw new RangeError("this client has only one partition: use that of the whole service");
  }

  /** Returns the client for a session. Throws if there are several partitions to choose from. */
  private $only(): PartitionClient {
    if (this.$clients.length > 1) throw partitionNeeded("a session has no key", this.$clients);
    return this.$clients[0] as PartitionClient;
  }
}

/** Returns the JSON of a query together with its name: `"name"` or `{"name":content}`. */
function wholeQuery(path: string, content: unknown): string {
  const body = content === undefined ? undefined : encode(content, shapeOf(`query${path}`), "no");
  if (path === "") return body ?? "null";
  const name = JSON.stringify(decodeURIComponent(path.slice(1)));
  return body === undefined ? name : `{${name}:${body}}`;
}

export type { QuorateClientOptions, QuorateLiveOptions, QuorateLiveQuery, QuorateStreamOptions };
