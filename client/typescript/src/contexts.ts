// Keeps the incoming requests of a Cloudflare Worker apart, if they share a client.
//
// In workerd, which runs these workers, each timer and connection belongs to one incoming request, and ends
// with it. So a call must never wait for the batch, stream or timer of a different request.
//
// A *context* stands for the calls of one client that may wait for each other. In workerd, each incoming
// request has its own context. On all other platforms, a client has only one.

import { platform } from "./platform.ts";
import type { PartitionScope } from "./scopes.ts";
import type { ClientTokens } from "./tokens.ts";

/** The contexts of each client. A client is identified by its `ClientTokens`. */
const CLIENT_CONTEXTS = new WeakMap<ClientTokens, CallContext[]>();

class CallContext {
  /**
   * An unconnected socket, which exists only in workerd. That runtime does not name the current request, but
   * it throws if a request uses the socket of a different one.
   */
  private readonly marker = platform.WebSocketPair && new platform.WebSocketPair()[0];
  private readonly liveScopes = new WeakMap<PartitionScope, PartitionScope>();
  private runningCalls = 0;
  /** The latest deadline of a call. The calls of a cancelled request never end, so they count only until then. */
  private deadline = 0;

  static all(client: ClientTokens): readonly CallContext[] {
    return CLIENT_CONTEXTS.get(client) ?? [];
  }

  static current(client: ClientTokens): CallContext {
    const contexts = CallContext.all(client);
    const known = contexts.find((context) => context.isCurrent());
    if (known !== undefined) return known;
    // A context without running calls has no order to keep, so its request can get a new one later.
    const busy = contexts.filter(
      (context) => context.runningCalls > 0 && Date.now() <= context.deadline,
    );
    const created = new CallContext();
    CLIENT_CONTEXTS.set(client, [created, ...busy]);
    return created;
  }

  /** Keeps this context until a call has its result, and returns that. */
  keepUntil(result: Promise<unknown>, deadline: number): Promise<unknown> {
    if (this.marker === undefined) return result;
    this.runningCalls += 1;
    this.deadline = Math.max(this.deadline, deadline);
    return result.finally(() => {
      this.runningCalls -= 1;
    });
  }

  /** Returns the scope whose streams serve the live queries of this context. */
  liveScope(scope: PartitionScope): PartitionScope {
    if (this.marker === undefined) return scope;
    const own = this.liveScopes.get(scope) ?? scope.withOwnConnections();
    this.liveScopes.set(scope, own);
    return own;
  }

  isCurrent(): boolean {
    try {
      return this.marker === undefined || this.marker.readyState >= 0;
    } catch {
      return false;
    }
  }
}

export { CallContext };
