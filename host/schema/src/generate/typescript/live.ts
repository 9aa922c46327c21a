// Live queries: their loops, and their distribution over streams.
//
// A subscription is connected or not, as its stream reports, until it ends. It holds at most one
// unread result: a newer answer or error replaces it, so a slow loop never falls behind. A failed
// connection becomes an error only if it is a refusal, or has lasted for the timeout.

import type { QuorateLiveOptions, QuorateLiveQuery } from "./client.ts";
import { type AttemptFailure, finalError, problem, QuorateError } from "./errors.ts";
import type { ClusterLink } from "./link.ts";
import { LiveStream, STREAM_QUERIES_MAX } from "./live-stream.ts";
import { TIMEOUT } from "./retries.ts";
import { encode } from "./shapes.ts";

/** A browser has six connections to a server, and a user has eight streams. */
const LIVE_STREAMS_MAX = 4;
/** Failures of a stream that mostly pass, such as those of a login provider or a proxy. */
const PASSING_FAILURE = /^(no-token|http status (5|408|429))/;

/** A live query, with the result that its loop has not taken yet. */
class LiveSubscription {
  /** The query as JSON. */
  readonly query: string;
  readonly read: (answer: unknown) => unknown;
  readonly options: QuorateLiveOptions;
  latest: unknown;
  /** The newest error, unless an answer has followed it. */
  error: QuorateError | undefined;
  isConnected: boolean | undefined;
  /** Has the error that ends the loop, if there is one. */
  ending: { error: QuorateError | undefined } | undefined;
  /** Is called after each change of the fields above. */
  wake = () => {};
  /** JSON of the newest result. A new connection may repeat it. */
  private text = "";
  private unread: { answer: unknown } | QuorateError | undefined;
  /** Time since which there is no connection. */
  private waitsSince = 0;

  constructor(query: string, read: (answer: unknown) => unknown, options: QuorateLiveOptions) {
    this.query = query;
    this.read = read;
    this.options = options;
  }

  /** Returns the newest answer whenever it is asked, and skips older ones. */
  async *answers(): AsyncGenerator<unknown, void, void> {
    while (this.ending === undefined) {
      const { unread, options } = this;
      this.unread = undefined;
      if (unread === undefined) {
        await new Promise<void>((resolve) => {
          this.wake = resolve;
        });
      } else if (!(unread instanceof QuorateError)) yield unread.answer;
      else if (options.onError === undefined) throw unread;
      else options.onError(unread);
    }
    if (this.ending.error !== undefined) throw this.ending.error;
  }

  /** Takes this query's part of an event. */
  receive(result: { answer?: unknown; problem?: unknown }): void {
    this.report(true);
    const text = encode(result, "any", "no");
    if (text === this.text) return;
    this.text = text;
    this.latest = this.error = undefined;
    try {
      if (result.problem !== undefined) throw problem(0, encode(result.problem, "any", "no"));
      this.latest = this.read(result.answer);
    } catch (error) {
      this.error = finalError(error as QuorateError | AttemptFailure);
    }
    this.unread = this.error ?? { answer: this.latest };
    this.wake();
  }

  /** Notes that no stream has served this query since the time `since`. */
  disconnected({ type, message, scope }: AttemptFailure, since: number): void {
    if (this.isConnected !== false) this.waitsSince = since;
    this.report(false);
    const { onError, onConnection, timeout = onConnection ? Infinity : TIMEOUT } = this.options;
    // With 429, the node may not have noticed yet that the last stream is closed.
    const isRefusal = scope === "call" && type !== "too-many-requests";
    // Without `onError`, an error ends the loop.
    const isUrgent = onError !== undefined || !PASSING_FAILURE.test(`${type} ${message}`);
    const isNews = isRefusal && isUrgent && type !== this.error?.type;
    if (!isNews && Date.now() - this.waitsSince < timeout) return;
    this.waitsSince = Date.now();
    // The next answer is news after this error, even if it has not changed.
    this.text = "";
    this.unread = this.error = new QuorateError(isRefusal ? type : "timeout", message, "no");
    this.wake();
  }

  end(error?: QuorateError): void {
    if (this.ending !== undefined) return;
    if (error !== undefined) this.report(false);
    this.ending = { error };
    this.error = error;
    this.wake();
  }

  private report(isConnected: boolean): void {
    if (isConnected === this.isConnected) return;
    this.isConnected = isConnected;
    // An exception of the program must not reach the connection.
    void Promise.resolve(isConnected).then(this.options.onConnection);
    this.wake();
  }
}

/** A subscription, and the connection that serves it. */
interface RoutedSubscription {
  readonly subscription: LiveSubscription;
  readonly live: LiveConnection;
}

/** The subscription behind each loop. */
const SUBSCRIPTIONS = new WeakMap<object, RoutedSubscription>();

/** The live queries of a client in one partition. They share one stream, unless it is full. */
class LiveConnection {
  readonly link: ClusterLink;
  /** Position in `urls` of the node that is asked next. */
  node = 0;
  /** Log index of the newest answers. */
  index = 0;
  private streams: LiveStream[] = [];

  constructor(link: ClusterLink) {
    this.link = link;
  }

  subscribe<T>(subscription: LiveSubscription): QuorateLiveQuery<T> {
    const { signal } = subscription.options;
    const stop = () => this.remove(subscription);
    async function* loop(connection: LiveConnection): AsyncGenerator<unknown, void, void> {
      if (signal?.aborted) return;
      signal?.addEventListener("abort", stop);
      connection.add(subscription);
      try {
        yield* subscription.answers();
      } finally {
        signal?.removeEventListener("abort", stop);
        stop();
      }
    }
    const generator = loop(this);
    const leave = generator.return.bind(generator);
    // A generator handles `return()` only after the pending `next()`.
    generator.return = (value) => {
      stop();
      return leave(value);
    };
    SUBSCRIPTIONS.set(generator, { subscription, live: this });
    const latest = { get: () => subscription.latest };
    return Object.defineProperty(generator, "latest", latest) as QuorateLiveQuery<T>;
  }

  add(subscription: LiveSubscription): void {
    const stream =
      this.streams.find((it) => it.queries.has(subscription.query)) ??
      this.streams.find((it) => it.queries.size < STREAM_QUERIES_MAX);
    if (stream !== undefined) stream.add(subscription);
    else if (this.streams.length < LIVE_STREAMS_MAX) {
      this.streams.push(new LiveStream(this, subscription));
    } else {
      const message = `a client can have ${LIVE_STREAMS_MAX * STREAM_QUERIES_MAX} live queries`;
      subscription.end(new QuorateError("too-many-live-queries", message, "no"));
    }
  }

  /** Waits until all answers include a command. Returns false if there are none, or no connection. */
  async include(index: number): Promise<boolean> {
    const included = await Promise.all(this.streams.map((stream) => stream.include(index)));
    return included.length > 0 && !included.includes(false);
  }

  remove(subscription: LiveSubscription, error?: QuorateError): void {
    subscription.end(error);
    for (const stream of this.streams) stream.remove(subscription);
    this.streams = this.streams.filter((stream) => stream.queries.size > 0);
    if (this.streams.length === 0) this.index = 0;
  }
}

export { LiveConnection, LiveSubscription, type RoutedSubscription, SUBSCRIPTIONS };
