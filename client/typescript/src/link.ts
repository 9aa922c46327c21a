// The link to one cluster: the addresses of its nodes, and what the client has learned about them.
//
// A link has the queues through which commands and queries go to these nodes (`client-call.ts`). It also
// has a session, which stays unused until the program opens a stream (`session.ts`).

import { CallQueue } from "./batching.ts";
import type { Options, QuorateClientOptions } from "./client.ts";
import { ClientCall } from "./client-call.ts";
import { CallContext } from "./contexts.ts";
import { AttemptFailure, type SplitOffPartition } from "./errors.ts";
import type { ModuleTypes } from "./module-types.ts";
import type { ResponseHead } from "./response.ts";
import { growingPatience, RequestPatience } from "./retries.ts";
import { LinkSession } from "./session.ts";
import { SILENCE_MAX } from "./streams.ts";
import type { ClientTokens, PendingToken } from "./tokens.ts";
import { HttpTransport } from "./transport.ts";

/** Time for which a node that has refused a batch gets only single calls, in milliseconds. */
const UNBATCHED_TIME = 60_000;

class ClusterLink {
  readonly urls: string[];
  /**
   * The partition to which the nodes must belong, such as `2 of 4`. A split changes it, for example to
   * `2 of 8`, but not in the copies of this link that `fork` has already made.
   */
  place = "";
  /** Is called with the partitions that were split off this cluster. Throws if one has no usable address. */
  onSplits: (splitOff: readonly SplitOffPartition[]) => void = () => {};
  readonly options: QuorateClientOptions;
  readonly tokens: ClientTokens;
  readonly types: ModuleTypes;
  readonly transport: HttpTransport;
  readonly session: LinkSession = new LinkSession(this);
  /** Knows how long to wait for a node, before a call tries the next one. */
  readonly patience = new RequestPatience();
  /** The node that is asked next. This number only grows, and `urlOf` wraps it around. */
  node = 0;
  /**
   * Tells if the cluster supports numbered commands, which need no idempotency key because the cluster
   * recognises a repeat by its number. `undefined` until a response shows it.
   */
  hasSequences: boolean | undefined;
  // Queries and unordered commands may overtake each other. Ordered commands keep the order of their calls.
  private readonly queues = new WeakMap<CallContext, Record<CallQueue["kind"], CallQueue>>();
  /** The URLs that have refused a batch, each with the time of the next try. */
  private readonly unbatchedUntil = new Map<string, number>();

  constructor(
    urls: string[],
    options: QuorateClientOptions,
    tokens: ClientTokens,
    types: ModuleTypes,
  ) {
    this.urls = urls;
    this.options = options;
    this.tokens = tokens;
    this.types = types;
    this.transport = new HttpTransport(this);
  }

  /**
   * Returns a link to the same nodes, for a new session. `capabilities` say what that session can do, such
   * as `resize=v1`. If they are empty, the session gets those of this link.
   */
  fork(capabilities: Record<string, string>): ClusterLink {
    const link = new ClusterLink(this.urls, this.options, this.tokens, this.types);
    const pairs = Object.entries(capabilities).map(([name, value]) => `${name}=${value}`);
    link.session.capabilities = pairs.join(", ") || this.session.capabilities;
    link.place = this.place;
    link.onSplits = this.onSplits;
    link.node = this.node;
    link.hasSequences = this.hasSequences;
    return link;
  }

  urlOf(node: number): string {
    return this.urls[node % this.urls.length] ?? "";
  }

  /**
   * Returns the time limit for opening a stream, in milliseconds. `silences` is the number of earlier
   * attempts that have timed out.
   */
  openingTime(silences: number): number {
    // With a single URL there is no other node to try, so the client waits as long as it can. A worker,
    // which takes jobs from the module, is the exception. It has only seconds to continue its session, and
    // the URL may be a load balancer that sends the next attempt to a different node.
    const isWorthRetrying = this.urls.length > 1 || this.session.isWorker;
    return isWorthRetrying ? growingPatience(silences) : SILENCE_MAX;
  }

  /** Tells if a node takes several calls in one request. */
  takesBatches(node: number): boolean {
    return Date.now() >= (this.unbatchedUntil.get(this.urlOf(node)) ?? 0);
  }

  noteRefusedBatch(node: number): void {
    this.unbatchedUntil.set(this.urlOf(node), Date.now() + UNBATCHED_TIME);
  }

  /** Updates `hasSequences` from a successful response to commands. */
  noteCommandResponse(head: ResponseHead, { wasBatch }: { wasBatch: boolean }): void {
    // Only a cluster that supports numbered commands sends this header.
    if (head.header("quorate-sequences") === null) {
      this.hasSequences = false;
    } else if (wasBatch) {
      this.hasSequences = true;
    } else if (this.hasSequences === false) {
      // The cluster supports numbered commands now. But they are sent only in batches, which a proxy may
      // still refuse. So `hasSequences` stays unknown until a batch succeeds.
      this.hasSequences = undefined;
    }
  }

  /**
   * Passes the splits that a refusal names to `onSplits`, and returns the failure. If the client cannot
   * use the new partitions, the reason is appended to the failure's message.
   */
  learnSplits(failure: AttemptFailure): AttemptFailure {
    if (failure.splitOff.length === 0) return failure;
    try {
      this.onSplits(failure.splitOff);
      return failure;
    } catch (error) {
      const reason = error instanceof Error ? error.message : String(error);
      return new AttemptFailure({ ...failure, message: `${failure.message}; ${reason}` });
    }
  }

  /**
   * Runs a command of this link's session. Either `path` is a slash and the command's name, and `content`
   * has its arguments. Or `path` is empty, and `content` is the whole command.
   */
  async call(path: string, content: unknown, options: Options): Promise<unknown> {
    return new ClientCall("command", path, content, options, this).runAt(this);
  }

  queueFor(kind: "command" | "query", options: Options, context: CallContext): CallQueue {
    let queues = this.queues.get(context);
    if (queues === undefined) {
      queues = {
        queries: new CallQueue(this, "queries"),
        ordered: new CallQueue(this, "ordered"),
        unordered: new CallQueue(this, "unordered"),
      };
      this.queues.set(context, queues);
    }
    if (kind === "query") return queues.queries;
    const isOrdered = options.ordered ?? this.options.ordered ?? true;
    return isOrdered ? queues.ordered : queues.unordered;
  }

  /**
   * Keeps the order of commands across a split. `link` leads to the new partition, to which a pending
   * command may have to move. So each pending ordered command reserves a position in that link's queue,
   * where later commands cannot overtake it.
   */
  reserveTurnsAt(link: ClusterLink): void {
    // Without a command in `before` at which to stop, this applies to the whole queue.
    for (const context of CallContext.all(this.tokens)) {
      this.queues.get(context)?.ordered.reserveTurnsAt(link, { before: undefined });
    }
  }

  /**
   * Delays a command while the session is opening, because the command belongs to that session. The queue
   * sends a command only once its login token is known. So this returns a promise of the same token, which
   * resolves only after the opening has ended.
   */
  afterSessionOpens(token: PendingToken): PendingToken | Promise<string | undefined> {
    const { opening } = this.session;
    if (opening === undefined) return token;
    return Promise.all([token, opening]).then(([knownToken]) => knownToken);
  }
}

export { ClusterLink };
