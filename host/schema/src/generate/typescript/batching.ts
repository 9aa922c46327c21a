// Sends the calls that wait at the same moment in one request. No call waits for a timer.
//
// A call is in its queue from its beginning to its outcome. Each of its attempts first *waits* for
// its token, is then *ready*, and is at last *under way* in a request. Between two attempts, the
// call has none.
//
// Commands have numbers. An ordered command names the nearest earlier one that is still in the
// queue, and the cluster runs it only after that one. So it need not wait for a response. Commands
// also have idempotency keys until the cluster is known to take numbers.

import { CallRequest, type CallResult, type RequestOwner } from "./call-request.ts";
import { randomDigits } from "./platform.ts";
import { AttemptFailure } from "./errors.ts";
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
const GATHERED_CHARS_MAX = 16_000;
/** Further calls wait in the client. */
const SENT_CALLS_MAX = 1024;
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
  /** All requests that have carried the call. */
  readonly requests: CallRequest[];
  /** The outcome that an overdue request has brought between two attempts. */
  outcome: CallResult | undefined;
}

interface CallAttempt {
  isReady: boolean;
  token: string | undefined;
  /** Is set while the attempt is under way. */
  request: CallRequest | undefined;
  resolve(result: CallResult): void;
}

/** The last call before the present one that has a request. */
interface EarlierCall {
  readonly number: number;
  readonly request: CallRequest;
}

/** The queries of a client, its ordered commands, or its other commands. */
class CallQueue implements RequestOwner {
  readonly link: ClusterLink;
  readonly kind: RequestOwner["kind"];
  /** In the order of their numbers. */
  private readonly pending = new Set<QueuedCall>();
  private sequence = "";
  private lastNumber = 0;
  private idleSince = 0;
  private openRequests = 0;
  private isScheduled = false;
  /** One timer for all deadlines is much cheaper than one for each. */
  private timer: { at: number; handle: ReturnType<typeof setTimeout> } | undefined;

  constructor(link: ClusterLink, kind: CallQueue["kind"]) {
    this.link = link;
    this.kind = kind;
  }

  add(path: string, body: string, key: string, retries: CallRetries): QueuedCall {
    const now = Date.now();
    if (this.pending.size === 0 && now - this.idleSince > SEQUENCE_PAUSE_MAX) {
      this.sequence = randomDigits();
    }
    // With a date as its number, the cluster can refuse a repeat of any age.
    const number = Math.max(this.lastNumber + 1, 1000 * now);
    const call = {
      path,
      body,
      retries,
      number,
      key,
      attempt: undefined,
      requests: [],
      outcome: undefined,
    };
    this.lastNumber = number;
    this.pending.add(call);
    return call;
  }

  remove(call: QueuedCall): void {
    this.pending.delete(call);
    for (const request of call.requests) request.leave(call);
    this.schedule();
    if (this.pending.size > 0) return;
    this.idleSince = Date.now();
    clearTimeout(this.timer?.handle);
    this.timer = undefined;
  }

  /** Makes one attempt at a call. */
  send(
    call: QueuedCall,
    token: string | undefined | Promise<string | undefined>,
  ): Promise<CallResult> {
    return new Promise((resolve) => {
      const attempt: CallAttempt = {
        isReady: false,
        token: undefined,
        request: undefined,
        resolve,
      };
      const begin = (known: string | undefined) => {
        attempt.isReady = true;
        attempt.token = known;
        this.schedule();
      };
      const fail = (error: unknown) => call.attempt === attempt && this.finish(call, { error });
      call.attempt = attempt;
      this.expireAt(call.retries.deadline);
      if (typeof token === "object") token.then(begin, fail);
      else begin(token);
      if (call.outcome !== undefined) this.finish(call, call.outcome);
    });
  }

  /** Ends the present attempt of a call without a result. */
  giveUp(call: QueuedCall): void {
    const { request, isReady } = call.attempt ?? {};
    const cause = isReady ? "earlier calls have not ended" : "there is no token or session yet";
    const message = request ? `${request.url} does not answer` : cause;
    this.finish(call, { error: new AttemptFailure("timeout", message, "attempt", !request) });
  }

  sequenceParams(): string {
    const [oldest] = this.pending;
    return `?sequence=${this.sequence}&pending=${oldest?.number}`;
  }

  receive(request: CallRequest, call: QueuedCall, result: CallResult): void {
    if (call.attempt?.request === request) this.finish(call, result);
    else if (endsCall(result)) {
      call.outcome = result;
      this.finish(call, result);
    }
  }

  release(): void {
    this.openRequests -= 1;
    this.schedule();
  }

  private finish(call: QueuedCall, result: CallResult): void {
    call.attempt?.resolve(result);
    call.attempt = undefined;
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

  /** Puts the attempts that are ready into requests, and sends these. */
  private flush(): void {
    this.isScheduled = false;
    const isOrdered = this.kind === "ordered";
    const gathers = this.link.gathers(this.link.node);
    let filling: CallRequest | undefined;
    let earlier: EarlierCall | undefined;
    const sendFilling = () => {
      if (filling !== undefined) this.start(filling);
      filling = undefined;
    };
    let count = 0;
    for (const call of this.pending) {
      if (++count > SENT_CALLS_MAX) break;
      if (isOrdered && this.openRequests >= ORDERED_REQUESTS_MAX) return;
      const { attempt, number } = call;
      if (attempt?.request !== undefined) {
        // The commands of a request follow each other without a gap.
        if (isOrdered) sendFilling();
        earlier = { number, request: attempt.request };
        continue;
      }
      const isNumbered = this.isNumbered(call, gathers);
      if (!attempt?.isReady || !this.mayFollow(earlier, attempt, isNumbered)) {
        if (isOrdered) break;
        continue;
      }
      const chars = call.path.length + call.key.length + call.body.length;
      const isShared = isNumbered || (gathers && isPlainKey(call.key));
      if (!isShared || !fitsInto(filling, attempt, chars, isNumbered)) sendFilling();
      const after = isNumbered ? (earlier?.number ?? 0) : undefined;
      const request = filling ?? new CallRequest(this, attempt.token, after);
      request.calls.push(call);
      request.chars += chars;
      filling = request;
      earlier = { number, request };
      if (!isShared || request.chars > GATHERED_CHARS_MAX) sendFilling();
    }
    const openMax = this.pending.size < MANY_CALLS ? OPEN_REQUESTS_MAX : OPEN_REQUESTS_MAX / 2;
    if (this.openRequests < openMax) sendFilling();
  }

  private isNumbered({ key, retries }: QueuedCall, gathers: boolean): boolean {
    if (this.kind === "queries") return false;
    // Only its number can tell if such a command was applied.
    if (key === "" && retries.applied === "unknown") return true;
    return gathers && isPlainKey(key) && this.link.hasSequences !== false;
  }

  /** Tells if an attempt can be sent while an earlier call is still under way. */
  private mayFollow(earlier: EarlierCall | undefined, { token }: CallAttempt, isNumbered: boolean) {
    if (this.kind !== "ordered" || earlier === undefined) return true;
    const { request } = earlier;
    // Each user has sequences of its own, and another token may be another user.
    const isSameWay = request.node === this.link.node && request.token === token;
    return isNumbered && request.after !== undefined && isSameWay;
  }

  private start(request: CallRequest): void {
    const hasNumbers = request.after !== undefined && this.link.hasSequences === true;
    const needsKeys = this.kind !== "queries" && !hasNumbers;
    for (const call of request.calls) {
      call.retries.node = request.node;
      // The cluster remembers keys with this prefix for minutes, and others for hours.
      if (needsKeys && call.retries.applied === "no") call.key ||= `quorate-${randomDigits()}`;
      if (call.attempt !== undefined) call.attempt.request = request;
      call.requests.push(request);
    }
    this.openRequests += 1;
    void request.run();
  }
}

function fitsInto(
  request: CallRequest | undefined,
  { token }: CallAttempt,
  chars: number,
  isNumbered: boolean,
): boolean {
  if (request === undefined || request.calls.length === GATHERED_CALLS_MAX) return false;
  const isSameKind = request.token === token && (request.after !== undefined) === isNumbered;
  return isSameKind && request.chars + chars <= GATHERED_CHARS_MAX;
}

/** Tells if no further attempt could change a result. */
function endsCall(result: CallResult): boolean {
  if ("text" in result || !(result.error instanceof AttemptFailure)) return true;
  return result.error.scope === "call" && !result.error.needsToken;
}

/** Tells if a key means the same in JSON as in a header. */
function isPlainKey(key: string): boolean {
  return key === key.trim() && /^[ -~]*$/.test(key);
}

export { CallQueue, type QueuedCall };
