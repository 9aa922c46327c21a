// Tells if a program in Node.js has customised `fetch`. If not, `fetch` is *plain*, and the client may
// use its own, faster sockets instead (`sockets.ts`).
//
// Node.js takes its `fetch` from the library undici, whose *dispatcher* opens the connections. A program
// can customise this in three ways: a mock replaces `fetch`, a proxy or options for TLS replace the
// dispatcher, and a tracer subscribes to undici's diagnostics channel. Node.js has no API that reports a
// replacement, so anything unfamiliar counts as customised.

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
  // Deno, Bun and workers imitate `process`, but their `fetch` has different source code.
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
  // This class only adapts the dispatcher under the second of the `DISPATCHER_KEYS` for older versions of
  // undici. The caller checks that dispatcher too.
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
