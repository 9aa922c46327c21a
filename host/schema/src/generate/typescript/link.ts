// The link to one cluster: the addresses of its nodes, and what the client has learned about them.
//
// A link runs each command or query until it has an outcome. Every attempt goes through a queue,
// which batches it with other calls (`batching.ts`). After a failure, `retries.ts` decides if and when
// the next attempt follows.
//
// A link also has a session, which stays unused until the program opens a stream (`session.ts`).

import { CallQueue } from "./batching.ts";
import type { Options, QuorateClientOptions } from "./client.ts";
import { AttemptFailure, QuorateError } from "./errors.ts";
import { randomDigits, sleep } from "./platform.ts";
import { CallRetries, growingPatience, RequestPatience, TIMEOUT } from "./retries.ts";
import { LinkSession } from "./session.ts";
import { decode, encode, parse, resultShape, shapeOf } from "./shapes.ts";
import { SILENCE_MAX } from "./streams.ts";
import type { ClientTokens, PendingToken } from "./tokens.ts";
import { HttpTransport } from "./transport.ts";

/** No node takes a larger body. On a slow network, the node's refusal would come too late. */
const BODY_BYTES_MAX = 4 << 20;
/**
 * Longest timeout of a command without an idempotency key, in milliseconds. The cluster remembers the
 * number of a command for minutes, and an idempotency key for hours.
 */
const KEYLESS_TIMEOUT_MAX = 240_000;
/** Time for which a node that has refused a batch gets only single calls, in milliseconds. */
const UNBATCHED_TIME = 60_000;

/** The options of a call, and one more that only a `QuorateStore` sets. */
interface LinkOptions extends Options {
  /** The command fails unless its token is that of this user. */
  $user?: string | undefined;
}

class ClusterLink {
  readonly urls: string[];
  /** The partition to which the nodes must belong, such as `2 of 4`. Empty if any will do. */
  readonly place: string;
  readonly tokens: ClientTokens;
  readonly transport: HttpTransport;
  readonly session: LinkSession = new LinkSession(this);
  /** Knows how long to wait for a node, before a call tries the next one. */
  readonly patience = new RequestPatience();
  /** The node that is asked next. This number only grows, and `urlOf` wraps it around. */
  node = 0;
  /**
   * Tells if the cluster can recognise a repeated command by its number, without an idempotency key.
   * `undefined` until a response shows it.
   */
  hasSequences: boolean | undefined;
  private readonly options: QuorateClientOptions;
  private readonly queries = new CallQueue(this, "queries");
  private readonly ordered = new CallQueue(this, "ordered");
  private readonly unordered = new CallQueue(this, "unordered");
  /** The URLs that have refused a batch, each with the time of the next try. */
  private readonly unbatchedUntil = new Map<string, number>();

  constructor(urls: string[], options: QuorateClientOptions, tokens: ClientTokens, place: string) {
    this.urls = urls;
    this.place = place;
    this.options = options;
    this.tokens = tokens;
    this.transport = new HttpTransport(options, tokens, place);
  }

  /** Returns a link to the same nodes, for a new session. Empty `capabilities` keep the old ones. */
  fork(capabilities: Record<string, string>): ClusterLink {
    const link = new ClusterLink(this.urls, this.options, this.tokens, this.place);
    const pairs = Object.entries(capabilities).map(([name, value]) => `${name}=${value}`);
    link.session.capabilities = pairs.join(", ") || this.session.capabilities;
    link.node = this.node;
    link.hasSequences = this.hasSequences;
    return link;
  }

  urlOf(node: number): string {
    return this.urls[node % this.urls.length] ?? "";
  }

  /** Returns the milliseconds in which a stream must open, after `silences` attempts were too slow. */
  openingTime(silences: number): number {
    // With a single URL there is no other node to try, so the client waits as long as it can. A worker
    // is the exception: it has only seconds to continue its session, and the URL may be a load balancer
    // that sends the next attempt to a different node.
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

  /** Learns from a successful response to commands whether the cluster takes numbers. */
  noteCommandResponse(response: globalThis.Response, { wasBatch }: { wasBatch: boolean }): void {
    if (!response.headers.has("quorate-sequences")) {
      this.hasSequences = false;
    } else if (wasBatch) {
      this.hasSequences = true;
    } else if (this.hasSequences === false) {
      // The cluster takes numbers, but a proxy may still lack the path for batches.
      this.hasSequences = undefined;
    }
  }

  /** Runs a command. `path` is `/NAME`, or empty if `content` is the whole command. */
  async call(path: string, content: unknown, options: LinkOptions): Promise<unknown> {
    // An error tells if the command took effect. With the caller's idempotency key, that is unknown from
    // the start, because another process may have run the command.
    const applied = options.key ? "unknown" : "no";
    const body = content === undefined ? "" : encode(content, shapeOf(`command${path}`), applied);
    let key = options.key || "";
    if (key === "" && (options.timeout ?? TIMEOUT) > KEYLESS_TIMEOUT_MAX) key = randomDigits();
    const isOrdered = options.ordered ?? this.options.ordered ?? true;
    const queue = isOrdered ? this.ordered : this.unordered;
    const text = await this.exchange(queue, `/v1/call${path}`, body, key, options, applied);
    return decode(parse(text), resultShape("response", path));
  }

  /** Answers a query. `path` is `/NAME`, or empty if `content` is the whole query. */
  async ask(path: string, content: unknown, options: Options): Promise<unknown> {
    const body = content === undefined ? "" : encode(content, shapeOf(`query${path}`), "no");
    const text = await this.exchange(this.queries, `/v1/query${path}`, body, "", options, "no");
    return decode(parse(text), resultShape("answer", path));
  }

  /**
   * Repeats a command or query until it has an outcome, and returns the JSON of its result. `key` is the
   * idempotency key, or empty. `applied` tells if the command may have run before the first attempt.
   */
  private async exchange(
    queue: CallQueue,
    path: string,
    body: string,
    key: string,
    options: LinkOptions,
    applied: "no" | "unknown",
  ): Promise<string> {
    const { signal, onIndex, $user } = options;
    const isQuery = queue.kind === "queries";
    const retries = new CallRetries(this, options, applied);
    if (signal?.aborted) throw retries.cancelled();
    if (body.length > BODY_BYTES_MAX) {
      throw new QuorateError("too-large", `a call has at most ${BODY_BYTES_MAX} bytes`, applied);
    }

    const call = queue.add(path, body, key, retries);
    const cancel = () => queue.abandonAttempt(call);
    signal?.addEventListener("abort", cancel);
    try {
      let token: PendingToken = this.tokens.first($user);
      let mustRenewToken = false;
      for (let attempt = 1; ; attempt += 1) {
        const result = await queue.send(call, isQuery ? token : this.afterSessionOpens(token));
        if ("text" in result) {
          onIndex?.(result.index);
          return result.text;
        }
        const { error } = result;
        if (!(error instanceof AttemptFailure)) throw error;

        // A refused token is replaced at once, but not twice in a row.
        mustRenewToken = error.needsToken && !mustRenewToken && this.tokens.isRenewable;
        if (!mustRenewToken) {
          const backoff = retries.failed(error, signal);
          await sleep(backoff, signal);
          // The request of a slow attempt keeps running, and may have brought the outcome by now. That
          // outcome counts even after the deadline.
          if (call.outcome === undefined) retries.checkDeadline();
        }
        if (signal?.aborted) throw retries.cancelled();

        // A query takes the current token for each attempt. A command keeps its token if it can.
        if (isQuery) {
          token = this.tokens.current({ wasRefused: mustRenewToken });
        } else if (mustRenewToken) {
          token = this.tokens.renewed(token, { isFirstAttempt: attempt === 1 });
        }
      }
    } finally {
      signal?.removeEventListener("abort", cancel);
      queue.remove(call);
    }
  }

  /**
   * Delays a command while the session is opening, because the command belongs to that session. The
   * queue waits for a command's token, so this returns a token that resolves only then.
   */
  private afterSessionOpens(token: PendingToken): PendingToken | Promise<string | undefined> {
    const { opening } = this.session;
    if (opening === undefined) return token;
    return Promise.all([token, opening]).then(([knownToken]) => knownToken);
  }
}

export { ClusterLink, type LinkOptions };
