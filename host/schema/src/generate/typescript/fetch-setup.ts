// Tells if a program in Node.js has set up its HTTP in a way that `sockets.ts` would bypass.
//
// Mocks replace `fetch`. Proxies and options for TLS replace the *dispatcher*, which makes the
// connections of `fetch`. Tracers subscribe to its diagnostics channel. Node.js has no API that tells
// its own `fetch` or dispatcher from others, so anything unfamiliar counts as the program's.
// Node.js takes both its `fetch` and its dispatcher from the library undici.

import { builtinModule, platform } from "./platform.ts";

/** The global object has the dispatcher under one or both of these keys, once `fetch` has loaded. */
const DISPATCHER_KEYS = [1, 2].map((version) => Symbol.for(`undici.globalDispatcher.${version}`));

/** The `fetch` of Node.js, once it was recognised. */
let nodeJsFetch: unknown;
let fetchChannel: { hasSubscribers: boolean } | undefined;
let nodeJsHttps: { Agent: unknown; globalAgent: object } | undefined;
/** The dispatchers that have passed `isPlainDispatcher`, so that each is examined only once. */
const PLAIN_DISPATCHERS = new WeakSet<object>();

/** Tells if this is Node.js 20.16 or later, and `fetch` would now connect directly and unobserved. */
function isFetchPlain(): boolean {
  if (platform.process?.getBuiltinModule === undefined) return false;
  const current = globalThis.fetch;
  // Deno, Bun and workers imitate `process`, but their `fetch` has a different source.
  if (current !== nodeJsFetch && !String(current).includes("internal/deps/undici")) return false;
  nodeJsFetch = current;
  fetchChannel ??= builtinModule<{ channel(name: string): { hasSubscribers: boolean } }>(
    "node:diagnostics_channel",
  ).channel("undici:request:create");
  if (fetchChannel.hasSubscribers) return false;
  return DISPATCHER_KEYS.every((key) => isPlainDispatcher(Reflect.get(globalThis, key)));
}

/** Tells if a dispatcher is absent, or an `Agent` without options and interceptors. */
function isPlainDispatcher(dispatcher: Record<string | symbol, unknown> | undefined): boolean {
  if (dispatcher === undefined || PLAIN_DISPATCHERS.has(dispatcher)) return true;
  const className = dispatcher.constructor?.name;
  // For older versions of undici, this class wraps the dispatcher under the second key. That
  // dispatcher is checked too.
  if (className === "Dispatcher1Wrapper") return true;
  if (className !== "Agent") return false;
  // An interceptor replaces the method `dispatch`.
  if (dispatcher.dispatch !== Object.getPrototypeOf(dispatcher).dispatch) return false;

  // An `Agent` keeps its settings under private symbols, which can be found only by their descriptions.
  const keys = Object.getOwnPropertySymbols(dispatcher);
  const fields = new Map(keys.map((key) => [key.description, dispatcher[key]]));
  const options = fields.get("options");
  const factory = fields.get("factory");
  if (!options || typeof factory !== "function" || factory.name !== "defaultFactory") return false;
  const isUnset = (value: unknown) => value === undefined || value === Infinity;
  if (!Object.values(options).every(isUnset)) return false;
  PLAIN_DISPATCHERS.add(dispatcher);
  return true;
}

/** Tells if `node:https`, which `tls.ts` uses in place of `fetch`, has no agent of a proxy. */
function isHttpsPlain(): boolean {
  nodeJsHttps ??= builtinModule<{ Agent: unknown; globalAgent: object }>("node:https");
  return nodeJsHttps.globalAgent.constructor === nodeJsHttps.Agent;
}

export { isFetchPlain, isHttpsPlain };
