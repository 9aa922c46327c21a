/// <reference lib="es2020" />

// The class `Quorate`, which each generated client extends, and the options that programs pass to it.
//
// A generated method only calls `call`, `ask`, `$live`, `$follow` or `$work` with these arguments:
//
// - `path` is `/NAME` for a named command or query. It is empty if `content` is the whole payload.
// - `content` has the arguments, or is `undefined` if the function has none.
// - `returns` says how to unwrap the result: with `"value"`, the JSON `{"value":7}` gives 7. With
//   `undefined`, the result is the whole JSON.
//
// `C` is the type of the module's commands, and `N` is that of its requests to clients.
//
// A service can be spread over several clusters, its *partitions*. The *scope* of a client is the set of
// partitions that it calls: usually all, but only one for the result of `partition(2)`.
//
// Several calls below pass `"no"`. If such a call throws, this becomes the field `applied` of the error,
// which tells the program that no command took effect.

import { CallContext } from "./contexts.ts";
import type { QuorateDeadline } from "./deadline.ts";
import { QuorateError } from "./errors.ts";
import { followFeed, type QuorateFeedOptions, type QuorateFeedQuery } from "./feeds.ts";
import { LiveSubscription } from "./live.ts";
import { RoutedSubscription } from "./live-routing.ts";
import { type ModuleTypes, NO_TYPES } from "./module-types.ts";
import {
  CALL_OPTIONS,
  CLIENT_OPTIONS,
  checkObject,
  checkOptions,
  checkType,
  FEED_OPTIONS,
  LIVE_OPTIONS,
  STREAM_OPTIONS,
  WORK_OPTIONS,
} from "./options.ts";
import {
  hashOfKey,
  type PartitionClient,
  partitionClients,
  type QuoratePartitions,
} from "./partitions.ts";
import { CallRoute, keyOfCall } from "./routes.ts";
import { PartitionScope } from "./scopes.ts";
import { decode, encode, resultShape, shapeOf, variantOf } from "./shapes.ts";
import { streamAlong } from "./stream-routing.ts";
import { sendCall } from "./user-routing.ts";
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
  /**
   * Learns of each request that is skipped because this client cannot read it. By default, an unknown kind
   * is printed, and a request without JSON ends the loop with an error.
   */
  onSkipped?: (error: QuorateError) => void;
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
   * login token. The function runs for each call and each live answer, and gets `true` if a node has refused
   * the last token. It returns `null` for a visitor, who has not signed in.
   */
  token?: string | ((wasRefused: boolean) => string | null | Promise<string | null>);
  /** With `false`, commands may take effect in a different order from that of their calls. */
  ordered?: boolean;
  /** Content of the cluster's `ca.crt`, for nodes with their own TLS. Needs Node.js. */
  ca?: string;
  /** Name in the certificate, if it lacks the host of the URL. Every node has the name `node`. */
  serverName?: string;
  /** Sends all requests, in place of the global `fetch`. It cannot be combined with `ca` or `serverName`. */
  fetch?: (
    url: string,
    request: {
      method: string;
      headers: Record<string, string>;
      body: string;
      signal: AbortSignal;
      keepalive: boolean;
    },
  ) => Promise<globalThis.Response>;
  /**
   * Returns the addresses of a partition that a split has added, such as its path behind a proxy. By
   * default, and if it returns `undefined`, the client takes the addresses that the service names.
   */
  partitionUrls?: (number: number) => string | readonly string[] | undefined;
}

/**
 * Caches the results of `partition(number)` and `partitionOf(key)`. A React component may call these at
 * each render, and must get the same methods each time.
 */
const CLIENTS_OF_SCOPES = new WeakMap<PartitionScope, object>();
/**
 * The scope of each method of these cached clients. `store.run(shop.partition(2).book)` passes a method
 * without its client, so the store of live queries (`store.ts`) looks up the partition here.
 */
const SCOPES_OF_COMMANDS = new WeakMap<object, PartitionScope>();

/** The generated class. */
type ClientClass<T> = new (urls: string[]) => T;

/** Calls a module through any node of its cluster. */
export class Quorate<C, N> {
  /** The generated code sets this. */
  static $types: ModuleTypes | undefined;
  // The `$` avoids clashes with a module's methods.
  private readonly $scope: PartitionScope;

  /**
   * `urls` has the addresses of one or more nodes, such as `http://127.0.0.1:7450`. For a service with
   * partitions, it is `{ partitions: [...] }`.
   */
  constructor(urls: string | string[] | QuoratePartitions, options: QuorateClientOptions = {}) {
    checkOptions(options, CLIENT_OPTIONS);
    const types = new.target.$types ?? NO_TYPES;
    this.$scope = new PartitionScope(partitionClients(urls, options, types));
  }

  /**
   * Returns a client with a session, such as a worker. The session begins with `requests()`, and the
   * commands of this client then belong to it. `capabilities` tell the module what the client can do.
   */
  session(capabilities: Record<string, string> = {}): this {
    checkObject("the capabilities", capabilities);
    for (const [name, value] of Object.entries(capabilities)) {
      checkType(`the capability \`${name}\``, value, "a string");
    }
    const $scope = this.$scope.withSession(capabilities);
    // The result inherits the generated methods from this client.
    return Object.assign(Object.create(this), { $scope });
  }

  /**
   * Returns the deadline of the open session, which passes before the cluster can let the session expire.
   * Use a lock of the session only until then.
   */
  async sessionDeadline(): Promise<QuorateDeadline> {
    return this.$scope.linkTo(this.$scope.onlyPartition("a session", "no")).session.deadline();
  }

  /** Ends `requests()`, and closes the session. The module releases its locks and jobs at once. */
  async closeSession(): Promise<void> {
    // A link has the addresses of one partition's nodes, and the session there.
    const links = this.$scope.partitions().map((partition) => this.$scope.linkTo(partition));
    await Promise.all(links.map((link) => link.session.close()));
  }

  /**
   * Runs a command in a new session, and returns what the module sends to it. Leaving the loop closes
   * the session.
   */
  stream(command: C, options: QuorateStreamOptions = {}): AsyncGenerator<N, void, void> {
    checkOptions(options, STREAM_OPTIONS);
    return streamAlong(this.$route(this.$scope, "command", "", command), command, options);
  }

  /**
   * Returns what the module sends to this session, each request once and in order. A request is
   * acknowledged when the next one is asked for. Lost connections are replaced. After the loop, the
   * session lasts until it is closed or the program ends.
   */
  requests(command?: C, options: QuorateStreamOptions = {}): AsyncGenerator<N, void, void> {
    checkOptions(options, STREAM_OPTIONS);
    const link = this.$scope.linkTo(this.$scope.onlyPartition("a session", "no"));
    return link.session.requests(command, options, { closesAtEnd: false });
  }

  /** Runs a command. */
  protected async call<T>(
    path: string,
    content: unknown,
    returns: string | undefined,
    options: Options = {},
  ): Promise<T> {
    checkOptions(options, CALL_OPTIONS);
    const response = await sendCall(this.$scope, "command", path, content, options);
    return variantOf(response, returns) as T;
  }

  /** Answers a query. */
  protected async ask<T>(
    path: string,
    content: unknown,
    returns: string | undefined,
    options: Options = {},
  ): Promise<T> {
    checkOptions(options, CALL_OPTIONS);
    const answer = await sendCall(this.$scope, "query", path, content, options);
    return variantOf(answer, returns) as T;
  }

  /** Runs `handler` for the jobs of one kind. Its result is sent only with `hasResult`. */
  protected async $work(
    name: string,
    hasResult: boolean,
    handler: QuorateJobHandler<never, unknown>,
    options: QuorateWorkOptions = {},
  ): Promise<void> {
    checkType("the handler", handler, "a function");
    checkOptions(options, WORK_OPTIONS);
    const withoutResult: typeof handler = async (payload, job) => {
      await handler(payload, job);
    };
    const partitions = this.$scope.partitions();
    const worker = new JobWorker(
      this.$scope.types,
      partitions,
      name,
      hasResult ? handler : withoutResult,
      options,
    );
    return options.signal ? worker.run(options.signal) : workUntilSignal(worker);
  }

  /** Answers a query now, and again whenever the answer changes. */
  protected $live<T>(
    path: string,
    content: unknown,
    returns: string | undefined,
    options: QuorateLiveOptions = {},
  ): QuorateLiveQuery<T> {
    checkOptions(options, LIVE_OPTIONS);
    const { types } = this.$scope;
    const query = wholeQuery(types, path, content);
    const shape = resultShape(types, "answer", path);
    const read = (answer: unknown) => variantOf(decode(types, answer, shape), returns);
    const scope = CallContext.current(this.$scope.tokens).liveScope(this.$scope);
    const route = this.$route(scope, "query", path, content);
    return new RoutedSubscription(new LiveSubscription(types, query, read, options), route).loop();
  }

  /** Returns the events of a feed, after the position in the argument `after`. */
  protected $follow<T>(
    path: string,
    content: { after?: unknown },
    returns: string | undefined,
    options: QuorateFeedOptions = {},
  ): AsyncGenerator<T, void, void> {
    checkOptions(options, FEED_OPTIONS);
    const { after: start, ...others } = content;
    const query: QuorateFeedQuery<T> = {
      ask: (after, limits) => this.ask(path, { ...others, after }, returns, limits),
      live: (after, limits) => this.$live(path, { ...others, after }, returns, limits),
    };
    return followFeed(query, start, options);
  }

  /** Returns a client for one partition, with the connections of this client. */
  protected $partition<T extends object>(Class: ClientClass<T>, number: number): T {
    checkType("the number of a partition", number, "a number");
    const partitions = this.$scope.wholeService();
    const partition = partitions.find((known) => known.number === number);
    if (partition === undefined) {
      const numbers = partitions.map((known) => known.number).join(", ");
      throw new RangeError(`the client has the partitions ${numbers}, not ${number}`);
    }
    return clientOfScope(Class, this.$scope.pinnedTo(partition));
  }

  protected $partitions<T extends object>(Class: ClientClass<T>): T[] {
    return this.$scope.wholeService().map(({ number }) => this.$partition(Class, number));
  }

  /** Returns a client for the partition that has a key, also after splits. */
  protected $partitionOf<T extends object>(
    Class: ClientClass<T>,
    key: string | number | bigint,
  ): T {
    // `encode` throws for a `number` that may have been rounded.
    const exactKey =
      typeof key === "number" ? encode(this.$scope.types, key, "integer", "no") : key;
    if (typeof exactKey !== "string" && typeof exactKey !== "bigint") {
      throw new TypeError("a key is a string or an integer");
    }
    // The result is not needed. The call throws if this client reaches only one of several partitions.
    this.$scope.wholeService();
    return clientOfScope(Class, this.$scope.withHash(hashOfKey(exactKey)));
  }

  /** Returns the result of `ask` for each partition. If one turns out to be split, asks its halves. */
  protected async $eachPartition<T extends object, Result>(
    Class: ClientClass<T>,
    ask: (partition: T) => Result | PromiseLike<Result>,
  ): Promise<Result[]> {
    const results: { number: number; result: Result }[] = [];
    const askPartition = async (partition: PartitionClient): Promise<void> => {
      try {
        const result = await ask(clientOfScope(Class, this.$scope.pinnedTo(partition)));
        results.push({ number: partition.number, result });
      } catch (error) {
        const isWrongPlace = error instanceof QuorateError && error.type === "wrong-place";
        // A client that is pinned to one partition, as by `partition(2)`, does not follow a split.
        const canFollow = partition.halves !== undefined && !this.$scope.limits.isPinned;
        if (!isWrongPlace || !canFollow) throw error;
        await Promise.all(partition.parts().map(askPartition));
      }
    };
    await Promise.all(this.$scope.wholeService().map(askPartition));
    return results.sort((a, b) => a.number - b.number).map(({ result }) => result);
  }

  /** Returns the object that chooses the partition for a live query or a stream. Throws if none fits. */
  private $route(
    scope: PartitionScope,
    kind: "command" | "query",
    path: string,
    content: unknown,
  ): CallRoute {
    const route = new CallRoute(scope, keyOfCall(scope.types, kind, path, content, "no"));
    // Choose once now, only to fail early. `undefined` leaves out the user's token, which is not needed.
    route.choose(undefined, "no");
    return route;
  }
}

/** Returns an instance of the generated class that calls only `$scope`. It is the same object each time. */
function clientOfScope<T extends object>(Class: ClientClass<T>, $scope: PartitionScope): T {
  const known = CLIENTS_OF_SCOPES.get($scope);
  if (known !== undefined) return known as T;
  // The new client needs no addresses, because it takes over the connections.
  const created = Object.assign(new Class([]), { $scope });
  markMethods(created, $scope);
  CLIENTS_OF_SCOPES.set($scope, created);
  return created;
}

/** Gives the client of a scope its own copy of each generated method, and notes the scope of the copy. */
function markMethods(client: object, scope: PartitionScope): void {
  const generated = Object.getOwnPropertyDescriptors(Object.getPrototypeOf(client));
  for (const [name, descriptor] of Object.entries(generated)) {
    const method = descriptor.value;
    if (name === "constructor" || typeof method !== "function") continue;
    // Do not bind the copy to `client`. The result of `session()` inherits it, and needs its own `this`.
    const copy = function (this: unknown, ...parts: unknown[]) {
      return method.apply(this ?? client, parts);
    };
    SCOPES_OF_COMMANDS.set(copy, scope);
    Object.defineProperty(client, name, { ...descriptor, value: copy });
  }
}

/** Returns the JSON of a query together with its name: `"name"` or `{"name":content}`. */
function wholeQuery(types: ModuleTypes, path: string, content: unknown): string {
  const body =
    content === undefined
      ? undefined
      : encode(types, content, shapeOf(types, `query${path}`), "no");
  if (path === "") return body ?? "null";
  const name = JSON.stringify(decodeURIComponent(path.slice(1)));
  return body === undefined ? name : `{${name}:${body}}`;
}

export type { QuorateClientOptions, QuorateLiveOptions, QuorateLiveQuery, QuorateStreamOptions };
export { SCOPES_OF_COMMANDS };
