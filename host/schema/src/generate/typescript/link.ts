// Sends calls to one node after the other, and keeps a session.
//
// A link has no session until its first stream. While that stream is *opening*, commands wait,
// because they belong to the session. The session then outlasts any number of connections: each new
// one continues after the last event that was handled. After `close`, the next stream begins a new
// session.

import type { Options, QuorateClientOptions, QuorateStreamOptions } from "./client.ts";
import {
  aborted,
  closeAtExit,
  fetchWithTls,
  isPage,
  openSessions,
  randomDigits,
  reservePageConnection,
  sleep,
} from "./platform.ts";
import {
  AttemptFailure,
  connectionFailure,
  problem,
  QuorateError,
  silenceFailure,
} from "./errors.ts";
import { CallQueue } from "./batching.ts";
import { CallRetries, growingPatience, RequestPatience, TIMEOUT } from "./retries.ts";
import { decode, encode, parse, SHAPES, shapeOf } from "./shapes.ts";
import { type EventSocket, SILENCE_MAX, serverSentEvents } from "./streams.ts";
import type { ClientTokens, PendingToken } from "./tokens.ts";

/** No node takes more. On a slow network, its refusal would come too late. */
const BODY_BYTES_MAX = 4 << 20;
/** Time limit for closing a session, in milliseconds. */
const CLOSE_TIME_MAX = 3_000;
/** An acknowledgement is an entry of the log, and covers all earlier requests. A node sends 10 ahead. */
const WORKER_ACKNOWLEDGES_EVERY = 5;
/** Time for which the cluster keeps a session without a stream, in milliseconds. */
const SESSION_TIMEOUT = 90_000;

/** Options of a call, with one that only a store sets. */
interface LinkOptions extends Options {
  /** The user who has made the command. */
  $user?: string | undefined;
}

/** The nodes of a cluster, and a session with it. */
class ClusterLink {
  readonly urls: string[];
  /** The partition that the nodes must be, such as `2 of 4`. Empty if any will do. */
  readonly place: string;
  readonly tokens: ClientTokens;
  readonly patience = new RequestPatience();
  /** True if the session is that of a worker for typed jobs. */
  isWorker = false;
  private readonly options: QuorateClientOptions;
  /** Position in `urls` of the node that is asked next. */
  node = 0;
  /** Tells if numbered commands reach the cluster. `undefined` until one has. */
  hasSequences: boolean | undefined;
  private capabilities = "";
  /** Value of the header `Quorate-Session`. Empty before the first stream. */
  private session = "";
  /** Is set while the session opens. */
  private opening: Promise<unknown> | undefined;
  private closing: Promise<void> | undefined;
  /** Each of these stops one loop of `requests`. */
  private readonly loops = new Set<AbortController>();
  private readonly queries = new CallQueue(this, "queries");
  private readonly ordered = new CallQueue(this, "ordered");
  private readonly unordered = new CallQueue(this, "unordered");
  private readonly aloneUntil = new Map<string, number>();

  constructor(urls: string[], options: QuorateClientOptions, tokens: ClientTokens, place: string) {
    this.urls = urls;
    this.place = place;
    this.options = options;
    this.tokens = tokens;
  }

  /** Returns a link to the same nodes, for a new session. */
  fork(capabilities: Record<string, string>): ClusterLink {
    const link = new ClusterLink(this.urls, this.options, this.tokens, this.place);
    const pairs = Object.entries(capabilities).map(([name, value]) => `${name}=${value}`);
    link.capabilities = pairs.join(", ") || this.capabilities;
    link.node = this.node;
    link.hasSequences = this.hasSequences;
    return link;
  }

  urlOf(node: number): string {
    return this.urls[node % this.urls.length] ?? "";
  }

  /** Returns the time in which a stream must open, after so many attempts were too slow. */
  openingTime(silences: number): number {
    // A worker has only seconds to continue its session, also behind a balancer.
    return this.urls.length > 1 || this.isWorker ? growingPatience(silences) : SILENCE_MAX;
  }

  /** Tells if a node takes several calls in one request. */
  gathers(node: number): boolean {
    return Date.now() >= (this.aloneUntil.get(this.urlOf(node)) ?? 0);
  }

  sendAlone(node: number, milliseconds: number): void {
    this.aloneUntil.set(this.urlOf(node), Date.now() + milliseconds);
  }

  async call(path: string, content: unknown, options: LinkOptions): Promise<unknown> {
    // Another process may have used the caller's key.
    const applied = options.key ? "unknown" : "no";
    const body = content === undefined ? "" : encode(content, shapeOf(`command${path}`), applied);
    // The cluster remembers numbers for minutes, and keys for hours.
    const key = options.key || ((options.timeout ?? TIMEOUT) <= 240_000 ? "" : randomDigits());
    const queue = (options.ordered ?? this.options.ordered ?? true) ? this.ordered : this.unordered;
    const text = await this.exchange(queue, `/v1/call${path}`, body, key, options, applied);
    return decode(parse(text), SHAPES[`response${path}`] ?? shapeOf("response"));
  }

  async ask(path: string, content: unknown, options: Options): Promise<unknown> {
    const body = content === undefined ? "" : encode(content, shapeOf(`query${path}`), "no");
    const text = await this.exchange(this.queries, `/v1/query${path}`, body, "", options, "no");
    return decode(parse(text), SHAPES[`answer${path}`] ?? shapeOf("answer"));
  }

  /** Repeats a command or query until it has an outcome, and returns the JSON of its result. */
  private async exchange(
    queue: CallQueue,
    path: string,
    body: string,
    key: string,
    options: LinkOptions,
    applied: "no" | "unknown",
  ): Promise<string> {
    const { signal, onIndex, $user } = options;
    const { tokens } = this;
    const isQuery = queue === this.queries;
    const retries = new CallRetries(this, options, applied);
    if (signal?.aborted) throw retries.cancelled();
    if (body.length > BODY_BYTES_MAX) {
      throw new QuorateError("too-large", `a call has at most ${BODY_BYTES_MAX} bytes`, applied);
    }
    const call = queue.add(path, body, key, retries);
    const cancel = () => queue.giveUp(call);
    signal?.addEventListener("abort", cancel);
    try {
      let token: PendingToken = tokens.first($user);
      let wasRefused = false;
      for (let attempt = 1; ; attempt += 1) {
        const opening = isQuery ? undefined : this.opening;
        const ready = opening ? Promise.all([token, opening]).then(([known]) => known) : token;
        const result = await queue.send(call, ready);
        if ("text" in result) {
          onIndex?.(result.index);
          return result.text;
        }
        const { error } = result;
        if (!(error instanceof AttemptFailure)) throw error;
        wasRefused = error.needsToken && !wasRefused && tokens.isRenewable;
        if (!wasRefused) {
          await sleep(retries.failed(error, signal), signal);
          if (call.outcome === undefined) retries.checkDeadline();
        }
        if (signal?.aborted) throw retries.cancelled();
        if (isQuery) token = tokens.present(wasRefused);
        else if (wasRefused) token = tokens.renewed(token, attempt === 1);
      }
    } finally {
      signal?.removeEventListener("abort", cancel);
      queue.remove(call);
    }
  }

  /** Sends a request of a queue. */
  async postCall(
    node: number,
    path: string,
    key: string,
    hasCommands: boolean,
    token: string | undefined,
    body: string,
    signal: AbortSignal,
  ): Promise<globalThis.Response> {
    const fields = { "idempotency-key": key, "quorate-session": hasCommands ? this.session : "" };
    const response = await this.request(this.urlOf(node) + path, fields, token, body, signal);
    if (hasCommands && response.ok) {
      if (!response.headers.has("quorate-sequences")) this.hasSequences = false;
      else if (path.startsWith("/v1/calls")) this.hasSequences = true;
      // A proxy may still lack the path for numbered commands.
      else this.hasSequences ||= undefined;
    }
    return response;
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
    this.closing ??= Promise.resolve(this.opening).then(() => this.end(this.session));
    openSessions.delete(this);
    return this.closing;
  }

  private async end(session: string): Promise<void> {
    if (session === "") return;
    const headers = { "quorate-session": session };
    try {
      await this.retry({ timeout: CLOSE_TIME_MAX }, (url, { signal }) =>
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

  /**
   * Returns the data of the session's events, through one connection after the other. `handled` has
   * the id of the last event that the caller has taken.
   */
  async *events(
    command: unknown,
    options: Options & { signal: AbortSignal },
    handled = { id: "" },
  ) {
    if (this.closing !== undefined) {
      await this.closing.catch(() => {});
      this.closing = undefined;
      this.session = "";
    }
    const { signal } = options;
    let unsent = command;
    while (!signal.aborted) {
      const connecting = this.connect(handled.id, options);
      if (this.session === "") {
        const opened = () => {
          if (this.opening === opening) this.opening = undefined;
        };
        const opening: Promise<void> = connecting.then(opened, opened);
        this.opening = opening;
      }
      const socket = await connecting;
      const disconnect = () => socket.abort.abort();
      const before = handled.id;
      signal.addEventListener("abort", disconnect);
      try {
        if (signal.aborted) return;
        closeAtExit(this);
        if (unsent !== undefined) await this.call("", unsent, options);
        unsent = undefined;
        for await (const { id, data } of serverSentEvents(socket)) {
          yield data;
          handled.id = id;
          const number = Number(id.slice(id.lastIndexOf(".") + 1));
          if (this.isWorker && number % WORKER_ACKNOWLEDGES_EVERY !== 0) continue;
          // If this fails, the next connection begins after this event, which acknowledges it too.
          if (!(await this.acknowledge(socket, id))) break;
        }
      } finally {
        signal.removeEventListener("abort", disconnect);
        disconnect();
      }
      this.node += 1;
      if (handled.id === before) await sleep(100, signal);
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
    if (this.session !== "") return this.retry(options, attempt);
    // Only the response names a new session, and without the name it cannot be closed. With
    // capabilities, it would get work until it expires.
    return this.retry(options, attempt, 1000, this.capabilities !== "");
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
   * Tries one node after the other, until one answers or the time is over. A cancelled attempt has
   * `grace` milliseconds to finish. With `isPatient`, each node gets the longest time.
   */
  private async retry<T>(
    options: Options,
    attempt: (url: string, abort: AbortController) => Promise<T>,
    grace = 0,
    isPatient = false,
  ): Promise<T> {
    const { signal } = options;
    const retries = new CallRetries(this, options, "no");
    while (!signal?.aborted) {
      retries.node = this.node;
      const url = this.urlOf(this.node);
      const abort = new AbortController();
      const left = Math.max(retries.deadline - Date.now(), 1);
      const limit = isPatient ? SILENCE_MAX : this.openingTime(retries.silences);
      let timer = setTimeout(() => abort.abort(), Math.min(left, limit));
      const cancel = () => {
        clearTimeout(timer);
        timer = setTimeout(() => abort.abort(), grace);
      };
      signal?.addEventListener("abort", cancel);
      let failure: AttemptFailure;
      try {
        return await attempt(url, abort);
      } catch (error) {
        if (error instanceof AttemptFailure) failure = error;
        else failure = abort.signal.aborted ? silenceFailure(url) : connectionFailure(url, error);
        abort.abort();
        if (error instanceof QuorateError) throw error;
      } finally {
        clearTimeout(timer);
        signal?.removeEventListener("abort", cancel);
      }
      await sleep(retries.failed(failure, signal), signal);
    }
    throw retries.cancelled();
  }

  /** Sends one request, and again after a refused token. Fails unless the status is a success. */
  private async post(
    url: string,
    fields: Record<string, string>,
    body: string,
    signal: AbortSignal,
    { keepalive = false, wasRefused = false } = {},
  ): Promise<globalThis.Response> {
    const { isRenewable } = this.tokens;
    let token = signal.aborted ? undefined : this.tokens.present(wasRefused);
    if (typeof token === "object")
      token = await Promise.race([token, aborted(signal).then(() => "")]);
    if (isRenewable && signal.aborted) {
      const message = "the token function does not return";
      throw Object.assign(new AttemptFailure("timeout", message, "attempt", true), {
        isSilence: true,
      });
    }
    const response = await this.request(url, fields, token, body, signal, keepalive);
    if (response.ok) return response;
    const text = await response.text();
    if (response.status === 401 && isRenewable && !wasRefused) {
      return this.post(url, fields, body, signal, { keepalive, wasRefused: true });
    }
    throw problem(response.status, text, response.headers.get("retry-after"));
  }

  /** Sends one request, without the empty ones of `fields`. */
  private async request(
    url: string,
    fields: Record<string, string>,
    token: string | undefined,
    body: string,
    signal: AbortSignal,
    keepalive = false,
  ): Promise<globalThis.Response> {
    const { ca, serverName } = this.options;
    const headers: Record<string, string> = { "content-type": "application/json" };
    const authorization = token === undefined ? "" : `Bearer ${token}`;
    const all = { ...fields, authorization, "quorate-place": this.place };
    for (const [name, value] of Object.entries(all)) {
      if (/[^\t -\xff]/.test(value.trim())) {
        const message = `the header ${name} has a character that HTTP does not allow`;
        throw new AttemptFailure("invalid-request", message, "call", true);
      }
      if (value !== "") headers[name] = value.trim();
    }
    const request = { method: "POST", headers, signal };
    return (ca ?? serverName) !== undefined && /^https:/i.test(url)
      ? fetchWithTls(url, { ...request, ca, servername: serverName }, body)
      : fetch(url, { ...request, body, keepalive });
  }
}

export { ClusterLink, type LinkOptions };
