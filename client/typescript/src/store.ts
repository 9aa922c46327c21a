// `QuorateStore` offers live queries in the form that frameworks for user interfaces read. The hooks
// for React are built on it.
//
// For example, two components show the seats of a show:
//
// 1. Each calls `store.query(shop.live.seats, args)`, and gets a *source*: an object with `get` and
//    `subscribe`. Both sources share one *entry* of the store, which runs the live query once.
// 2. One calls `store.run(shop.book, { seat })`, which resolves once the sources show the booking.
// 3. Both components go away. The entry *lingers* for a few seconds, in case the user comes back.
//
// If the token function names a different user, all entries drop their answers and begin again.
//
// If the shop has several partitions, each client has a *scope*: the partitions that it calls. `shop` has
// all of them, and `shop.partition(2)` has one. The *route* of a query chooses one partition of a scope.

import { Quorate, type QuorateLiveQuery, SCOPES_OF_COMMANDS } from "./client.ts";
import type { LinkOptions } from "./client-call.ts";
import { QuorateError } from "./errors.ts";
import { type LiveConnection, LiveSubscription } from "./live.ts";
import {
  LivePages,
  NO_PAGES,
  type PageArguments,
  type PageQuery,
  type QuoratePagesState,
} from "./live-pages.ts";
import { RoutedSubscription, SUBSCRIPTIONS } from "./live-routing.ts";
import { CALL_OPTIONS, checkOptions, STORE_OPTIONS } from "./options.ts";
import type { PartitionClient } from "./partitions.ts";
import { CallRoute, keyOfCall } from "./routes.ts";
import type { PartitionScope } from "./scopes.ts";
import { type QuorateStoreOptions, StoreOwner } from "./store-owner.ts";
import { senderOf, type TokenCheck } from "./tokens.ts";

/** Time for which an entry outlasts its last listener, in milliseconds. */
const LINGER_TIME = 5_000;
/** With more lingering entries, the oldest one is dropped early. */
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

/** A method of a client's `live`. `Parts` are its parameters. */
type LiveMethod<Parts extends unknown[], T> = (...parts: Parts) => QuorateLiveQuery<T>;
/**
 * The arguments of a query as a parameter list. They are optional if the method needs none. `Other` may
 * be passed instead of them, such as React's `skip`.
 */
type LiveArguments<Parts extends unknown[], Other = never> = [] extends Parts
  ? [args?: Parts[0] | Other]
  : [args: Parts[0] | Other];

/** The running live queries behind a source. */
interface StoreWork<State> {
  read(): State;
  stop(): void;
}

interface StoreEntry {
  work: StoreWork<object>;
  readonly begin: () => StoreWork<object>;
  /** The state that the listeners have last been told of. */
  state: object;
  listeners: Set<() => void>;
}

/** The state of a query before its first answer. */
const NO_ANSWER: QuorateLiveState<never> = { data: undefined, error: undefined, isStale: false };

/** The key includes the scope, because the same query can have a different answer in each partition. */
function sourceKey(kind: string, { subscription, route }: RoutedSubscription): string {
  return `${kind} ${route.scope.name} ${subscription.query}`;
}

/** Shares equal live queries. All answers of an event change before any listener is called. */
class QuorateStore {
  /** `isConnected` is undefined while no live query has tried to connect. */
  readonly connection: QuorateSource<{ readonly isConnected: boolean | undefined }>;
  private readonly client: Quorate<never, unknown>;
  private readonly scope: PartitionScope;
  private readonly entries = new Map<string, StoreEntry>();
  /** The keys of entries without a listener, oldest first. */
  private readonly lingering = new Map<string, ReturnType<typeof setTimeout>>();
  /** The keys of entries that must be read again. */
  private readonly changed = new Set<string>();
  /** The subscription of each running live query, with the object that starts and stops it. */
  private readonly subscriptions = new Map<LiveSubscription, RoutedSubscription>();
  /** All running lists of pages, each with the route that its pages share. */
  private readonly lists = new Map<{ isChanging: boolean }, CallRoute>();
  private readonly owner: StoreOwner;
  /** The store watches the tokens while it has entries. */
  private stopWatching = () => {};

  constructor(client: Quorate<never, unknown>, options: QuorateStoreOptions = {}) {
    checkOptions(options, STORE_OPTIONS);
    this.client = client;
    this.scope = Object(client).$scope;
    if (this.scope === undefined) throw new TypeError("the client must be a generated client");
    this.owner = new StoreOwner(this.scope.tokens, options);
    const start = () => ({ read: () => this.readConnection(), stop() {} });
    this.connection = this.source("connection", { isConnected: undefined }, start);
  }

  /** Returns the answers of a live query, as in `store.query(shop.live.seats, { show })`. */
  query<Parts extends unknown[], T>(
    method: LiveMethod<Parts, T>,
    ...[args]: LiveArguments<Parts>
  ): QuorateSource<QuorateLiveState<T>> {
    const query = this.prepare(method, args);
    return this.source<QuorateLiveState<T>>(sourceKey("query", query), NO_ANSWER, (onChange) => {
      const subscription = this.follow(query.subscription, query.route, onChange);
      const read = () => ({
        data: subscription.latest as T,
        error: subscription.error,
        isStale: subscription.isConnected === false,
      });
      return { read, stop: () => this.leave(subscription) };
    });
  }

  /**
   * Returns a list that grows by pages, each of which is a live query. The query must have the arguments
   * `after` and `until`, which bound a page.
   */
  pages<Args, T>(
    method: PageQuery<Args, T>,
    ...[args]: PageArguments<Args>
  ): QuorateSource<QuoratePagesState<T>> {
    const preparePage = (after?: string, until?: string) =>
      this.prepare(method, { ...args, after, until });
    const first = preparePage();
    return this.source<QuoratePagesState<T>>(sourceKey("pages", first), NO_PAGES, (onChange) => {
      const list = new LivePages<T>({
        follow: (after, until) =>
          this.follow(preparePage(after, until).subscription, first.route, onChange),
        leave: (subscription) => this.leave(subscription),
        onChange,
      });
      this.lists.set(list, first.route);
      const stop = () => {
        this.lists.delete(list);
        list.stop();
      };
      return { read: () => list.read(), stop };
    });
  }

  /**
   * Runs a command, as in `store.run(shop.book, { seat })`. Resolves when the sources include its
   * effect, or are stale. A method of one partition's client runs in that partition.
   */
  async run<Parts extends unknown[], Result>(
    command: (...parts: Parts) => Promise<Result>,
    ...parts: Parts
  ): Promise<Result> {
    const { tokens } = this.scope;
    const { running, effect } = this.owner.withTokenCheck((check) => {
      const { standIn, effect } = this.standInFor(command, check);
      // `command` may be a function of the program, which calls the client without the stand-in.
      const begin = () => command.apply(standIn, parts);
      const running = this.isGenerated(command)
        ? tokens.withCheck(check, begin)
        : tokens.withLastingCheck(check, begin);
      return { running, effect };
    });
    const result = await running;
    const partitions = effect.partitions ?? this.scope.partitions();
    await Promise.all(partitions.map(({ live }) => this.waitForIndex(live, effect.index)));
    return result;
  }

  /** Returns the scope for a method of a client such as `shop.partition(2)`, if it has the store's module. */
  private scopeOf(command: object): PartitionScope | undefined {
    const scope = SCOPES_OF_COMMANDS.get(command);
    return scope?.types === this.scope.types ? scope : undefined;
  }

  /** Tells if a function is a generated method, which makes its command before any `await`. */
  private isGenerated(command: object): boolean {
    // The generated class extends `Quorate` directly. Its subclasses belong to the program.
    let methods: object | null = this.client;
    while (methods !== null && Object.getPrototypeOf(methods) !== Quorate.prototype) {
      methods = Object.getPrototypeOf(methods);
    }
    return this.scopeOf(command) !== undefined || hasMethod(methods, command);
  }

  /**
   * To wait for a command's effect, the store needs its log index and its partition. A generated method
   * returns neither, but it sends the command through `this.call`. So the store runs the method with a
   * stand-in as `this`, whose `call` records both in `effect`.
   */
  private standInFor(command: object, check: TokenCheck) {
    // If `command` never uses `this.call`, the store waits for fresh answers from all partitions.
    const effect: { index: number; partitions?: PartitionClient[] } = { index: Infinity };
    const client = this.clientFor(command);
    const call = (path: string, content: unknown, returns: unknown, options: LinkOptions = {}) => {
      checkOptions(options, CALL_OPTIONS);
      const isOwn = this.scopeOf(command) !== undefined || hasMethod(this.client, command);
      if (!isOwn) throw new TypeError("the command belongs to the client of a different module");
      const $onPartition = (partition: PartitionClient) => {
        effect.partitions = [partition];
      };
      const onIndex = (commandIndex: number) => {
        effect.index = commandIndex;
        options.onIndex?.(commandIndex);
      };
      return client.$scope.tokens.withCheck(check, () =>
        client.call(path, content, returns, { ...options, onIndex, $onPartition }),
      );
    };
    const standIn: object = Object.assign(Object.create(client), { call });
    return { standIn, effect };
  }

  /** Returns the store's client. For a method of one partition's client, the result has only that partition. */
  private clientFor(command: object): {
    $scope: PartitionScope;
    call(...parts: unknown[]): unknown;
  } {
    const client = Object.create(this.client);
    const commandScope = this.scopeOf(command);
    if (commandScope !== undefined) client.$scope = this.scope.equivalentOf(commandScope);
    return client;
  }

  /**
   * Moves a query's route to the connections of the store's client, where possible. The program may pass a
   * method of a different client, which lacks the user's token, and the query should still run as that user.
   */
  private ownRoute({ scope: methodScope, key, lastChoice, needsUser }: CallRoute): CallRoute {
    // `lastChoice` is the partition that the route has chosen for the query.
    const isInOwnPartition = this.scope
      .partitions()
      .some(({ place }) => place === lastChoice?.place);
    // With `needsUser`, the user's id will select the partition later, so assume that the store has it.
    const storeHasPartition = needsUser || isInOwnPartition;
    if (methodScope.name === "all" && storeHasPartition) return new CallRoute(this.scope, key);
    // `equivalentOf` keeps the partitions of the method's client.
    return new CallRoute(this.scope.equivalentOf(methodScope), key);
  }

  /** Drops all answers if the token function names a new user. A store with `userId` has no need to ask. */
  confirmUser(): void {
    if (this.owner.id !== undefined || this.subscriptions.size === 0) return;
    void Promise.allSettled([this.scope.tokens.current({ wasRefused: false })]);
  }

  /** Ends the lingering queries now, and each other query as soon as its last listener has gone. */
  close(): void {
    this.owner.isClosed = true;
    for (const key of this.lingering.keys()) this.drop(key);
  }

  /** The store is disconnected if any query is, and otherwise connected if any query is. */
  private readConnection(): { isConnected: boolean | undefined } {
    let isConnected: boolean | undefined;
    for (const subscription of this.subscriptions.keys()) {
      if (subscription.hasEnded) continue;
      if (subscription.isConnected === false) return { isConnected: false };
      if (subscription.isConnected === true) isConnected = true;
    }
    return { isConnected };
  }

  /** Waits until the sources of one partition include the command at a log index, or are stale. */
  private async waitForIndex(live: LiveConnection, index: number): Promise<void> {
    let isConnected = await live.waitForIndex(index);
    // The command may have made a page too long. A list then splits the page into new queries, and shows
    // its old items until these are answered, so wait for them too. Waiting for the index `Infinity`, which
    // no event reaches, means waiting until a new request to the node has brought its first answers.
    while (isConnected && this.hasChangingList(live)) {
      isConnected = await live.waitForIndex(Infinity);
    }
  }

  /** Tells if a list in the partition of `live` is waiting for the answers of new pages. */
  private hasChangingList(live: LiveConnection): boolean {
    return [...this.lists].some(
      ([list, route]) => list.isChanging && route.lastChoice?.live === live,
    );
  }

  /**
   * Finds out which query a method such as `shop.live.seats` would run, by calling it. Returns a
   * subscription that has not begun. If the arguments are invalid, it has already ended with that error.
   */
  private prepare(method: LiveMethod<never, unknown>, args: unknown): RoutedSubscription {
    try {
      // The method returns a generator, which sends nothing until it is read. `SUBSCRIPTIONS` maps each
      // such generator to its query and route.
      const answers = Reflect.apply(method, this.client, [args]);
      const prepared = SUBSCRIPTIONS.get(answers);
      // The clients of several modules may share this runtime.
      if (prepared?.subscription.types !== this.scope.types)
        throw new TypeError("expected a method of the client's `live`");
      return new RoutedSubscription(prepared.subscription, this.ownRoute(prepared.route));
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      // The message stands in for the query, so that equal errors give equal sources. The subscription
      // never starts, so its route is a placeholder, whose arguments do not matter.
      const invalid = new LiveSubscription(this.scope.types, error.message, () => {}, {});
      invalid.end(error);
      return new RoutedSubscription(
        invalid,
        new CallRoute(this.scope, keyOfCall(this.scope.types, "query", "", undefined, "no")),
      );
    }
  }

  /** Starts the query of a prepared subscription. The result calls `onChange` for each change. */
  private follow(
    prepared: LiveSubscription,
    route: CallRoute,
    onChange: () => void,
  ): LiveSubscription {
    // If the arguments were invalid, the subscription only carries that error.
    if (prepared.hasEnded) return prepared;
    // With an `onError`, even an empty one, the subscription sets its field `error` at once when a node
    // refuses the stream. Without it, some refusals would show only after the timeout.
    const subscription = new LiveSubscription(prepared.types, prepared.query, prepared.read, {
      onError() {},
    });
    subscription.onChange = () => {
      this.owner.learn();
      onChange();
    };
    const routed = new RoutedSubscription(subscription, route, this.owner.id);
    this.subscriptions.set(subscription, routed);
    routed.start();
    return subscription;
  }

  private leave(subscription: LiveSubscription): void {
    this.subscriptions.get(subscription)?.stop();
    this.subscriptions.delete(subscription);
  }

  /** Returns a source. `start` is called when it gets a listener and has no entry. */
  private source<State extends object>(
    key: string,
    initial: State,
    start: (onChange: () => void) => StoreWork<State>,
  ): QuorateSource<State> {
    const get = () => (this.entries.get(key)?.state ?? initial) as State;
    const subscribe = (listener: () => void) => {
      // React may close a store and then use it again, as its strict mode does.
      this.owner.open();
      this.stopLingering(key);
      if (this.entries.size === 0) this.watchUser();
      // An entry that runs already sends no request, whose token would tell of a new user.
      if (this.entries.has(key)) this.confirmUser();
      const begin = () => start(() => this.markChanged(key));
      const entry = this.entries.get(key) ?? {
        work: begin(),
        begin,
        state: initial,
        listeners: new Set(),
      };
      this.entries.set(key, entry);
      // The same function may listen twice, so each subscription has its own wrapper.
      const wrapper = () => listener();
      entry.listeners.add(wrapper);
      this.markChanged(key);

      return () => {
        const wasListening = entry.listeners.delete(wrapper);
        if (wasListening && entry.listeners.size === 0) this.release(key, entry, initial);
      };
    };
    return { key, get, subscribe };
  }

  private watchUser(): void {
    let sender: string | undefined;
    this.stopWatching = this.scope.tokens.watch((token) => {
      const earlier = sender;
      sender = senderOf(token);
      if (earlier !== undefined && earlier !== sender) this.beginAgain();
    });
  }

  private beginAgain(): void {
    for (const key of this.lingering.keys()) this.drop(key);
    for (const entry of this.entries.values()) entry.work.stop();
    for (const [key, entry] of this.entries) {
      entry.work = entry.begin();
      this.markChanged(key);
    }
  }

  /** Lets an entry linger, or drops it, after its last listener has gone. */
  private release(key: string, entry: StoreEntry, initial: object): void {
    const hasAnythingToKeep = entry.state !== initial;
    if (hasAnythingToKeep && !this.owner.isClosed) this.linger(key);
    else this.drop(key);
  }

  private linger(key: string): void {
    const timer = setTimeout(() => this.drop(key), LINGER_TIME);
    this.lingering.set(key, timer);
    if (this.lingering.size > LINGERING_MAX) {
      const [oldest = key] = this.lingering.keys();
      this.drop(oldest);
    }
  }

  private stopLingering(key: string): void {
    clearTimeout(this.lingering.get(key));
    this.lingering.delete(key);
  }

  private drop(key: string): void {
    this.stopLingering(key);
    this.entries.get(key)?.work.stop();
    this.entries.delete(key);
    if (this.entries.size === 0) this.stopWatching();
  }

  private markChanged(key: string): void {
    const isPublishScheduled = this.changed.size > 0;
    if (!isPublishScheduled) void Promise.resolve().then(() => this.publish());
    this.changed.add(key);
    // Any change of a query may be a change of the connection.
    this.changed.add(this.connection.key);
  }

  /** Updates all changed entries first, and only then calls their listeners. */
  private publish(): void {
    const keys = [...this.changed];
    this.changed.clear();
    const listeners: (() => void)[] = [];
    for (const key of keys) {
      const entry = this.entries.get(key);
      if (entry === undefined) continue;
      const state = entry.work.read();
      if (hasSameFields(state, entry.state)) continue;
      entry.state = state;
      for (const listener of entry.listeners) listeners.push(listener);
    }
    // Each listener has its own microtask, so that its exception cannot stop the others.
    for (const listener of listeners) void Promise.resolve().then(listener);
  }
}

/** Tells if a function is a method of an object, or of one of its classes. */
function hasMethod(object: object | null, method: object): boolean {
  if (object === null) return false;
  const members = Object.values(Object.getOwnPropertyDescriptors(object));
  const isOwn = members.some(({ value }) => value === method);
  return isOwn || hasMethod(Object.getPrototypeOf(object), method);
}

/** Compares two states of one source, which have their fields in the same order. */
function hasSameFields(state: object, oldState: object): boolean {
  const oldValues = Object.values(oldState);
  return Object.values(state).every((value, position) => Object.is(value, oldValues[position]));
}

export type { LiveArguments, LiveMethod, QuorateLiveState, QuorateSource };
export { NO_ANSWER, QuorateStore };
