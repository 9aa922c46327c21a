// The state of live queries and commands, in the form that frameworks for user interfaces read.
//
// A source has no entry until its first listener. The entry then runs the live queries behind the
// source, and *lingers* for a few seconds after the last listener has gone. Changes are collected,
// and published together in a microtask, so that no listener sees half of an event.
//
// A store belongs to one user. Its commands fail if the token function returns that of another.

import type { Quorate, QuorateLiveQuery } from "./client.ts";
import { QuorateError } from "./errors.ts";
import type { LinkOptions } from "./link.ts";
import {
  type LiveConnection,
  LiveSubscription,
  type RoutedSubscription,
  SUBSCRIPTIONS,
} from "./live.ts";
import {
  LivePages,
  NO_PAGES,
  type PageArguments,
  type PageQuery,
  type QuoratePagesState,
} from "./live-pages.ts";
import { type PartitionClient, routeCall } from "./partitions.ts";
import { type ClientTokens, userOf } from "./tokens.ts";

/** Time for which a query outlasts its last reader, in milliseconds. */
const LINGER_TIME = 5_000;
const LINGERING_MAX = 16;

/** A value that changes. `get` returns the same object until a listener is called. */
interface QuorateSource<State> {
  /** Equal sources of a store have the same key. */
  readonly key: string;
  get(): State;
  /** Begins the work behind the source. Returns a function that removes the listener. */
  subscribe(listener: () => void): () => void;
}

interface QuorateLiveState<T> {
  /** The newest answer. There is none while it loads, or after the module has refused the query. */
  readonly data: T | undefined;
  readonly error: QuorateError | undefined;
  /** True if the connection is lost, so `data` may be out of date. */
  readonly isStale: boolean;
}

/** A method of `live`. */
type LiveMethod<Parts extends unknown[], T> = (...parts: Parts) => QuorateLiveQuery<T>;
/** The arguments of a query, if it needs any. */
type LiveArguments<Parts extends unknown[], Other = never> = [] extends Parts
  ? [args?: Parts[0] | Other]
  : [args: Parts[0] | Other];

/** The work behind a source. */
interface StoreWork<State> {
  read(): State;
  stop(): void;
}

interface StoreEntry {
  work: StoreWork<object>;
  state: object;
  listeners: Set<() => void>;
}

const NO_ANSWER: QuorateLiveState<never> = { data: undefined, error: undefined, isStale: false };

/** A query without a key has another answer in each partition. */
function sourceKey(kind: string, { subscription, live }: RoutedSubscription): string {
  return `${kind}${live.link.place} ${subscription.query}`;
}

/** Shares equal live queries. All answers of an event change before any listener is called. */
class QuorateStore {
  /** `isConnected` is undefined while no live query has tried to connect. */
  readonly connection: QuorateSource<{ readonly isConnected: boolean | undefined }>;
  private readonly client: Quorate<never, unknown>;
  private readonly partitions: readonly PartitionClient[];
  private readonly entries = new Map<string, StoreEntry>();
  /** The keys of entries without a listener, oldest first. */
  private readonly lingering = new Map<string, ReturnType<typeof setTimeout>>();
  /** The keys of entries that must be read again. */
  private readonly changed = new Set<string>();
  private readonly subscriptions = new Map<LiveSubscription, LiveConnection>();
  private readonly lists = new Map<{ isChanging: boolean }, LiveConnection>();
  private readonly tokens: ClientTokens | undefined;
  /** The token from which `user` was read. At first, it is one from before this store. */
  private seenToken: ClientTokens["newest"];
  private user: string | undefined;
  private isClosed = false;

  constructor(client: Quorate<never, unknown>) {
    this.client = client;
    this.partitions = (client as unknown as { $clients: PartitionClient[] }).$clients;
    this.tokens = this.partitions[0]?.link.tokens;
    this.seenToken = this.tokens?.newest;
    const read = () => {
      const states = [...this.subscriptions].map(([it]) =>
        it.ending ? undefined : it.isConnected,
      );
      return { isConnected: states.includes(false) ? false : states.find(Boolean) };
    };
    const start = () => ({ read, stop() {} });
    this.connection = this.source("connection", { isConnected: undefined }, start);
  }

  /** Returns the answers of a live query, as in `store.query(shop.live.seats, { show })`. */
  query<Parts extends unknown[], T>(
    method: LiveMethod<Parts, T>,
    ...[args]: LiveArguments<Parts>
  ): QuorateSource<QuorateLiveState<T>> {
    const query = this.prepare(method, args);
    return this.source<QuorateLiveState<T>>(sourceKey("query", query), NO_ANSWER, (onChange) => {
      const it = this.follow(query, onChange);
      const read = () => {
        return { data: it.latest as T, error: it.error, isStale: it.isConnected === false };
      };
      return { read, stop: () => this.leave(it) };
    });
  }

  /** Returns a list that grows by pages. The query must have the arguments `after` and `until`. */
  pages<Args, T>(method: PageQuery<Args, T>, ...[args]: PageArguments<Args>) {
    const page = (after?: string, until?: string) =>
      this.prepare(method, { ...args, after, until });
    const first = page();
    return this.source<QuoratePagesState<T>>(sourceKey("pages", first), NO_PAGES, (onChange) => {
      const follow = (after?: string, until?: string) => this.follow(page(after, until), onChange);
      const list = new LivePages<T>(follow, (it) => this.leave(it), onChange);
      this.lists.set(list, first.live);
      const stop = () => {
        this.lists.delete(list);
        list.stop();
      };
      return { read: () => list.read(), stop };
    });
  }

  /**
   * Runs a command, as in `store.run(shop.book, { seat })`. Resolves when the sources include its
   * effect, or are stale.
   */
  async run<Parts extends unknown[], Result>(
    command: (...parts: Parts) => Promise<Result>,
    ...parts: Parts
  ): Promise<Result> {
    // The index and the partition stay unknown for a function that is no method of the client.
    let index = Infinity;
    let { partitions } = this;
    const $user = this.learnUser();
    const client = this.client as unknown as { call(...parts: unknown[]): unknown };
    const call = (path: string, content: unknown, returns: unknown, options?: LinkOptions) => {
      const onIndex = (known: number) => {
        index = known;
        partitions = [routeCall(this.partitions, "command", path, content)];
        options?.onIndex?.(known);
      };
      return client.call(path, content, returns, { ...options, onIndex, $user });
    };
    const result = await command.apply(Object.assign(Object.create(client), { call }), parts);
    await Promise.all(partitions.map(({ live }) => this.include(live, index)));
    return result;
  }

  /** Ends the queries without a listener, and each other one with its last listener. */
  close(): void {
    this.learnUser();
    this.isClosed = true;
    for (const key of this.lingering.keys()) this.drop(key);
  }

  /** Returns the user of the newest token. Tokens after `close` are those of the next store. */
  private learnUser(): string | undefined {
    const newest = this.tokens?.newest;
    if (this.isClosed || newest === undefined || newest === this.seenToken) return this.user;
    this.seenToken = newest;
    this.user = userOf(newest.token);
    return this.user;
  }

  private async include(live: LiveConnection, index: number): Promise<void> {
    // A list keeps its old items while it splits a page.
    const isChanging = () => [...this.lists].some(([it, own]) => own === live && it.isChanging);
    for (let at = index; (await live.include(at)) && isChanging(); ) at = Infinity;
  }

  /** Returns a subscription that has not begun. If the arguments are invalid, it has ended. */
  private prepare(method: LiveMethod<never, unknown>, args: unknown): RoutedSubscription {
    try {
      const prepared = SUBSCRIPTIONS.get(Reflect.apply(method, this.client, [args]));
      if (prepared === undefined) throw new TypeError("expected a method of the client's `live`");
      // The method may be that of another client, such as one without the user's token.
      const own = this.partitions.find(({ link }) => link.place === prepared.live.link.place);
      return { ...prepared, live: own?.live ?? prepared.live };
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      const invalid = new LiveSubscription(error.message, () => {}, {});
      invalid.end(error);
      return { subscription: invalid, live: (this.partitions[0] as PartitionClient).live };
    }
  }

  private follow(routed: RoutedSubscription, onChange: () => void): LiveSubscription {
    const { subscription: prepared, live } = routed;
    if (prepared.ending !== undefined) return prepared;
    const subscription = new LiveSubscription(prepared.query, prepared.read, { onError() {} });
    subscription.wake = onChange;
    this.subscriptions.set(subscription, live);
    live.add(subscription);
    return subscription;
  }

  private leave(subscription: LiveSubscription): void {
    this.subscriptions.get(subscription)?.remove(subscription);
    this.subscriptions.delete(subscription);
  }

  private source<State extends object>(
    key: string,
    initial: State,
    start: (onChange: () => void) => StoreWork<State>,
  ): QuorateSource<State> {
    const subscribe = (listener: () => void) => {
      this.isClosed = false;
      clearTimeout(this.lingering.get(key));
      this.lingering.delete(key);
      const entry = this.entries.get(key) ?? {
        work: start(() => this.mark(key)),
        state: initial,
        listeners: new Set(),
      };
      // The same function may listen twice.
      const own = () => listener();
      this.entries.set(key, entry);
      entry.listeners.add(own);
      this.mark(key);
      return () => {
        if (!entry.listeners.delete(own) || entry.listeners.size > 0) return;
        if (this.isClosed || entry.state === initial) this.drop(key);
        else this.linger(key);
      };
    };
    return { key, get: () => (this.entries.get(key)?.state ?? initial) as State, subscribe };
  }

  private linger(key: string): void {
    const timer = setTimeout(() => this.drop(key), LINGER_TIME);
    const [oldest = key] = this.lingering.set(key, timer).keys();
    if (this.lingering.size > LINGERING_MAX) this.drop(oldest);
  }

  private drop(key: string): void {
    clearTimeout(this.lingering.get(key));
    this.lingering.delete(key);
    this.entries.get(key)?.work.stop();
    this.entries.delete(key);
  }

  private mark(key: string): void {
    if (this.changed.size === 0) void Promise.resolve().then(() => this.publish());
    this.changed.add(key).add(this.connection.key);
  }

  private publish(): void {
    const keys = [...this.changed];
    this.changed.clear();
    const listeners = keys.flatMap((key) => {
      const entry = this.entries.get(key);
      if (entry === undefined) return [];
      const [state, old] = [entry.work.read(), Object.values(entry.state)];
      if (Object.values(state).every((value, at) => Object.is(value, old[at]))) return [];
      entry.state = state;
      return [...entry.listeners];
    });
    // An exception of one listener must not keep the others from their call.
    for (const listener of listeners) void Promise.resolve().then(listener);
  }
}

export type { LiveArguments, LiveMethod, QuorateLiveState, QuorateSource };
export { NO_ANSWER, QuorateStore };
