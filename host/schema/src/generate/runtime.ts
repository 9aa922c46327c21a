/// <reference lib="es2020" />

/** Options of a call. */
export interface Options {
  /** Commands with the same key take effect once. By default, each call has a key of its own. */
  key?: string;
  /** Time limit for the call and its retries, in milliseconds. By default 30 000. */
  timeout?: number;
  /** Cancels the call, which then fails with the type `aborted`. A command may still take effect. */
  signal?: AbortSignal;
}

/** Options of a stream. */
interface QuorateStreamOptions {
  /** Time limit for finding a node, in milliseconds. By default 30 000. */
  timeout?: number;
  /** Ends the stream, and closes its session. */
  signal?: AbortSignal;
}

/** Options of a live query. */
interface QuorateLiveOptions {
  /** Ends the loop. */
  signal?: AbortSignal;
  /** Receives the errors after which an answer may still come. Without it, they end the loop. */
  onError?: (error: QuorateError) => void;
  /** Is told when answers begin to arrive, and when they may be out of date. */
  onConnection?: (isConnected: boolean) => void;
  /**
   * Time without a connection that is an error, in milliseconds. By default 30 000, and no limit
   * with `onConnection`.
   */
  timeout?: number;
}

/** The answers of a live query. It begins when the first one is asked for. */
interface QuorateLiveQuery<T> extends AsyncGenerator<T, void, void> {
  /** The newest answer. It changes for all live queries of a client at the same moment. */
  readonly latest: T | undefined;
}

/** Options of a client. */
interface QuorateClientOptions {
  /**
   * Token of the client, if the cluster has keys. For a user, a function that returns the present
   * token. It is called before each request, and with `true` if a node has refused the last token.
   */
  token?: string | ((wasRefused: boolean) => string | Promise<string>);
  /** Content of the cluster's `ca.crt`, for nodes with their own TLS. Needs Node.js 20.16. */
  ca?: string;
  /** Name in the certificate, if it lacks the host of the URL. Every node has the name `node`. */
  serverName?: string;
}

/** A call that failed. */
export class QuorateError extends Error {
  /** Stable name of the error, such as `application-error`. */
  readonly type: string;
  /** Tells if the command took effect. Means nothing after a query. */
  readonly applied: "yes" | "no" | "unknown";
  /** Error code of the module, if the module refused the call. */
  readonly code: number | undefined;

  constructor(type: string, message: string, applied: "yes" | "no" | "unknown", code?: number) {
    super(message);
    this.name = "QuorateError";
    this.type = type;
    this.applied = applied;
    this.code = code;
  }
}

/** The classes of the module's named errors, by code. */
const ERRORS = new Map<number | undefined, typeof QuorateError>();

/** Calls a module through any node of its cluster. */
export class Quorate<C, N> {
  // No method of a module has a `$` in its name.
  private readonly $link: ClusterLink;
  private readonly $connection: LiveConnection;

  /** `urls` has the addresses of one or more nodes, such as `http://127.0.0.1:7450`. */
  constructor(urls: string | string[], options: QuorateClientOptions = {}) {
    const trimmed = [urls].flat().map((url) => url.replace(/\/+$/, ""));
    this.$link = new ClusterLink(trimmed, { ...options });
    this.$connection = new LiveConnection(this.$link);
  }

  /**
   * Returns a client with a session, such as a worker. The session begins with `requests()`, and the
   * commands of this client then belong to it. `capabilities` tell the module what the client can do.
   */
  session(capabilities: Record<string, string> = {}): this {
    return Object.assign(Object.create(this), { $link: this.$link.fork(capabilities) });
  }

  /** Ends `requests()`, and closes the session. The module releases its locks and jobs at once. */
  closeSession(): Promise<void> {
    return this.$link.close();
  }

  /**
   * Runs a command in a new session, and returns what the module sends to it. Leaving the loop closes
   * the session.
   */
  stream(command: C, options: QuorateStreamOptions = {}): AsyncGenerator<N, void, void> {
    return this.$link.fork({}).requests(command, options, true);
  }

  /**
   * Returns what the module sends to this session, each request once and in order. A request is
   * acknowledged when the next one is asked for. Lost connections are replaced. After the loop, the
   * session lasts until it is closed or the program ends.
   */
  requests(command?: C, options: QuorateStreamOptions = {}): AsyncGenerator<N, void, void> {
    return this.$link.requests(command, options, false);
  }

  /** Runs a command. `returns` is the variant of the response that holds the result. */
  protected async call<T>(
    path: string,
    content: unknown,
    returns: string | undefined,
    options: Options = {},
  ): Promise<T> {
    return variantOf(await this.$link.call(path, content, options), returns) as T;
  }

  /** Answers a query. */
  protected async ask<T>(
    path: string,
    content: unknown,
    returns: string | undefined,
    options: Options = {},
  ): Promise<T> {
    return variantOf(await this.$link.ask(path, content, options), returns) as T;
  }

  /** Answers a query now, and again whenever the answer changes. */
  protected $live<T>(
    path: string,
    content: unknown,
    returns: string | undefined,
    options: QuorateLiveOptions = {},
  ): QuorateLiveQuery<T> {
    const name = JSON.stringify(decodeURIComponent(path.slice(1)));
    const body = content === undefined ? undefined : encode(content, shapeOf(`query${path}`), "no");
    const query = path === "" ? (body ?? "null") : body === undefined ? name : `{${name}:${body}}`;
    const shape = SHAPES[`answer${path}`] ?? shapeOf("answer");
    const read = (answer: unknown) => variantOf(decode(answer, shape), returns);
    return this.$connection.subscribe(new LiveSubscription(query, read, options));
  }
}

/** A node that is silent for this time is dead, in milliseconds. Idle streams get a line every 5 s. */
const SILENCE_MAX = 15_000;
/** Time limit for a call and its retries, in milliseconds. */
const TIMEOUT = 30_000;
/** Time limit for closing a session, in milliseconds. */
const CLOSE_TIME_MAX = 3_000;
/** Time for which the cluster keeps a session without a stream, in milliseconds. */
const SESSION_TIMEOUT = 90_000;
/** A browser opens six HTTP/1.1 connections to a server, and calls need one of them. */
const PAGE_STREAMS_MAX = 5;
/** Longest backoff before live queries try the next node, in milliseconds. */
const LIVE_BACKOFF_MAX = 5_000;
const ADVICE = "; if the module has changed, run `quorate generate` again";

function variantOf(result: unknown, name: string | undefined): unknown {
  if (name === undefined) return result;
  if (result === name) return undefined;
  if (isObject(result) && has(result, name)) return result[name];
  const message = `expected \`${name}\`, not ${encode(result, "any", "yes")}${ADVICE}`;
  throw new QuorateError("other-module", message, "yes");
}

/** An open stream. */
interface EventSocket {
  url: string;
  response: globalThis.Response;
  abort: AbortController;
  /** Time of the last bytes. */
  heard?: number;
}

/** The nodes of a cluster, and a session with it. */
class ClusterLink {
  readonly urls: string[];
  private readonly options: QuorateClientOptions;
  /** Position in `urls` of the node that is asked next. */
  private node = 0;
  private capabilities = "";
  /** Value of the header `Quorate-Session`. Empty before the first stream. */
  private session = "";
  private opening: Promise<unknown> = Promise.resolve();
  private closing: Promise<void> | undefined;
  /** Each of these stops one loop of `requests`. */
  private readonly loops = new Set<AbortController>();

  constructor(urls: string[], options: QuorateClientOptions) {
    this.urls = urls;
    this.options = options;
  }

  /** Returns a link to the same nodes, for a new session. */
  fork(capabilities: Record<string, string>): ClusterLink {
    const link = new ClusterLink(this.urls, this.options);
    const pairs = Object.entries(capabilities).map(([name, value]) => `${name}=${value}`);
    link.capabilities = pairs.join(", ") || this.capabilities;
    link.node = this.node;
    return link;
  }

  async call(path: string, content: unknown, options: Options): Promise<unknown> {
    // Another process may have used the caller's key.
    const applied = options.key ? "unknown" : "no";
    const body = content === undefined ? "" : encode(content, shapeOf(`command${path}`), applied);
    // The cluster remembers keys with the prefix `quorate-` for minutes, and others for hours.
    const prefix = (options.timeout ?? TIMEOUT) <= 60_000 ? "quorate-" : "";
    const key = options.key || prefix + randomDigits();
    const text = await this.retry(options, applied, async (url, { signal }) => {
      await Promise.race([this.opening, aborted(signal)]);
      const headers = { "idempotency-key": key, "quorate-session": this.session };
      return (await this.post(`${url}/v1/call${path}`, headers, body, signal)).text();
    });
    return decode(parse(text), SHAPES[`response${path}`] ?? shapeOf("response"));
  }

  async ask(path: string, content: unknown, options: Options): Promise<unknown> {
    const body = content === undefined ? "" : encode(content, shapeOf(`query${path}`), "no");
    const text = await this.retry(options, "no", async (url, { signal }) =>
      (await this.post(`${url}/v1/query${path}`, {}, body, signal)).text(),
    );
    return decode(parse(text), SHAPES[`answer${path}`] ?? shapeOf("answer"));
  }

  /** `ownsSession` is true if the session ends with the loop. */
  requests<N>(command: unknown, options: QuorateStreamOptions, ownsSession: boolean) {
    const stop = new AbortController();
    // A session that cannot be closed expires.
    const cancel = () => this.close().catch(() => {});
    let isWaiting = false;
    async function* loop(link: ClusterLink): AsyncGenerator<N, void, void> {
      if (options.signal?.aborted) return;
      options.signal?.addEventListener("abort", cancel);
      link.loops.add(stop);
      try {
        isWaiting = true;
        for await (const data of link.events(command, { ...options, signal: stop.signal })) {
          isWaiting = false;
          yield decode(parse(data), shapeOf("request")) as N;
          isWaiting = true;
        }
      } catch (error) {
        if (!stop.signal.aborted) throw error;
      } finally {
        isWaiting = false;
        link.loops.delete(stop);
        options.signal?.removeEventListener("abort", cancel);
        if (ownsSession || stop.signal.aborted) await cancel();
        else link.forgetLater();
      }
    }
    const generator = loop(this);
    const leave = generator.return.bind(generator);
    // A generator handles `return()` only after the pending `next()`.
    generator.return = (value) => {
      if (isWaiting) void cancel();
      return leave(value);
    };
    return generator;
  }

  close(): Promise<void> {
    for (const loop of this.loops) loop.abort();
    this.closing ??= this.opening.then(() => this.end(this.session));
    openSessions.delete(this);
    return this.closing;
  }

  private async end(session: string): Promise<void> {
    if (session === "") return;
    const headers = { "quorate-session": session };
    try {
      await this.retry({ timeout: CLOSE_TIME_MAX }, "no", (url, { signal }) =>
        this.post(`${url}/v1/close`, headers, "", signal, { keepalive: true }),
      );
    } catch (error) {
      // The node is too old to close sessions.
      if (!(error instanceof QuorateError && error.type === "not-found")) throw error;
    }
  }

  /** Frees this link once its session has expired. */
  private forgetLater(): void {
    const forget = () => this.loops.size === 0 && openSessions.delete(this);
    (setTimeout(forget, SESSION_TIMEOUT) as unknown as { unref?(): void }).unref?.();
  }

  /** Returns the data of the session's events, through one connection after the other. */
  private async *events(command: unknown, options: Options & { signal: AbortSignal }) {
    if (this.closing !== undefined) {
      await this.closing.catch(() => {});
      this.closing = undefined;
      this.session = "";
    }
    const { signal } = options;
    let unsent = command;
    let last = "";
    while (!signal.aborted) {
      const connecting = this.connect(last, options);
      if (this.session === "") this.opening = connecting.catch(() => {});
      const socket = await connecting;
      const disconnect = () => socket.abort.abort();
      const before = last;
      signal.addEventListener("abort", disconnect);
      try {
        if (signal.aborted) return;
        closeAtExit(this);
        if (unsent !== undefined) await this.call("", unsent, options);
        unsent = undefined;
        for await (const { id, data } of serverSentEvents(socket)) {
          yield data;
          last = id;
          // If this fails, the next connection begins after `last`, which acknowledges it too.
          if (!(await this.acknowledge(socket, id))) break;
        }
      } finally {
        signal.removeEventListener("abort", disconnect);
        disconnect();
      }
      this.node += 1;
      if (last === before) await sleep(100, signal);
    }
  }

  private connect(last: string, options: Options): Promise<EventSocket> {
    const headers = {
      "last-event-id": last,
      "quorate-session": this.session,
      "quorate-capability": this.session === "" ? this.capabilities : "",
    };
    const attempt = async (url: string, abort: AbortController) => {
      if (isPage) await reservePageConnection(url, abort.signal, () => this.multiplexes(url));
      const response = await this.post(`${url}/v1/stream?ack=client`, headers, "", abort.signal);
      this.session = response.headers.get("quorate-session") ?? "";
      return { url, response, abort };
    };
    // Only the response names a new session, and without the name it cannot be closed.
    return this.retry(options, "no", attempt, this.session === "" ? 1000 : 0);
  }

  /** Opens a stream of live queries. `abort` ends it. */
  async openLive(
    url: string,
    queries: string,
    abort: AbortController,
    wasRefused: boolean,
  ): Promise<EventSocket> {
    const { signal } = abort;
    if (isPage) await reservePageConnection(url, signal, () => this.multiplexes(url));
    const response = await this.post(`${url}/v1/live`, {}, queries, signal, { wasRefused });
    return { url, response, abort };
  }

  /** Tells if a request gets through beside one more stream, as with HTTP/2. */
  private async multiplexes(url: string): Promise<boolean> {
    const abort = new AbortController();
    const timer = setTimeout(() => abort.abort(), CLOSE_TIME_MAX);
    let session = "";
    try {
      const stream = await this.post(`${url}/v1/stream`, {}, "", abort.signal);
      session = stream.headers.get("quorate-session") ?? "";
      await this.post(`${url}/v1/close`, { "quorate-session": session }, "", abort.signal);
      return true;
    } catch (error) {
      if (session === "") throw error;
      if (!abort.signal.aborted) return true;
      this.end(session).catch(() => {});
      return false;
    } finally {
      clearTimeout(timer);
      abort.abort();
    }
  }

  /** Returns false if the node does not serve the stream. */
  private async acknowledge({ url, abort }: EventSocket, id: string): Promise<boolean> {
    const timer = setTimeout(() => abort.abort(), SILENCE_MAX);
    try {
      await this.post(`${url}/v1/ack`, {}, JSON.stringify({ id }), abort.signal);
      return true;
    } catch {
      return false;
    } finally {
      clearTimeout(timer);
    }
  }

  /**
   * Tries one node after the other, until one answers or the time is over. `before` tells if the
   * command may have been applied already. A cancelled attempt has `grace` milliseconds to finish.
   */
  private async retry<T>(
    { timeout = TIMEOUT, signal }: Options,
    before: "no" | "unknown",
    attempt: (url: string, abort: AbortController) => Promise<T>,
    grace = 0,
  ): Promise<T> {
    const deadline = Date.now() + timeout;
    const unusable = new Set<string>();
    let applied = before;
    let node = this.node;
    for (let pause = 20; !signal?.aborted; pause = Math.min(2 * pause, 1000)) {
      const url = this.urls[node % this.urls.length] ?? "";
      const abort = new AbortController();
      const left = Math.max(deadline - Date.now(), 1);
      let timer = setTimeout(() => abort.abort(), Math.min(left, SILENCE_MAX));
      const cancel = () => {
        clearTimeout(timer);
        timer = setTimeout(() => abort.abort(), grace);
      };
      signal?.addEventListener("abort", cancel);
      let failure: AttemptFailure;
      try {
        return await attempt(url, abort);
      } catch (error) {
        abort.abort();
        if (error instanceof QuorateError) throw error;
        failure = error instanceof AttemptFailure ? error : connectionFailure(url, error);
      } finally {
        clearTimeout(timer);
        signal?.removeEventListener("abort", cancel);
      }
      if (!failure.hadNoEffect) applied = "unknown";
      if (failure.scope === "node") unusable.add(url);
      if (failure.scope === "call" || this.urls.every((other) => unusable.has(other))) {
        throw new QuorateError(failure.type, failure.message, applied);
      }
      if (signal?.aborted) break;
      node += 1;
      this.node = node;
      if (Date.now() + pause >= deadline) {
        throw new QuorateError("timeout", failure.message, applied);
      }
      await sleep(pause, signal);
    }
    throw new QuorateError("aborted", "the call was cancelled", applied);
  }

  /** Sends one request, without the empty ones of `fields`. Fails unless the status is a success. */
  private async post(
    url: string,
    fields: Record<string, string>,
    body: string,
    signal: AbortSignal,
    { keepalive = false, wasRefused = false } = {},
  ): Promise<globalThis.Response> {
    const { token: source, ca, serverName } = this.options;
    const isRenewable = typeof source === "function";
    const token = isRenewable ? await askForToken(() => source(wasRefused), signal) : source;
    const headers: Record<string, string> = { "content-type": "application/json" };
    const authorization = token === undefined ? "" : `Bearer ${token}`;
    for (const [name, value] of Object.entries({ ...fields, authorization })) {
      if (/[^\t -\xff]/.test(value.trim())) {
        const message = `the header ${name} has a character that HTTP does not allow`;
        throw new AttemptFailure("invalid-request", message, "call", true);
      }
      if (value !== "") headers[name] = value.trim();
    }
    const request = { method: "POST", headers, signal };
    const response =
      (ca ?? serverName) !== undefined && /^https:/i.test(url)
        ? await fetchWithTls(url, { ...request, ca, servername: serverName }, body)
        : await fetch(url, { ...request, body, keepalive });
    if (response.ok) return response;
    const text = await response.text();
    if (response.status === 401 && isRenewable && !wasRefused) {
      return this.post(url, fields, body, signal, { keepalive, wasRefused: true });
    }
    throw problem(response.status, text);
  }
}

/** Calls the token function of a client. */
async function askForToken(
  source: () => string | Promise<string>,
  signal: AbortSignal,
): Promise<string> {
  let token: unknown;
  try {
    if (!signal.aborted) token = await Promise.race([source(), aborted(signal)]);
  } catch (error) {
    throw new AttemptFailure("no-token", `the token function failed: ${error}`, "call", true);
  }
  if (signal.aborted) {
    throw new AttemptFailure("timeout", "the token function does not return", "attempt", true);
  }
  if (typeof token === "string" && token !== "") return token;
  throw new AttemptFailure("no-token", "the token function returned no token", "call", true);
}

/** A live query, with the result that its loop has not taken yet. */
class LiveSubscription {
  /** The query as JSON. */
  readonly query: string;
  readonly options: QuorateLiveOptions;
  latest: unknown;
  /** True once a node has taken a request with this query. */
  isAccepted = false;
  private readonly read: (answer: unknown) => unknown;
  /** JSON of the newest result. A new connection may repeat it. */
  private text = "";
  private unread: { answer: unknown } | QuorateError | undefined;
  /** Has the error that ends the loop, if there is one. */
  private ending: { error: QuorateError | undefined } | undefined;
  private isConnected: boolean | undefined;
  /** Time since which there is no connection. */
  private waitsSince = 0;
  private wake = () => {};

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
    this.latest = undefined;
    try {
      if (result.problem !== undefined) throw problem(0, encode(result.problem, "any", "no"));
      this.latest = this.read(result.answer);
      this.unread = { answer: this.latest };
    } catch (error) {
      this.unread = finalError(error as QuorateError | AttemptFailure);
    }
    this.wake();
  }

  /** Notes that no stream has served this query since the time `since`. */
  disconnected(reason: string, since: number): void {
    if (this.isConnected !== false) this.waitsSince = since;
    this.report(false);
    const { onConnection, timeout = onConnection ? Infinity : TIMEOUT } = this.options;
    if (Date.now() - this.waitsSince < timeout) return;
    this.waitsSince = Date.now();
    // The next answer is news after this error, even if it has not changed.
    this.text = "";
    this.unread = new QuorateError("timeout", reason, "no");
    this.wake();
  }

  end(error?: QuorateError): void {
    if (error !== undefined) this.report(false);
    this.ending ??= { error };
    this.wake();
  }

  private report(isConnected: boolean): void {
    if (isConnected === this.isConnected) return;
    this.isConnected = isConnected;
    // An exception of the program must not reach the connection.
    void Promise.resolve(isConnected).then(this.options.onConnection);
  }
}

/** The one stream that carries all live queries of a client. */
class LiveConnection {
  private readonly link: ClusterLink;
  /** By their names in the request. */
  private readonly subscriptions = new Map<string, LiveSubscription>();
  private names = 0;
  /** Is aborted when the subscriptions change. Undefined while there are none. */
  private change: AbortController | undefined;
  /** Position in `urls` of the node that is asked next. */
  private node = 0;
  /** Log index of the newest answers. */
  private index = 0;
  /** Time since which the node has not served the queries. A change of them does not reset it. */
  private waitsSince = 0;
  /** True if the last stream has ended because its token expired. */
  private isExpired = false;

  constructor(link: ClusterLink) {
    this.link = link;
  }

  subscribe<T>(subscription: LiveSubscription): QuorateLiveQuery<T> {
    const name = `q${this.names++}`;
    const { signal } = subscription.options;
    const stop = () => this.remove(name);
    async function* loop(connection: LiveConnection): AsyncGenerator<unknown, void, void> {
      if (signal?.aborted) return;
      signal?.addEventListener("abort", stop);
      connection.add(name, subscription);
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
    const latest = { get: () => subscription.latest };
    return Object.defineProperty(generator, "latest", latest) as QuorateLiveQuery<T>;
  }

  private add(name: string, subscription: LiveSubscription): void {
    this.subscriptions.set(name, subscription);
    if (this.change === undefined) void this.run();
    else this.change.abort();
  }

  private remove(name: string, error?: QuorateError): void {
    this.subscriptions.get(name)?.end(error);
    if (this.subscriptions.delete(name)) this.change?.abort();
  }

  /** Opens one stream after the other, until there are no subscriptions. */
  private async run(): Promise<void> {
    const { urls } = this.link;
    let failures = 0;
    let unusable = 0;
    this.change = new AbortController();
    this.waitsSince = Date.now();
    for (;;) {
      // Queries that begin or end together need only one new stream.
      await sleep(0, undefined);
      if (this.subscriptions.size === 0) break;
      this.change = new AbortController();
      const { signal } = this.change;
      const began = Date.now();
      const url = urls[this.node % urls.length] ?? "";
      const { failure, hasAnswered } = await this.serve(url, signal);
      const since = this.waitsSince;
      if (signal.aborted && Date.now() - since < SILENCE_MAX) continue;
      this.waitsSince = Date.now();
      // A stream that ends right after its first answers does not reset the backoff.
      if (since - began > 1000) failures = 0;
      if (hasAnswered) unusable = 0;
      if (failure.scope === "node") unusable += 1;
      // With 429, the node may not have noticed yet that the last stream is closed.
      const isRefused = failure.scope === "call" && failure.type !== "too-many-requests";
      if (isRefused || unusable >= urls.length) {
        unusable = 0;
        this.refuse(finalError(failure));
        continue;
      }
      failures += 1;
      if (this.isExpired && failures === 1) continue;
      this.node += 1;
      for (const it of this.subscriptions.values()) it.disconnected(failure.message, since);
      // The clients of a node that has failed must not all arrive at the next one together.
      await sleep(Math.random() * Math.min(250 * 2 ** failures, LIVE_BACKOFF_MAX), signal);
      this.waitsSince = Date.now();
    }
    this.change = undefined;
    this.index = 0;
  }

  /** Ends the queries that are new, since they may be the cause. Without new ones, ends all. */
  private refuse(error: QuorateError): void {
    const all = [...this.subscriptions];
    const added = all.filter(([, subscription]) => !subscription.isAccepted);
    for (const [name] of added.length > 0 ? added : all) this.remove(name, error);
  }

  /** Reads one stream. Returns why it has ended, and whether it has brought answers. */
  private async serve(url: string, change: AbortSignal) {
    const abort = new AbortController();
    change.addEventListener("abort", () => abort.abort());
    const queries = Array.from(this.subscriptions, ([name, { query }]) => `"${name}":${query}`);
    const wasRefused = this.isExpired;
    this.isExpired = false;
    let hasAnswered = false;
    let failure = new AttemptFailure("timeout", `the stream of ${url} has ended`, "attempt", true);
    let socket: EventSocket | undefined;
    const left = this.waitsSince + SILENCE_MAX - Date.now();
    const timer = setTimeout(() => abort.abort(), Math.max(left, 0));
    try {
      socket = await this.link.openLive(url, `{${queries}}`, abort, wasRefused);
      for await (const { id, type, data } of serverSentEvents(socket)) {
        if (change.aborted) break;
        if (type === "end") throw this.reasonOfEnd(data);
        if (type !== "") continue;
        this.deliver(url, Number(id), parse(data));
        hasAnswered = true;
        clearTimeout(timer);
      }
    } catch (error) {
      if (error instanceof QuorateError) {
        failure = new AttemptFailure(error.type, error.message, "call", true);
      } else failure = error instanceof AttemptFailure ? error : connectionFailure(url, error);
    } finally {
      clearTimeout(timer);
      abort.abort();
    }
    if (hasAnswered) this.waitsSince = socket?.heard ?? Date.now();
    return { failure, hasAnswered };
  }

  /** Gives all answers of an event to their subscriptions, before any loop goes on. */
  private deliver(url: string, index: number, results: unknown): void {
    if (index < this.index) {
      const message = `${url} has older data than was shown; the cluster may have been restored`;
      throw new AttemptFailure("older-data", message, "node", true);
    }
    this.index = index;
    for (const [name, subscription] of this.subscriptions) {
      subscription.isAccepted = true;
      const result = isObject(results) ? results[name] : undefined;
      if (isObject(result)) subscription.receive(result);
    }
  }

  private reasonOfEnd(data: string): AttemptFailure {
    const status = Number((parse(data) as { status?: unknown } | null)?.status);
    const { type, message } = problem(status, data);
    this.isExpired = status === 401;
    const scope = this.isExpired || status >= 500 ? "attempt" : "call";
    return new AttemptFailure(type, message, scope, true);
  }
}

/** Returns the error with which a query fails. */
function finalError(error: QuorateError | AttemptFailure): QuorateError {
  return error instanceof QuorateError ? error : new QuorateError(error.type, error.message, "no");
}

/** A failed attempt that does not tell the outcome of the command. */
class AttemptFailure {
  readonly type: string;
  readonly message: string;
  /** Tells if the failure ends only this attempt, all attempts at this node, or the call. */
  readonly scope: "attempt" | "node" | "call";
  readonly hadNoEffect: boolean;

  constructor(type: string, message: string, scope: AttemptFailure["scope"], hadNoEffect: boolean) {
    this.type = type;
    this.message = message;
    this.scope = scope;
    this.hadNoEffect = hadNoEffect;
  }
}

/** Reads an error. Returns a `QuorateError` if it is the outcome of the command. */
function problem(status: number, text: string): QuorateError | AttemptFailure {
  const scope = [502, 503, 504].includes(status) ? "attempt" : "call";
  let body: Partial<Record<"type" | "title" | "detail" | "applied" | "attempt" | "code", unknown>>;
  try {
    body = JSON.parse(text) ?? {};
  } catch {
    body = {};
  }
  const { type, title, detail, applied, attempt, code } = body;
  // A proxy may answer with any body.
  if (typeof type !== "string" || !type.startsWith("urn:quorate:")) {
    return new AttemptFailure("http", `status ${status}: ${text}`, scope, false);
  }
  const slug = type.slice("urn:quorate:".length);
  const message = `${title}: ${detail}${/^(invalid-payload|unknown-)/.test(slug) ? ADVICE : ""}`;
  // Only the module's own errors have a code.
  const isRefused =
    ["application-error", "module-trapped", "key-used"].includes(slug) || typeof code === "number";
  if (applied === "yes" || (applied === "no" && isRefused)) {
    const number = typeof code === "number" ? code : undefined;
    const Named = ERRORS.get(number);
    if (Named === undefined) return new QuorateError(slug, message, applied, number);
    // Old nodes send no fields.
    const { fields = {} } = parse(text) as { fields?: unknown };
    return Object.assign(new Named(slug, message, applied, number), {
      fields: decode(fields, shapeOf(`error/${number}`), applied),
    });
  }
  return new AttemptFailure(slug, message, scope, applied === "no" || attempt === "not-applied");
}

/** Reads an error of `fetch`. Only Node.js names its cause. */
function connectionFailure(url: string, error: unknown): AttemptFailure {
  const cause = (error as { cause?: unknown } | undefined)?.cause ?? error;
  const { code, syscall } = (cause ?? {}) as { code?: unknown; syscall?: unknown };
  if (/CERT|UNABLE_TO_VERIFY|WRONG_VERSION_NUMBER/.test(String(code))) {
    const remedy = 'for the TLS of a node, pass `ca`, and perhaps `serverName: "node"`';
    return new AttemptFailure("tls", `no TLS with ${url}: ${cause}; ${remedy}`, "node", true);
  }
  if (code === "ERR_INVALID_URL") {
    return new AttemptFailure("invalid-request", `\`${url}\` is not a URL`, "node", true);
  }
  const isUnsent = code === "ECONNREFUSED" || syscall === "connect" || syscall === "getaddrinfo";
  return new AttemptFailure("timeout", `${url} does not answer: ${cause}`, "attempt", isUnsent);
}

/** Reads events, until the connection breaks. */
async function* serverSentEvents(socket: EventSocket) {
  const { response, abort } = socket;
  const reader = response.body?.getReader();
  const decoder = new TextDecoder();
  let event = { id: "", type: "", data: "" };
  let text = "";
  while (reader !== undefined) {
    const timer = setTimeout(() => abort.abort(), SILENCE_MAX);
    const chunk = await reader.read().catch(() => undefined);
    clearTimeout(timer);
    if (chunk === undefined || chunk.done) return;
    socket.heard = Date.now();
    const lines = (text + decoder.decode(chunk.value, { stream: true })).split("\n");
    text = lines.pop() ?? "";
    for (const line of lines) {
      if (line.startsWith("id: ")) event.id = line.slice(4);
      if (line.startsWith("event: ")) event.type = line.slice(7);
      if (line.startsWith("data: ")) event.data += line.slice(6);
      if (line !== "" || event.data === "") continue;
      if (event.type === "error") throw new QuorateError("no-json", event.data, "unknown");
      yield event;
      event = { id: "", type: "", data: "" };
    }
  }
}

function aborted(signal: AbortSignal): Promise<unknown> {
  return new Promise((resolve) => signal.addEventListener("abort", resolve));
}

function sleep(milliseconds: number, signal: AbortSignal | undefined): Promise<void> {
  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", wake);
      resolve();
    };
    const timer = setTimeout(wake, signal?.aborted ? 0 : milliseconds);
    signal?.addEventListener("abort", wake);
  });
}

function randomDigits(): string {
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

// Differences between Node.js and browsers.

interface NodeJsResponse {
  statusCode: number;
  headers: Record<string, string>;
  on(event: "data" | "end" | "error", listener: (value: Uint8Array) => void): void;
}

interface NodeJsHttps {
  request(
    url: string,
    options: object,
    respond: (response: NodeJsResponse) => void,
  ): { on(event: "error", listener: (error: unknown) => void): void; end(body: string): void };
}

const platform = globalThis as unknown as {
  process?: {
    versions?: { node?: string };
    on?(event: string, listener: () => void): void;
    getBuiltinModule?(name: "node:https"): NodeJsHttps;
  };
  addEventListener?(event: string, listener: (event: { persisted: boolean }) => void): void;
  /** Streams by server. All generated clients of a page share the browser's connections. */
  quorateServers?: Map<string, { streams: number; multiplexes?: Promise<boolean> | undefined }>;
};
const isPage = "isSecureContext" in platform && platform.process?.versions?.node === undefined;

/** The `fetch` of Node.js has no options for TLS. */
function fetchWithTls(url: string, options: object, body: string): Promise<globalThis.Response> {
  const https = platform.process?.getBuiltinModule?.("node:https");
  if (https === undefined) {
    const message = "`ca` and `serverName` need Node.js 20.16; or set NODE_EXTRA_CA_CERTS";
    throw new AttemptFailure("tls", message, "call", true);
  }
  return new Promise((resolve, reject) => {
    const request = https.request(url, options, (response) => {
      const { statusCode: status, headers } = response;
      const stream = new ReadableStream<Uint8Array>({
        start(controller) {
          response.on("data", (chunk) => controller.enqueue(chunk));
          response.on("end", () => controller.close());
          response.on("error", (error) => controller.error(error));
        },
      });
      try {
        resolve(new globalThis.Response(status === 204 ? null : stream, { status, headers }));
      } catch (error) {
        reject(error);
      }
    });
    request.on("error", reject);
    request.end(body);
  });
}

/** Counts a stream until `signal` ends it. Fails if the stream would block the calls of the page. */
async function reservePageConnection(
  url: string,
  signal: AbortSignal,
  probe: () => Promise<boolean>,
): Promise<void> {
  const { location } = platform as { location?: { href: string } };
  const { origin, protocol } = new URL(url, location?.href);
  platform.quorateServers ??= new Map();
  const server = platform.quorateServers.get(origin) ?? { streams: 0 };
  platform.quorateServers.set(origin, server);
  if (server.streams >= PAGE_STREAMS_MAX) {
    // Browsers use HTTP/2 only with TLS.
    server.multiplexes ??= protocol === "https:" ? probe() : Promise.resolve(false);
    const multiplexes = await server.multiplexes.catch((error) => {
      server.multiplexes = undefined;
      throw error;
    });
    if (!multiplexes) {
      const message =
        `a page can have ${PAGE_STREAMS_MAX} streams to ${origin}; run all subscriptions in one ` +
        "`session()` and read its `requests()`, or use a proxy with HTTP/2";
      throw new AttemptFailure("too-many-streams", message, "node", true);
    }
  }
  if (signal.aborted) return;
  server.streams += 1;
  signal.addEventListener("abort", () => {
    server.streams -= 1;
  });
}

const openSessions = new Set<ClusterLink>();
let watchesExit = false;

function closeAtExit(link: ClusterLink): void {
  openSessions.add(link);
  if (watchesExit) return;
  watchesExit = true;
  const closeAll = () => {
    for (const session of openSessions) session.close().catch(() => {});
  };
  platform.process?.on?.("beforeExit", closeAll);
  platform.addEventListener?.("pagehide", (event) => event.persisted || closeAll());
}

// Numbers. `JSON.parse` and `JSON.stringify` would round integers above 2^53.

/** A type of the module, as far as it tells integers from floats. `wide` may exceed 2^53. */
type JsonShape =
  | "any"
  | "null"
  | "boolean"
  | "string"
  | "float"
  | "integer"
  | "wide"
  | ["constant", string]
  | ["named", string]
  | ["list", JsonShape]
  | ["tuple", JsonShape[]]
  | ["union", JsonShape[]]
  | ["object", [name: string, shape: JsonShape, isRequired: boolean][], others?: JsonShape];

/** True if wide integers have the type `bigint`. */
const EXACT: boolean = false;
const SHAPES: Record<string, JsonShape> = {};

function shapeOf(name: string): JsonShape {
  return SHAPES[name] ?? "any";
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

function has(object: Record<string, unknown>, name: string): boolean {
  return Object.getOwnPropertyDescriptor(object, name) !== undefined && object[name] !== undefined;
}

/** Parses JSON. Every integer becomes a `bigint`. */
function parse(text: string): unknown {
  const mark = randomDigits();
  const marked = text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g, (token) =>
    /^(0|-?[1-9]\d*)$/.test(token) ? `"${mark}${token}"` : token,
  );
  try {
    return JSON.parse(marked, (_, value) =>
      typeof value === "string" && value.startsWith(mark) ? BigInt(value.slice(32)) : value,
    );
  } catch {
    throw new QuorateError("http", `the response is not JSON: ${text}`, "unknown");
  }
}

/** Gives each integer of a parsed value the type that the module declares. `applied` is for errors. */
function decode(value: unknown, declared: JsonShape, applied: "yes" | "no" = "yes"): unknown {
  const shape = select(value, declared);
  if (typeof value === "bigint") {
    const isSafe = Number.isSafeInteger(Number(value));
    if (shape === "float" || (isSafe && !(EXACT && shape === "wide"))) return Number(value);
    if (EXACT) return value;
    throw largeNumber(value, applied);
  }
  const part = (item: unknown, key: number | string) => decode(item, partOf(shape, key), applied);
  if (Array.isArray(value)) return value.map(part);
  if (!isObject(value)) return value;
  return Object.fromEntries(Object.entries(value).map(([name, it]) => [name, part(it, name)]));
}

/** Writes JSON. `applied` is for errors. */
function encode(given: unknown, declared: JsonShape, applied: QuorateError["applied"]): string {
  const { toJSON } = (isObject(given) ? given : {}) as { toJSON?: unknown };
  const value: unknown = typeof toJSON === "function" ? toJSON.call(given) : given;
  const shape = select(value, declared);
  if (typeof value === "bigint") return String(value);
  if (typeof value === "number") {
    if (!Number.isFinite(value)) {
      throw new QuorateError("invalid-payload", `JSON has no number ${value}`, applied);
    }
    if (!Number.isInteger(value)) return String(value);
    if (shape === "integer" || shape === "wide") {
      if (!Number.isSafeInteger(value)) throw largeNumber(value, applied);
      return String(value);
    }
    // These forms tell the module that the number is a float.
    if (!Number.isSafeInteger(value)) return value.toExponential();
    if (shape === "float" && Object.is(value, -0)) return "-0.0";
    return EXACT && shape === "float" ? `${value}.0` : String(value);
  }
  if (Array.isArray(value)) {
    return `[${Array.from(value, (item, at) => encode(item, partOf(shape, at), applied))}]`;
  }
  if (!isObject(value)) return JSON.stringify(value) ?? "null";
  const fields = Object.entries(value)
    .filter(([, it]) => it !== undefined && typeof it !== "function")
    .map(([name, it]) => `${JSON.stringify(name)}:${encode(it, partOf(shape, name), applied)}`);
  return `{${fields}}`;
}

function largeNumber(value: number | bigint, applied: QuorateError["applied"]): QuorateError {
  const remedy = EXACT ? "pass a `bigint`" : "`quorate generate ts --exact` uses `bigint`";
  const message = `the integer ${value} is too large for a \`number\`; ${remedy}`;
  return new QuorateError("large-number", message, applied);
}

/** Returns the shape of an item or a field. */
function partOf(shape: JsonShape, key: number | string): JsonShape {
  if (typeof shape === "string") return "any";
  if (shape[0] === "list") return shape[1];
  if (shape[0] === "tuple") return shape[1][Number(key)] ?? "any";
  if (shape[0] !== "object") return "any";
  return shape[1].find(([name]) => name === key)?.[1] ?? shape[2] ?? "any";
}

/** Follows names, and returns the variant of a union that describes `value` best. */
function select(value: unknown, shape: JsonShape): JsonShape {
  if (typeof shape === "string") return shape;
  if (shape[0] === "named") return select(value, shapeOf(shape[1]));
  if (shape[0] !== "union") return shape;
  const find = (isStrict: boolean) => shape[1].find((variant) => fits(value, variant, isStrict));
  return select(value, find(true) ?? find(false) ?? "any");
}

/** Without `isStrict`, unknown fields and the kind of a number do not matter. */
function fits(value: unknown, shape: JsonShape, isStrict: boolean): boolean {
  const isNumber = typeof value === "number" || typeof value === "bigint";
  if (shape === "any") return true;
  if (shape === "null") return value === null;
  if (shape === "float") return isStrict ? typeof value === "number" : isNumber;
  if (shape === "integer" || shape === "wide") {
    if (!isNumber || !isStrict) return isNumber;
    if (Object.is(value, -0)) return false;
    if (shape === "wide" && typeof value === "bigint") return true;
    return Number.isSafeInteger(Number(value)) && !(EXACT && shape === "wide");
  }
  if (typeof shape === "string") return typeof value === shape;
  if (shape[0] === "constant") return value === shape[1];
  if (shape[0] === "named") return fits(value, shapeOf(shape[1]), isStrict);
  if (shape[0] === "union") return shape[1].some((variant) => fits(value, variant, isStrict));
  if (shape[0] !== "object") {
    if (!Array.isArray(value)) return false;
    if (shape[0] === "tuple" && shape[1].length !== value.length) return false;
    return value.every((item, at) => fits(item, partOf(shape, at), isStrict));
  }
  if (!isObject(value)) return false;
  const [, fields, others] = shape;
  const unknown = Object.keys(value).filter(
    (key) => has(value, key) && !fields.some(([name]) => name === key),
  );
  return (
    fields.every(([name, , isRequired]) => !isRequired || has(value, name)) &&
    fields.every(([name, field]) => !has(value, name) || fits(value[name], field, isStrict)) &&
    unknown.every((key) => (others === undefined ? !isStrict : fits(value[key], others, isStrict)))
  );
}
