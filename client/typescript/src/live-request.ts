// One request to `/v1/live`. It sends a fixed set of queries, and the node answers with a stream of
// events. The first event has the answers to all queries, and each later event has those that changed.
//
// A request is *opening* until its first event, and *following* from then on. It ends when it fails, or
// when it is *cancelled*.
//
// A request cannot change its queries. So it becomes *outdated* when the program begins or ends a
// query, and is cancelled to make way for a new request. But an opening request first gets its answers.
// Otherwise a program that begins queries faster than a round trip would never get any.
//
// A live query changes no data, so its failures are created with `harmlessFailure`. The last argument says
// how much has failed: only this "attempt", so that a retry may succeed; this "node", so that a retry must
// go to a different one; or the whole "call", which is not retried.

import {
  AttemptFailure,
  connectionFailure,
  harmlessFailure,
  QuorateError,
  readErrorResponse,
  timeoutFailure,
  withRequestId,
} from "./errors.ts";
import type { LiveConnection, LiveSubscription } from "./live.ts";
import { reservePageConnection } from "./page-connections.ts";
import { isPage } from "./platform.ts";
import { isObject, parse } from "./shapes.ts";
import {
  type EventSocket,
  type ServerEvent,
  SILENCE_MAX,
  SilenceTimer,
  serverSentEvents,
} from "./streams.ts";
import { settlesInTime } from "./user-routing.ts";

/** A query as JSON, and its subscriptions. Each `for await` loop over the answers is one subscription. */
interface RequestedQuery {
  readonly query: string;
  readonly subscriptions: readonly LiveSubscription[];
}

interface LiveRequestOptions {
  /** Milliseconds in which the node must send the head of its response. */
  readonly responseTime: number;
  /** True if the token has expired during the previous request. */
  readonly needsNewToken: boolean;
  /** Is called after the subscriptions have got the answers of an event, with its log index. */
  readonly onAnswers: (index: number) => void;
}

/** Tells how a request has ended. */
interface LiveRequestEnd {
  /** `undefined` if the request was cancelled. */
  failure: AttemptFailure | undefined;
  /** Time of the node's last bytes. `undefined` if the request has brought no answers. */
  lastHeard: number | undefined;
  /** True if the first answers came while the request still had exactly the wanted queries. */
  wasUpToDate: boolean;
  /** True if the node has not responded within `responseTime`. */
  wasSilent: boolean;
  hasTokenExpired: boolean;
}

class LiveRequest {
  /** Has all live queries of the client in one partition, and the `link` to its cluster. */
  private readonly connection: LiveConnection;
  private readonly url: string;
  /** The body of the request and its events name each query by its position in this list. */
  private readonly queries: readonly RequestedQuery[];
  private readonly options: LiveRequestOptions;
  /** Log index of the answers that the program has seen before this request. */
  private readonly shownIndex: number;
  private readonly abort = new AbortController();
  private isOpening = true;
  private isOutdated = false;
  private isCancelled = false;
  private readonly end: LiveRequestEnd = {
    failure: undefined,
    lastHeard: undefined,
    wasUpToDate: false,
    wasSilent: false,
    hasTokenExpired: false,
  };

  constructor(
    connection: LiveConnection,
    url: string,
    queries: readonly RequestedQuery[],
    options: LiveRequestOptions,
  ) {
    this.connection = connection;
    this.url = url;
    this.queries = queries;
    this.options = options;
    this.shownIndex = connection.index;
  }

  /** Cancels the request as soon as it has brought its first answers. */
  markOutdated(): void {
    this.isOutdated = true;
    if (!this.isOpening) this.cancel();
  }

  cancel(): void {
    this.isCancelled = true;
    this.abort.abort();
  }

  /** Sends the request, and delivers its answers until it ends. Never throws. */
  async run(): Promise<LiveRequestEnd> {
    const responseTimer = new SilenceTimer(this.options.responseTime, () => {
      this.end.wasSilent = true;
      this.abort.abort();
    });
    let firstAnswerTimer: SilenceTimer | undefined;

    let socket: EventSocket | undefined;
    // This is the failure if the events end without an error, as they do when the connection breaks.
    let failure = harmlessFailure("timeout", `the stream of ${this.url} has ended`, "attempt");
    try {
      socket = await this.connect(responseTimer.restart);
      responseTimer.stop();
      // Comments do not restart this timer, or a node that never answers would keep the request for ever.
      firstAnswerTimer = new SilenceTimer(SILENCE_MAX, () => this.abort.abort());
      socket.onPartialEvent = firstAnswerTimer.restart;
      for await (const event of serverSentEvents(socket)) {
        if (this.isCancelled) break;
        if (event.type === "end") throw this.readEndEvent(event.data);
        // Only events without a type have answers. A later release may add further types.
        if (event.type !== "") continue;
        if (this.connection.link.tokens.isRenewable) await this.confirmUser();
        if (this.isCancelled) break;
        this.deliver(event);
        if (this.isOpening) {
          firstAnswerTimer.stop();
          this.beginFollowing();
        }
      }
    } catch (error) {
      failure = this.failureOf(error);
    }
    firstAnswerTimer?.stop();
    responseTimer.stop();
    this.abort.abort();

    if (!this.isCancelled) this.end.failure = failure;
    if (!this.isOpening) this.end.lastHeard = socket?.lastHeard;
    return this.end;
  }

  private async connect(onArrival: () => void): Promise<EventSocket> {
    const { url, abort } = this;
    const { link } = this.connection;
    // A browser has only a few connections to each server.
    if (isPage) await reservePageConnection(link, url, abort.signal);
    const entries = this.queries.map(({ query }, position) => `"${position}":${query}`);
    const request = { url, path: "/v1/live", body: `{${entries.join(",")}}`, signal: abort.signal };
    const wasRefused = this.options.needsNewToken;
    const { body } = await link.transport.openStream({ ...request, onArrival }, { wasRefused });
    return { url, body, abort };
  }

  /**
   * Calls the token function, which ends the subscriptions of a user who has signed out (`live-routing.ts`).
   * Throws if it fails, as many such functions do after a sign-out.
   */
  private async confirmUser(): Promise<void> {
    const token = this.connection.link.tokens.current({ wasRefused: false });
    if (!(await settlesInTime(token, SILENCE_MAX, this.abort.signal))) {
      // Nobody waits for a later failure.
      void Promise.allSettled([token]);
      throw timeoutFailure("the token function does not return", { wasSent: false });
    }
    await token;
  }

  private beginFollowing(): void {
    this.isOpening = false;
    this.end.wasUpToDate = !this.isOutdated;
    if (this.isOutdated) this.cancel();
  }

  /**
   * Gives the answers of an event to their subscriptions. It does not await, so the program sees all of
   * them change together. Throws if the answers are older than those that the program has seen.
   */
  private deliver(event: ServerEvent): void {
    const index = Number(event.id);
    if (index < this.shownIndex) {
      const message = `${this.url} has older data than was shown; the cluster may have been restored`;
      throw harmlessFailure("older-data", message, "node");
    }
    const results = parse(event.data);
    this.connection.index = Math.max(this.connection.index, index);
    for (const [position, result] of Object.entries(isObject(results) ? results : {})) {
      if (!isObject(result)) continue;
      for (const subscription of this.queries[Number(position)]?.subscriptions ?? []) {
        // The subscription may have ended, or moved to a different partition, since the request was sent.
        if (this.connection.serves(subscription)) subscription.receive(result);
      }
    }
    this.options.onAnswers(index);
  }

  /** Reads the event with which a node ends a stream. Its data is an error in RFC 9457 format. */
  private readEndEvent(data: string): AttemptFailure {
    const problem = parse(data) as { status?: unknown } | null;
    const status = Number(problem?.status);
    const refusal = readErrorResponse(this.connection.link.types, status, data);
    this.end.hasTokenExpired = status === 401;
    const isRetried = this.end.hasTokenExpired || status >= 500;
    const failure = harmlessFailure(refusal.type, refusal.message, isRetried ? "attempt" : "call");
    // If the cluster was split, `splitOff` tells the client about the new partitions.
    if (refusal instanceof AttemptFailure) failure.splitOff = refusal.splitOff;
    return withRequestId(failure, refusal.requestId);
  }

  private failureOf(error: unknown): AttemptFailure {
    if (error instanceof AttemptFailure) return error;
    if (error instanceof QuorateError) {
      return withRequestId(harmlessFailure(error.type, error.message, "call"), error.requestId);
    }
    return connectionFailure(this.url, error);
  }
}

export { LiveRequest, type LiveRequestEnd };
