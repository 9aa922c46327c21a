// Keeps up to 64 live queries connected, through one request after the other.
//
// A stream is in one of three states:
//
// - *Opening*: its request waits for the first answers.
// - *Following*: the request has answered, and brings changes.
// - *Backoff*: the request has failed, and the next one goes to the next node.
//
// A request cannot change its queries. So a change makes it *outdated*, and it is replaced, but only
// once it has answered. Otherwise queries that begin faster than a round trip would keep all others
// from their answers.
//
// A node refuses a whole request for one query that is too large or too slow. The queries that no
// request has answered yet are then *suspects*. Each further request has only half of them, until a
// single one is left, and that query fails.

import { sleep } from "./platform.ts";
import { AttemptFailure, connectionFailure, finalError, problem, QuorateError } from "./errors.ts";
import type { LiveConnection, LiveSubscription } from "./live.ts";
import { isObject, parse } from "./shapes.ts";
import { type EventSocket, SILENCE_MAX, serverSentEvents } from "./streams.ts";

const STREAM_QUERIES_MAX = 64;
/** Longest backoff before live queries try the next node, in milliseconds. */
const LIVE_BACKOFF_MAX = 5_000;
/** Time for which the event of a command may follow its response, in milliseconds. */
const EVENT_TIME = 100;
/** Refusals of a whole request that a single query can cause. */
const QUERY_FAILURE = /^(too-slow|too-large|invalid-request)/;

class LiveStream {
  /** The subscriptions by the JSON of their query. The stream ends with the last one. */
  readonly queries = new Map<string, Set<LiveSubscription>>();
  private readonly connection: LiveConnection;
  /** Ends the present request, or the backoff. */
  private abort = new AbortController();
  /** True while a request waits for its first answers. */
  private isOpening = false;
  /** True if the present request must be replaced. */
  private isOutdated = false;
  /** True if the last request has ended because its token expired. */
  private isExpired = false;
  /** The queries of the last request that was answered. */
  private accepted = new Set<string>();
  /** Limit for the other queries in a request. It halves until the cause of a refusal is found. */
  private suspectsMax = Infinity;
  /** Number of requests in a row whose node did not respond in time. */
  private silences = 0;
  /** Number of the present request. */
  private request = 0;
  /** Log index of the newest answers. */
  private index = 0;
  /** Each of these is told of every event, and of a lost connection. */
  private readonly waiters = new Set<(isConnected: boolean) => void>();

  constructor(connection: LiveConnection, first: LiveSubscription) {
    this.connection = connection;
    this.add(first);
    void this.run();
  }

  /** An equal query needs a new request too, because a first answer must be linearizable. */
  add(subscription: LiveSubscription): void {
    const equal = this.queries.get(subscription.query) ?? new Set();
    this.queries.set(subscription.query, equal.add(subscription));
    this.renew();
  }

  remove(subscription: LiveSubscription): void {
    const equal = this.queries.get(subscription.query);
    if (!equal?.delete(subscription) || equal.size > 0) return;
    this.queries.delete(subscription.query);
    this.renew();
    if (this.queries.size === 0) this.tell(false);
  }

  /**
   * Waits until the answers include a command that has succeeded at the log index `index`. Returns false if
   * the connection fails first. A command that changes no answer has no event, so then a new request tells:
   * its first answers are linearizable.
   */
  include(index: number): Promise<boolean> {
    if (this.index >= index) return Promise.resolve(true);
    const { request } = this;
    const timer = setTimeout(() => this.request === request && this.renew(), EVENT_TIME);
    return new Promise((resolve) => {
      const waiter = (isConnected: boolean) => {
        if (isConnected && this.index < index && this.request === request) return;
        clearTimeout(timer);
        this.waiters.delete(waiter);
        resolve(isConnected);
      };
      this.waiters.add(waiter);
    });
  }

  private tell(isConnected: boolean): void {
    for (const waiter of this.waiters) waiter(isConnected);
  }

  private renew(): void {
    this.isOutdated = true;
    if (!this.isOpening || this.queries.size === 0) this.abort.abort();
  }

  private subscriptions(queries: Iterable<string> = this.queries.keys()): LiveSubscription[] {
    return [...queries].flatMap((query) => [...(this.queries.get(query) ?? [])]);
  }

  private async run(): Promise<void> {
    const { connection } = this;
    const { urls } = connection.link;
    let failures = 0;
    let unusable = 0;
    for (;;) {
      // Queries that begin or end together need only one new request.
      await sleep(0, undefined);
      if (this.queries.size === 0) return;
      const { node } = connection;
      const began = Date.now();
      const untried = [...this.queries.keys()].filter((query) => !this.accepted.has(query));
      const suspects = untried.splice(0, this.suspectsMax);
      const queries = [...this.accepted].filter((it) => this.queries.has(it)).concat(suspects);
      const waiting = new AttemptFailure("timeout", "another query is refused", "attempt", true);
      for (const it of this.subscriptions(untried)) it.disconnected(waiting, began);
      const { failure, heard } = await this.serve(urls[node % urls.length] ?? "", queries);
      if (heard !== undefined) unusable = 0;
      // A request that fails right after its first answers does not reset the backoff.
      if (failure === undefined || (heard ?? began) - began > 1000) failures = 0;
      if (failure === undefined) continue;
      if (failure.scope !== "node" && QUERY_FAILURE.test(`${failure.type} ${failure.message}`)) {
        this.narrow(heard === undefined && suspects.length > 0 ? suspects : queries, failure);
        if (heard === undefined) continue;
      } else if (failure.scope === "node" && ++unusable >= urls.length) {
        for (const it of this.subscriptions()) connection.remove(it, finalError(failure));
      } else if (this.isExpired && failures === 0) {
        failures += 1;
        continue;
      } else {
        connection.node = node + 1;
        for (const it of this.subscriptions()) it.disconnected(failure, heard ?? began);
        this.tell(false);
      }
      if (this.queries.size === 0) return;
      failures += 1;
      this.abort = new AbortController();
      // The clients of a node that has failed must not all arrive at the next one together.
      const backoff = Math.min(250 * 2 ** failures, LIVE_BACKOFF_MAX);
      await sleep(Math.random() * backoff, this.abort.signal);
    }
  }

  /** Ends the query that has caused a refusal, or prepares a request with half of the suspects. */
  private narrow(suspects: string[], failure: AttemptFailure): void {
    for (const query of suspects) this.accepted.delete(query);
    this.suspectsMax = suspects.length > 1 ? Math.ceil(suspects.length / 2) : Infinity;
    if (suspects.length > 1) return;
    for (const it of this.subscriptions(suspects)) this.connection.remove(it, finalError(failure));
  }

  /**
   * Reads one request. Returns its failure, unless it was replaced. After answers, also returns the time
   * at which the node was last heard.
   */
  private async serve(url: string, queries: string[]) {
    const { connection, isExpired } = this;
    // Later subscriptions get nothing from this request. They may be those of another user.
    const readers = queries.map((query) => this.subscriptions([query]));
    const body = `{${queries.map((query, at) => `"${at}":${query}`)}}`;
    const shown = connection.index;
    const abort = new AbortController();
    const replacement = new AbortController();
    replacement.signal.addEventListener("abort", () => abort.abort());
    const answerTimer = setTimeout(() => abort.abort(), SILENCE_MAX);
    const giveUp = () => {
      this.silences += 1;
      abort.abort();
    };
    const responseTimer = setTimeout(giveUp, connection.link.openingTime(this.silences));
    this.abort = replacement;
    this.request += 1;
    this.isOpening = true;
    this.isOutdated = queries.length < this.queries.size;
    this.isExpired = false;
    let failure = new AttemptFailure("timeout", `the stream of ${url} has ended`, "attempt", true);
    let socket: EventSocket | undefined;
    try {
      socket = await connection.link.openLive(url, body, abort, isExpired);
      clearTimeout(responseTimer);
      for await (const { id, type, data } of serverSentEvents(socket)) {
        if (replacement.signal.aborted) break;
        if (type === "end") throw this.reasonOfEnd(data);
        if (type !== "") continue;
        if (Number(id) < shown) {
          const message = `${url} has older data than was shown; the cluster may have been restored`;
          throw new AttemptFailure("older-data", message, "node", true);
        }
        this.deliver(Number(id), parse(data), readers);
        if (!this.isOpening) continue;
        clearTimeout(answerTimer);
        this.silences = 0;
        this.isOpening = false;
        this.accepted = new Set(queries);
        if (this.isOutdated) replacement.abort();
        else this.suspectsMax = Infinity;
      }
    } catch (error) {
      if (error instanceof QuorateError) {
        failure = new AttemptFailure(error.type, error.message, "call", true);
      } else failure = error instanceof AttemptFailure ? error : connectionFailure(url, error);
    }
    clearTimeout(answerTimer);
    clearTimeout(responseTimer);
    abort.abort();
    const heard = this.isOpening ? undefined : socket?.heard;
    this.isOpening = false;
    return { failure: replacement.signal.aborted ? undefined : failure, heard };
  }

  /** Gives all answers of an event to their subscriptions, before any loop goes on. */
  private deliver(index: number, results: unknown, readers: LiveSubscription[][]): void {
    this.connection.index = Math.max(this.connection.index, index);
    for (const [at, result] of Object.entries(isObject(results) ? results : {})) {
      for (const reader of readers[Number(at)] ?? []) {
        if (isObject(result) && reader.ending === undefined) reader.receive(result);
      }
    }
    this.index = index;
    this.tell(true);
  }

  private reasonOfEnd(data: string): AttemptFailure {
    const status = Number((parse(data) as { status?: unknown } | null)?.status);
    const { type, message } = problem(status, data);
    this.isExpired = status === 401;
    const scope = this.isExpired || status >= 500 ? "attempt" : "call";
    return new AttemptFailure(type, message, scope, true);
  }
}

export { LiveStream, STREAM_QUERIES_MAX };
