// Hooks for React 18 and later. They read the *sources* of a `QuorateStore` (`../src/store.ts`):
// live values with `get` and `subscribe`. `QuorateProvider` creates a new store for each user.
//
// On a server and during hydration, the hooks ignore the store: they return an empty state, or the
// answer in the option `initial`. So a part of the page that is hydrated late still matches its HTML.
//
// Some memos here depend on values that their functions do not read, such as the user. The React
// Compiler would remove such dependencies, and the directive "use no memo" keeps it from doing so.

import * as React from "react";
import type { Quorate } from "../src/client.ts";
import {
  NO_PAGES,
  type PageAnswer,
  type PageArguments,
  type PageQuery,
  type QuoratePagesState,
} from "../src/live-pages.ts";
import { checkOptions } from "../src/options.ts";
import {
  type LiveArguments,
  type LiveMethod,
  NO_ANSWER,
  type QuorateLiveState,
  type QuorateSource,
  QuorateStore,
} from "../src/store.ts";
import type { QuorateStoreOptions } from "../src/store-owner.ts";

interface QuorateCommandState {
  readonly isPending: boolean;
  /** The newest error since the last call began. */
  readonly error: Error | undefined;
}

/** The last argument of a hook for a query. */
interface QuorateHookOptions<Answer> {
  /** An answer from rendering on the server. It is shown until the first live answer arrives. */
  initial?: Answer | undefined;
}

const HOOK_OPTIONS = { initial: "any value" } as const;
const PROVIDER_PROPS = {
  client: "any value",
  userId: "a string or null",
  user: "a string or null",
  children: "any value",
} as const;

/** Pass this instead of the arguments of a query if there is nothing to ask yet. */
const skip: unique symbol = Symbol("skip");
/** The state of a skipped list. `NO_PAGES` is that of a list which is still loading its first page. */
const SKIPPED_PAGES = { ...NO_PAGES, isLoading: false };
/** The state of `useCommand` before its first call. */
const NO_CALLS: QuorateCommandState = { isPending: false, error: undefined };
/** The state of `useConnection` on a server. */
const NO_CONNECTION = { isConnected: undefined };
/**
 * All users that the providers of this page have had. A provider that names no user may have any user, so it
 * adds a symbol of its own. The set stays empty on a server.
 */
const PAGE_USERS = new Set<string | null | undefined | symbol>();
/** True while the user is the first one, to whom the `initial` answers belong. */
const FirstUserContext = React.createContext(false);
const StoreContext = React.createContext<QuorateStore | undefined>(undefined);

/** Gives the hooks their client. If the user changes, all answers are dropped and asked for again. */
function QuorateProvider(
  props: QuorateStoreOptions & { client: Quorate<never, unknown>; children?: React.ReactNode },
): React.ReactElement {
  "use no memo";
  const { client, userId, user, children } = props;
  // JSX allows any name with a hyphen, and tools add such props to all components.
  const ownProps = Object.entries(props).filter(([name]) => !name.includes("-"));
  checkOptions(Object.fromEntries(ownProps), PROVIDER_PROPS);
  const store = React.useMemo(
    () => new QuorateStore(client, { userId, user }),
    [client, userId, user],
  );
  React.useEffect(() => {
    // Strict mode runs this effect again after its cleanup. A listener reopens the store.
    const unsubscribe = store.connection.subscribe(() => {});
    return () => {
      store.close();
      unsubscribe();
    };
  }, [store]);
  // Any render may be the result of a sign-in.
  React.useEffect(() => store.confirmUser());
  const isFirstUser = useIsFirstUser(props);
  const content = React.createElement(FirstUserContext.Provider, { value: isFirstUser }, children);
  return React.createElement(StoreContext.Provider, { value: store }, content);
}

/** Returns false for good once the user or the client of a provider has changed. */
function useIsFirstUser(props: QuorateStoreOptions & { client: object }): boolean {
  "use no memo";
  const { client } = props;
  const user = props.userId === undefined ? props.user : props.userId;
  const [unnamed] = React.useState(() => Symbol());
  const pageUser = "userId" in props || "user" in props ? user : unnamed;
  React.useEffect(() => {
    PAGE_USERS.add(pageUser);
  }, [pageUser]);
  const isHydrating = React.useSyncExternalStore(
    () => () => {},
    () => false,
    () => true,
  );
  const [first, setFirst] = React.useState(() => {
    // A page may mount a new provider for each user. But a provider that is hydrated late must match its
    // HTML, which is on the screen already. Only two different names count in that case.
    const followsOtherUser = [...PAGE_USERS].some((earlier) => {
      const areNamed = typeof earlier !== "symbol" && pageUser !== unnamed;
      return earlier !== pageUser && (areNamed || !isHydrating);
    });
    return followsOtherUser ? undefined : { client, user };
  });
  if (first === undefined) return false;
  if (first.client === client && first.user === user) return true;
  setFirst(undefined);
  return false;
}

/** Returns the answer of a query, and renders again when it changes. */
function useLive<Parts extends unknown[], T>(
  query: LiveMethod<Parts, T>,
  ...parts: [...LiveArguments<Parts, typeof skip>, options?: QuorateHookOptions<T>]
): QuorateLiveState<T> {
  // `parts` is one list so that its type can make `args` optional for a query that needs none.
  const [args, options = {}] = parts as unknown as [unknown, QuorateHookOptions<T>?];
  checkOptions(options, HOOK_OPTIONS);
  const store = useStore();
  const source =
    args === skip ? undefined : store.query(query, ...([args] as LiveArguments<Parts>));
  const state = useSource(store, source, NO_ANSWER);
  const isWaiting = state.data === undefined && state.error === undefined;
  const initialData = useInitial(source, options.initial, isWaiting);
  return React.useMemo(
    () => (initialData === undefined ? state : { ...state, data: initialData }),
    [state, initialData],
  );
}

/** Returns a live list that grows by pages. The query must have the arguments `after` and `until`. */
function usePages<Args, T>(
  query: PageQuery<Args, T>,
  ...parts: [...PageArguments<Args, typeof skip>, options?: QuorateHookOptions<PageAnswer<T>>]
): QuoratePagesState<T> {
  const [args, options = {}] = parts as unknown as [unknown, QuorateHookOptions<PageAnswer<T>>?];
  checkOptions(options, HOOK_OPTIONS);
  const store = useStore();
  const source = args === skip ? undefined : store.pages(query, ...([args] as PageArguments<Args>));
  const state = useSource(store, source, source === undefined ? SKIPPED_PAGES : NO_PAGES);
  const isWaiting = state.isLoading && state.items.length === 0;
  const initialItems = useInitial(source, options.initial, isWaiting)?.items;
  return React.useMemo(
    () => (initialItems === undefined ? state : { ...state, items: initialItems }),
    [state, initialItems],
  );
}

/** Returns a function that runs a command, and resolves when the live answers include its effect. */
function useCommand<Parts extends unknown[], Result>(
  command: (...parts: Parts) => Promise<Result>,
): [(...parts: Parts) => Promise<Result>, QuorateCommandState] {
  "use no memo";
  const store = useStore();
  // `useState` would not do: inside a transition, React delays its updates until the transition ends.
  // Each store gets a new status, because a different user must not see the error.
  const status = React.useMemo(() => new CommandStatus(), [store]);
  const run = React.useCallback(
    (...parts: Parts) => status.watch(store.run(command, ...parts)),
    [store, status, command],
  );
  const state = React.useSyncExternalStore(status.subscribe, status.get, () => NO_CALLS);
  return [run, state];
}

/** Tells if the live queries get their answers. `isConnected` is undefined before that is known. */
function useConnection(): { readonly isConnected: boolean | undefined } {
  const { subscribe, get } = useStore().connection;
  return React.useSyncExternalStore(subscribe, get, () => NO_CONNECTION);
}

function useStore(): QuorateStore {
  const store = React.useContext(StoreContext);
  if (store === undefined) throw new Error("this hook needs a <QuorateProvider> around it");
  return store;
}

/** Returns the state of a source. `empty` is the state on a server, or without a source. */
function useSource<State>(
  store: QuorateStore,
  source: QuorateSource<State> | undefined,
  empty: State,
): State {
  "use no memo";
  // Each render creates a new source object. Only a different key is a reason to subscribe again.
  const { subscribe, get } = React.useMemo(
    () => source ?? { subscribe: () => () => {}, get: () => empty },
    [store, source?.key],
  );
  return React.useSyncExternalStore(subscribe, get, () => empty);
}

/**
 * Returns the initial answer of the first render, for as long as it should be shown. That ends for
 * good when a live answer arrives, or when the query or the user changes.
 */
function useInitial<Answer>(
  source: { readonly key: string } | undefined,
  answer: Answer | undefined,
  isWaiting: boolean,
): Answer | undefined {
  const key = source?.key;
  const isFirstUser = React.useContext(FirstUserContext);
  const hasAnswer = answer !== undefined && key !== undefined;
  // `first` keeps the answer of the first render, with the query that it belongs to.
  const [first, setFirst] = React.useState(hasAnswer ? { key, answer } : undefined);
  if (first === undefined) return undefined;
  if (isWaiting && isFirstUser && first.key === key) return first.answer;
  // Forget the initial answer, so that it never comes back. React allows this update during a render.
  setFirst(undefined);
  return undefined;
}

/** Tracks the calls of one `useCommand`, such as those of a button or a form. */
class CommandStatus {
  private state = NO_CALLS;
  private pendingCalls = 0;
  private readonly listeners = new Set<() => void>();

  readonly get = () => this.state;

  readonly subscribe = (listener: () => void) => {
    this.listeners.add(listener);
    return () => {
      this.listeners.delete(listener);
    };
  };

  /** Tracks a call. Its error counts as handled, because the state shows it. */
  watch<Result>(call: Promise<Result>): Promise<Result> {
    this.update(this.pendingCalls + 1, undefined);
    call.then(
      () => this.update(this.pendingCalls - 1, this.state.error),
      (error) => this.update(this.pendingCalls - 1, error),
    );
    return call;
  }

  private update(pendingCalls: number, error: Error | undefined): void {
    this.pendingCalls = pendingCalls;
    this.state = { isPending: pendingCalls > 0, error };
    for (const listener of this.listeners) listener();
  }
}

export { QuorateProvider, skip, useCommand, useConnection, useLive, usePages };
