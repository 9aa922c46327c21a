// Sends the calls that wait at the same moment in one request. No call waits for a timer.
//
// Commands have numbers. The cluster keeps their order, so one need not wait for the response to
// another. They also have idempotency keys until the cluster is known to take numbers.

import { randomDigits } from "./environment.ts";
import { AttemptFailure, connectionFailure, problem, QuorateError } from "./errors.ts";
import type { ClusterLink } from "./link.ts";
import type { CallRetries } from "./retries.ts";
import { SILENCE_MAX } from "./streams.ts";

/** With this many open requests, further calls wait until one ends, or until they fill another. */
const OPEN_REQUESTS_MAX = 4;
/** With this many calls, the limit is halved: a request costs as much as a hundred calls. */
const MANY_CALLS = 64;
/** Requests overtake each other, so more of them would only cause repeats. */
const ORDERED_REQUESTS_MAX = 8;
const GATHERED_CALLS_MAX = 128;
/** Limit for paths, keys and bodies. In UTF-8, a request stays below the limit for a user. */
const GATHERED_CHARS_MAX = 18_000;
/** Further calls wait in the client. */
const SENT_CALLS_MAX = 1024;
/** Time for which a node that takes no gathered calls gets none, in milliseconds. */
const ALONE_TIME = 60_000;
/**
 * A sequence ends after this pause, in milliseconds. So the copies of a process that was saved and
 * restored, as on some serverless hosts, do not share one.
 */
const SEQUENCE_PAUSE_MAX = 60_000;

/** A command or query, from its beginning to its outcome. */
interface QueuedCall {
  readonly path: string;
  readonly body: string;
  readonly retries: CallRetries;
  readonly number: number;
  /** Empty for a query, and for a command that only its number identifies. */
  key: string;
  attempt: CallAttempt | undefined;
  /** Log index of the result. */
  index: number;
}

interface CallAttempt {
  /** The attempt is ready once the token is known. */
  isReady: boolean;
  token: string | undefined;
  /** The request that carries the attempt. */
  request: CallRequest | undefined;
  resolve(text: string): void;
  reject(error: unknown): void;
}

interface CallRequest {
  readonly node: number;
  readonly token: string | undefined;
  /** `undefined` if no call is numbered. Otherwise the number of the call before the first one. */
  readonly after: number | undefined;
  readonly calls: QueuedCall[];
  unanswered: number;
  readonly abort: AbortController;
}

/** The queries of a client, its ordered commands, or its other commands. */
class CallQueue {
  private readonly link: ClusterLink;
  private readonly kind: "queries" | "ordered" | "unordered";
  /** In the order of their numbers. */
  private readonly pending = new Set<QueuedCall>();
  private sequence = "";
  private numbers = 0;
  private idleSince = 0;
  private open = 0;
  private isScheduled = false;
  /** One timer for all attempts is much cheaper than one for each. */
  private timer: { at: number; handle: ReturnType<typeof setTimeout> } | undefined;

  constructor(link: ClusterLink, kind: CallQueue["kind"]) {
    this.link = link;
    this.kind = kind;
  }

  add(path: string, body: string, key: string, retries: CallRetries): QueuedCall {
    if (this.pending.size === 0 && Date.now() - this.idleSince > SEQUENCE_PAUSE_MAX) {
      this.sequence = randomDigits();
    }
    const call = { path, body, retries, number: ++this.numbers, key, attempt: undefined, index: 0 };
    this.pending.add(call);
    return call;
  }

  remove(call: QueuedCall): void {
    this.pending.delete(call);
    this.schedule();
    if (this.pending.size > 0) return;
    this.idleSince = Date.now();
    clearTimeout(this.timer?.handle);
    this.timer = undefined;
  }

  /** Sends a call once, and returns the JSON of its result. */
  send(call: QueuedCall, token: string | undefined | Promise<string | undefined>): Promise<string> {
    return new Promise((resolve, reject) => {
      const attempt: CallAttempt = {
        isReady: false,
        token: undefined,
        request: undefined,
        resolve,
        reject,
      };
      const begin = (known: string | undefined) => {
        attempt.isReady = true;
        attempt.token = known;
        this.schedule();
      };
      call.attempt = attempt;
      this.expireAt(call.retries.deadline);
      if (typeof token !== "object") return begin(token);
      token.then(begin, (error) => call.attempt === attempt && this.finish(call, { error }));
    });
  }

  /** Ends the present attempt of a call without a result. */
  giveUp(call: QueuedCall): void {
    const { request, isReady } = call.attempt ?? {};
    const cause = isReady ? "earlier calls have not ended" : "there is no token or session yet";
    const message = request ? `${this.link.urlOf(request.node)} does not answer` : cause;
    this.finish(call, { error: new AttemptFailure("timeout", message, "attempt", !request) });
    if (request?.unanswered === 0) request.abort.abort();
  }

  private finish(call: QueuedCall, result: string | { error: unknown }): void {
    const { attempt } = call;
    call.attempt = undefined;
    if (attempt?.request !== undefined) attempt.request.unanswered -= 1;
    if (typeof result === "string") attempt?.resolve(result);
    else attempt?.reject(result.error);
  }

  private expireAt(at: number): void {
    if (this.timer !== undefined && this.timer.at <= at) return;
    clearTimeout(this.timer?.handle);
    const expire = () => {
      this.timer = undefined;
      let next = Infinity;
      for (const call of this.pending) {
        const deadline = call.attempt ? call.retries.deadline : Infinity;
        if (deadline <= Date.now()) this.giveUp(call);
        else next = Math.min(next, deadline);
      }
      if (next < Infinity) this.expireAt(next);
    };
    // `setTimeout` would end a very long time at once.
    this.timer = { at, handle: setTimeout(expire, Math.min(at - Date.now(), SILENCE_MAX)) };
  }

  private schedule(): void {
    if (this.isScheduled) return;
    this.isScheduled = true;
    void Promise.resolve().then(() => this.flush());
  }

  /** Puts the calls that are ready into requests, and sends these. */
  private flush(): void {
    this.isScheduled = false;
    const { node } = this.link;
    const gathers = this.link.gathers(node);
    let filling: CallRequest | undefined;
    /** The number and the request of the last call that is under way. */
    let before: [number, CallRequest] | undefined;
    let [count, chars] = [0, 0];
    for (const call of this.pending) {
      if (++count > SENT_CALLS_MAX) break;
      if (this.kind === "ordered" && this.open >= ORDERED_REQUESTS_MAX) return;
      const { attempt } = call;
      if (attempt?.request !== undefined) {
        if (this.kind === "ordered" && filling !== undefined) {
          void this.exchange(filling);
          filling = undefined;
        }
        before = [call.number, attempt.request];
        continue;
      }
      const isNumbered = this.isNumbered(call, gathers);
      if (!attempt?.isReady || (before && !this.mayFollow(before[1], attempt, isNumbered))) {
        if (this.kind === "ordered") break;
        continue;
      }
      const size = call.path.length + call.key.length + call.body.length;
      const isShared = isNumbered || (gathers && isPlainKey(call.key));
      chars += size;
      if (
        filling === undefined ||
        !isShared ||
        chars > GATHERED_CHARS_MAX ||
        filling.calls.length === GATHERED_CALLS_MAX ||
        filling.token !== attempt.token ||
        (filling.after !== undefined) !== isNumbered
      ) {
        if (filling !== undefined) void this.exchange(filling);
        const after = isNumbered ? (before?.[0] ?? 0) : undefined;
        filling = {
          node,
          token: attempt.token,
          after,
          calls: [],
          unanswered: 0,
          abort: new AbortController(),
        };
        chars = isShared ? size : Infinity;
      }
      filling.calls.push(call);
      before = [call.number, filling];
    }
    const openMax = this.pending.size < MANY_CALLS ? OPEN_REQUESTS_MAX : OPEN_REQUESTS_MAX / 2;
    if (filling !== undefined && (this.open < openMax || chars > GATHERED_CHARS_MAX)) {
      void this.exchange(filling);
    }
  }

  private isNumbered({ key, retries }: QueuedCall, gathers: boolean): boolean {
    if (this.kind === "queries") return false;
    // Only its number can tell if such a command was applied.
    if (key === "" && retries.applied === "unknown") return true;
    const gains = key === "" || (this.kind === "ordered" && isPlainKey(key));
    return gains && gathers && this.link.hasSequences !== false;
  }

  /** Tells if an attempt can be sent while the call before it is still under way in `request`. */
  private mayFollow(request: CallRequest, { token }: CallAttempt, isNumbered: boolean): boolean {
    if (this.kind !== "ordered") return true;
    // Each user has sequences of its own, and another token may be another user.
    const isSameWay = request.node === this.link.node && request.token === token;
    return isNumbered && request.after !== undefined && isSameWay;
  }

  private async exchange(request: CallRequest): Promise<void> {
    const { node, after, calls } = request;
    const needsKeys = this.kind !== "queries" && (after === undefined || !this.link.hasSequences);
    for (const call of calls) {
      call.retries.node = node;
      // The cluster remembers keys with this prefix for minutes, and others for hours.
      if (needsKeys && call.retries.applied === "no") call.key ||= `quorate-${randomDigits()}`;
      if (call.attempt !== undefined) call.attempt.request = request;
    }
    request.unanswered = calls.length;
    this.open += 1;
    const timer = setTimeout(() => request.abort.abort(), SILENCE_MAX);
    let error: unknown;
    try {
      const [first] = calls;
      if (first && calls.length === 1 && after === undefined) await this.alone(request, first);
      else await this.together(request);
      if (request.unanswered > 0) throw new Error("the response lacks the result");
    } catch (cause) {
      const isKnown = cause instanceof AttemptFailure || cause instanceof QuorateError;
      error = isKnown ? cause : connectionFailure(this.link.urlOf(node), cause);
    }
    clearTimeout(timer);
    for (const call of calls) if (call.attempt?.request === request) this.finish(call, { error });
    this.open -= 1;
    this.schedule();
  }

  private post(request: CallRequest, path: string, key: string, body: string) {
    const { node, token, abort } = request;
    return this.link.postCall(node, path, key, this.kind !== "queries", token, body, abort.signal);
  }

  private async alone(request: CallRequest, call: QueuedCall): Promise<void> {
    const response = await this.post(request, call.path, call.key, call.body);
    const text = await response.text();
    if (!response.ok) throw problem(response.status, text, response.headers.get("retry-after"));
    if (call.attempt?.request !== request) return;
    call.index = Number(response.headers.get("quorate-index"));
    this.finish(call, text);
  }

  private async together(request: CallRequest): Promise<void> {
    const { node, calls } = request;
    let { after } = request;
    const [oldest] = this.pending;
    const params =
      after === undefined ? "" : `?sequence=${this.sequence}&pending=${oldest?.number}`;
    const entries = calls.map(({ path, number, key, body }) => {
      let fields = `${key && `,"key":${JSON.stringify(key)}`}${body && `,"body":${body}`}`;
      if (after !== undefined) {
        fields += `,"number":${number}${this.kind === "ordered" ? `,"after":${after}` : ""}`;
        after = number;
      }
      return `{"path":${JSON.stringify(path)}${fields}}`;
    });
    const response = await this.post(request, `/v1/calls${params}`, "", `[${entries}]`);
    if (response.ok) {
      await this.readResults(request, response);
      // A proxy may answer unknown paths with a page.
      const isOfNode = response.headers.get("content-type") === "application/x-ndjson";
      if (request.unanswered > 0 && !isOfNode) this.link.sendAlone(node, ALONE_TIME);
      return;
    }
    const { status, headers } = response;
    const failure = problem(status, await response.text(), headers.get("retry-after"));
    const isTooLarge = status === 413 && calls.length === 1;
    if (status >= 500 || [401, 412, 429].includes(status) || isTooLarge) throw failure;
    // The node is too old, or a proxy lacks the path. Alone, each call gets its own error.
    this.link.sendAlone(node, ALONE_TIME);
    throw new AttemptFailure(failure.type, failure.message, "attempt", true);
  }

  /** Gives each line of a response to its call. */
  private async readResults(request: CallRequest, response: globalThis.Response) {
    const reader = response.body?.getReader();
    const decoder = new TextDecoder();
    let rest = "";
    for (let chunk = await reader?.read(); chunk?.done === false; chunk = await reader?.read()) {
      const lines = decoder.decode(chunk.value, { stream: true }).split("\n");
      lines[0] = rest + lines[0];
      rest = lines.pop() ?? "";
      for (const line of lines) {
        // `JSON.parse` would round the large numbers of the body.
        const head = /^{"call":(\d+),"status":(\d+),(?:"index":"(\d+)",)?.*?"body":/.exec(line);
        const call = request.calls[Number(head?.[1])];
        if (head === null || call?.attempt?.request !== request) continue;
        const [status, text] = [Number(head[2]), line.slice(head[0].length, -1)];
        call.index = Number(head[3]);
        this.finish(call, status === 200 ? text : { error: failureOf(status, text) });
      }
    }
  }
}

/** Tells if a key means the same in JSON as in a header. */
function isPlainKey(key: string): boolean {
  return /^[!-~]*$/.test(key);
}

/** Decoding the fields of an error can fail too, and must not end the other calls. */
function failureOf(status: number, text: string): unknown {
  try {
    return problem(status, text);
  } catch (error) {
    return error;
  }
}

export { CallQueue };
