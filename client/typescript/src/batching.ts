// Batches the calls that wait at the same moment into one HTTP request.
//
// Say that a program makes two commands without awaiting the first:
//
// 1. `add` puts both calls into a queue, and numbers them, say 7 and 8. The cluster recognises a repeat
//    by this number, together with the random id of the queue's current *sequence* of numbers.
// 2. `send` begins an *attempt* at each call. An attempt is *ready* once its login token is known.
// 3. `flush` packs both attempts into one request. If the commands are *ordered*, the second one says
//    "after 7", and the cluster keeps that order. So 8 can be sent before 7 is answered.
// 4. `receive` takes their results. After a failure, the caller may wait, and then `send` again. A call
//    stays in the queue until it has an *outcome*: a result that no further attempt could change.
//
// Old clusters do not know numbers. So commands also get idempotency keys, until a response shows that
// the cluster takes numbers.
//
// All requests go to the link's current node, except that a flush may *divert* queries (`spreading.ts`).

import { CallRequest, type CallResult, type RequestOwner } from "./call-request.ts";
import type { ClientCall } from "./client-call.ts";
import { AttemptFailure, QuorateError, timeoutFailure } from "./errors.ts";
import type { ClusterLink } from "./link.ts";
import { builtinModule, randomDigits } from "./platform.ts";
import type { CallRetries } from "./retries.ts";
import { QueryBalancer, QueryTrip } from "./spreading.ts";
import { SILENCE_MAX } from "./streams.ts";

/**
 * With this many open requests, further calls wait until one ends, or until they fill a batch. A request
 * is *open* until all its calls have results, or its node has been silent for too long.
 */
const OPEN_REQUESTS_MAX = 4;
/**
 * With this many pending calls, `OPEN_REQUESTS_MAX` is halved, so that batches become larger. That pays
 * off, because the overhead of a request and its log entry equals that of dozens of calls.
 */
const MANY_CALLS = 64;
/**
 * Limit for the open requests with ordered commands, even if their batches are full. More requests
 * would overtake each other, and the cluster refuses a command that arrives before its predecessor.
 */
const ORDERED_REQUESTS_MAX = 8;
const BATCH_CALLS_MAX = 128;
/**
 * Limit for the paths, idempotency keys and bodies of a batch. In UTF-8, this stays below the 64 KiB that
 * nodes take from a signed-in user by default.
 */
const BATCH_CHARS_MAX = 16_000;
/** Only this many of the oldest calls are sent. Further calls wait in the client. */
const SENT_CALLS_MAX = 1024;
/**
 * After this idle time, a queue begins a new sequence, in milliseconds. Some serverless hosts save a
 * process and restore several copies of it, and these copies must not share a sequence.
 */
const SEQUENCE_IDLE_MAX = 60_000;

/**
 * `yield` resolves after Node.js has handled the input that has arrived. `setImmediate` would do the
 * same, but tests often replace that with a fake timer.
 */
const nodeJsScheduler = builtinModule<{ scheduler?: { yield?(): Promise<void> } }>(
  "node:timers/promises",
)?.scheduler;

/** A command or query in one queue. */
interface QueuedCall {
  readonly queue: CallQueue;
  readonly clientCall: ClientCall;
  /**
   * The partition for which the call is meant, such as `2 of 4`. A split changes `link.place`, but not this
   * copy. So the cluster refuses the call, instead of running it on half of the data.
   */
  place: string;
  readonly path: string;
  readonly body: string;
  readonly retries: CallRetries;
  /** The number of the call in its queue's sequence. */
  readonly number: number;
  /** The idempotency key. Empty for a query, and for a command that only its number identifies. */
  key: string;
  /** `undefined` during a backoff, and while the call only keeps its position (see `reserveTurnsAt`). */
  attempt: CallAttempt | undefined;
  /** All requests that have carried the call. */
  readonly requests: CallRequest[];
  /** The outcome, if the request of an earlier attempt has brought it late. */
  outcome: CallResult | undefined;
  /** The error `response-not-kept`, while another request of the call may still bring the response. */
  notKept: CallResult | undefined;
}

interface CallAttempt {
  /** True once the token is known. */
  isReady: boolean;
  token: string | undefined;
  /** Is set while the attempt is in flight. */
  request: CallRequest | undefined;
  resolve(result: CallResult): void;
}

/** During a flush, the nearest earlier ordered command that is in a request. */
interface EarlierCall {
  readonly number: number;
  readonly request: CallRequest;
}

/** The queries of a client, its ordered commands, or its unordered commands. */
class CallQueue implements RequestOwner {
  /** The client's connection to the cluster that gets these calls. */
  readonly link: ClusterLink;
  readonly kind: RequestOwner["kind"];
  /** The calls without an outcome, in the order of their numbers. */
  private pending = new Set<QueuedCall>();
  /** Number of calls that were deleted from this copy of `pending`. */
  private deletions = 0;
  private sequenceId = "";
  private lastNumber = 0;
  /** Time at which the queue last became empty. The first call begins a sequence, whatever the clock says. */
  private idleSince = -Infinity;
  private openRequests = 0;
  /** Is set for queries, if the link has several nodes. */
  private readonly balancer: QueryBalancer | undefined;
  private isFlushScheduled = false;
  /** The request to which the current flush adds calls. */
  private filling: CallRequest | undefined;
  /** Fires at the earliest deadline. One timer for all calls is much cheaper than one for each. */
  private timer: { deadline: number; handle: ReturnType<typeof setTimeout> } | undefined;

  constructor(link: ClusterLink, kind: CallQueue["kind"]) {
    this.link = link;
    this.kind = kind;
    if (kind === "queries" && link.urls.length > 1) this.balancer = new QueryBalancer(link.urls);
  }

  /** Gives a new call its number. The caller must `remove` the call in the end. */
  add(clientCall: ClientCall, retries: CallRetries): QueuedCall {
    const { path, body, key } = clientCall;
    const now = Date.now();
    if (this.pending.size === 0 && now - this.idleSince > SEQUENCE_IDLE_MAX) {
      this.sequenceId = randomDigits();
    }
    // The number is the time in microseconds, or else one more than the last number. So even after the
    // cluster has forgotten the sequence, it can tell a new command from a very late repeat, which it
    // must refuse.
    const number = Math.max(this.lastNumber + 1, 1000 * now);
    const call = {
      queue: this,
      clientCall,
      place: this.link.place,
      path,
      body,
      retries,
      number,
      key,
      attempt: undefined,
      requests: [],
      outcome: undefined,
      notKept: undefined,
    };
    this.lastNumber = number;
    this.pending.add(call);
    return call;
  }

  remove(call: QueuedCall): void {
    this.deletePending(call);
    // A request is aborted when no call waits for it any more.
    for (const request of call.requests) request.leave(call);
    this.scheduleFlush();
    if (this.pending.size > 0) return;
    this.idleSince = Date.now();
    clearTimeout(this.timer?.handle);
    this.timer = undefined;
  }

  /**
   * Keeps the order of commands across a split. `link` leads to the new partition, and a command that waits
   * here may have to move there. So each takes a position (a *turn*) in that link's queue now, and later
   * commands cannot overtake it. With `before`, only the commands that are older than this call do so.
   */
  reserveTurnsAt(link: ClusterLink, { before }: { before: QueuedCall | undefined }): void {
    if (this.kind !== "ordered") return;
    for (const call of this.pending) {
      if (call === before) return;
      call.clientCall.reserveTurnAt(link);
    }
  }

  /** Makes one attempt at a call, as soon as its token is known. */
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
      const onToken = (knownToken: string | undefined) => {
        attempt.isReady = true;
        attempt.token = knownToken;
        this.scheduleFlush();
      };
      const onTokenError = (error: unknown) => {
        if (call.attempt === attempt) this.finishAttempt(call, { error });
      };
      call.attempt = attempt;
      this.watchDeadline(call.retries.deadline);
      // The only object that `token` can be is a promise.
      if (typeof token === "object") token.then(onToken, onTokenError);
      else onToken(token);
      // An earlier attempt's request may have brought the outcome during the backoff.
      if (call.outcome !== undefined) this.finishAttempt(call, call.outcome);
    });
  }

  /** Fails the current attempt of a call, because the call has timed out or was cancelled. */
  abandonAttempt(call: QueuedCall): void {
    const request = call.attempt?.request;
    let message = "there is no token or session yet";
    if (request !== undefined) message = `${request.url} does not answer`;
    else if (call.attempt?.isReady) message = "earlier calls have not ended";
    const error = timeoutFailure(message, { wasSent: request !== undefined });
    this.finishAttempt(call, { error });
  }

  sequenceParams(): string {
    // The cluster may forget the responses to all commands before the oldest pending one.
    const [oldest] = this.pending;
    return `?sequence=${this.sequenceId}&pending=${oldest?.number}`;
  }

  /** The request of an earlier attempt may answer late. Its result counts only if it is an outcome. */
  receive(request: CallRequest, call: QueuedCall, received: CallResult): void {
    const isFailure = "error" in received && received.error instanceof AttemptFailure;
    if (isFailure && request.trip?.isDiverted) {
      // The attempt becomes ready again, and the next flush sends it to the home node.
      if (call.attempt?.request === request) call.attempt.request = undefined;
      this.scheduleFlush();
      return;
    }
    // The cluster keeps no large response for a repeat. The short error of the repeat can overtake the
    // response of the attempt that has run, so it counts only when no other request can answer.
    let result = received;
    if (isResponseNotKept(result)) call.notKept = result;
    if (call.notKept !== undefined && (result === call.notKept || !isOutcome(result))) {
      if (call.requests.some((other) => other.mayAnswer(call))) return;
      result = call.notKept;
    }
    const isCurrentAttempt = call.attempt?.request === request;
    if (isCurrentAttempt) {
      this.finishAttempt(call, result);
    } else if (isOutcome(result)) {
      // The call may be in a backoff. Then its next attempt finds the outcome.
      call.outcome = result;
      this.finishAttempt(call, result);
    }
  }

  /** A request calls this when it is no longer open. */
  release(): void {
    this.openRequests -= 1;
    this.scheduleFlush();
  }

  /**
   * Also replaces the set with a copy from time to time. In V8, an old set keeps its deleted elements in
   * memory until the next full garbage collection, which costs a busy client a third of its CPU time.
   */
  private deletePending(call: QueuedCall): void {
    this.pending.delete(call);
    this.deletions += 1;
    // A copy takes time for each element, so a larger set is copied less often.
    if (this.deletions < this.pending.size + BATCH_CALLS_MAX) return;
    this.pending = new Set(this.pending);
    this.deletions = 0;
  }

  private finishAttempt(call: QueuedCall, result: CallResult): void {
    call.attempt?.resolve(result);
    call.attempt = undefined;
  }

  /** Makes sure that the timer fires at `deadline` or earlier. */
  private watchDeadline(deadline: number): void {
    if (this.timer !== undefined && this.timer.deadline <= deadline) return;
    clearTimeout(this.timer?.handle);
    // `setTimeout` fires at once if its delay is very long, so cap it. A timer that is early is set again.
    const delay = Math.min(deadline - Date.now(), SILENCE_MAX);
    this.timer = { deadline, handle: setTimeout(() => this.abandonExpiredAttempts(), delay) };
  }

  private abandonExpiredAttempts(): void {
    this.timer = undefined;
    let nextDeadline = Infinity;
    for (const call of this.pending) {
      if (call.attempt === undefined) continue;
      const { deadline } = call.retries;
      if (deadline <= Date.now()) this.abandonAttempt(call);
      else nextDeadline = Math.min(nextDeadline, deadline);
    }
    if (nextDeadline < Infinity) this.watchDeadline(nextDeadline);
  }

  /**
   * Flushes in a microtask, so that the calls that the program makes in one go share a request.
   *
   * With several pending calls, Node.js first handles all input that has arrived. Callers whose results
   * have come together then send their next calls together, and the cluster needs only one log entry for
   * them. From `MANY_CALLS` on, the batches fill up without this delay.
   */
  private scheduleFlush(): void {
    if (this.isFlushScheduled || this.pending.size === 0) return;
    this.isFlushScheduled = true;
    const hasSeveralCalls = this.pending.size > 1 && this.pending.size < MANY_CALLS;
    const delay = hasSeveralCalls ? nodeJsScheduler?.yield?.() : undefined;
    void Promise.resolve(delay).then(() => this.flush());
  }

  /**
   * Packs the ready attempts into requests. Each request is sent as soon as the next call does not fit.
   * The last one is *partial*: it still has room. It is sent only if few requests are open. Otherwise its
   * attempts stay ready, and the next flush packs them again.
   */
  private flush(): void {
    this.isFlushScheduled = false;
    this.filling = undefined;
    if (this.kind === "ordered") {
      this.flushOrdered();
    } else if (this.balancer?.isSpreading) {
      this.flushSpread(this.balancer);
    } else {
      this.packUnordered(this.readyCalls(), this.link.node);
      this.sendPartialBatch(this.openRequests);
    }
  }

  /** Returns the queries or unordered commands to send. A call that is not ready holds up no other call. */
  private readyCalls(): QueuedCall[] {
    const ready: QueuedCall[] = [];
    let visited = 0;
    for (const call of this.pending) {
      visited += 1;
      if (visited > SENT_CALLS_MAX) break;
      const { attempt } = call;
      if (attempt?.isReady && attempt.request === undefined) ready.push(call);
    }
    return ready;
  }

  /** Flushes queries to several nodes. Each has its own limit of open requests, so none holds up another. */
  private flushSpread(balancer: QueryBalancer): void {
    const ready = this.readyCalls();
    // Only the first request of a query may be diverted.
    const staying = ready.filter((call) => call.requests.length > 0);
    const calls = staying.concat(ready.filter((call) => call.requests.length === 0));
    const home = this.link.node;
    for (const { node, offset, count } of balancer.divide(home, calls.length, staying.length)) {
      this.packUnordered(calls.splice(0, count), home + offset);
      this.sendPartialBatch(node.openRequests);
    }
  }

  private packUnordered(calls: QueuedCall[], node: number): void {
    const takesBatches = this.link.takesBatches(node);
    for (const call of calls) {
      // An unordered command has no predecessor.
      const after = this.isNumbered(call, takesBatches) ? 0 : undefined;
      this.pack(call, node, after, takesBatches);
    }
  }

  /** Flushes ordered commands, up to the first that must wait. No later command may overtake it. */
  private flushOrdered(): void {
    const { node } = this.link;
    const takesBatches = this.link.takesBatches(node);
    let earlier: EarlierCall | undefined;
    let visited = 0;
    for (const call of this.pending) {
      visited += 1;
      if (visited > SENT_CALLS_MAX) break;
      // Return, so that the partial request is not sent either. Its attempts stay ready, and are packed
      // again when an open request ends.
      if (this.openRequests >= ORDERED_REQUESTS_MAX) return;
      const { attempt, number } = call;
      if (attempt?.request !== undefined) {
        // This call is in flight already. In a request, each command names the one before it as its
        // predecessor. So commands from both sides of this call cannot share a request.
        this.sendFilling();
        earlier = { number, request: attempt.request };
        continue;
      }
      if (!attempt?.isReady) break;
      const isNumbered = this.isNumbered(call, takesBatches);
      if (earlier !== undefined && !this.mayFollow(earlier.request, attempt, isNumbered)) break;
      const after = isNumbered ? (earlier?.number ?? 0) : undefined;
      const request: CallRequest = this.pack(call, node, after, takesBatches);
      earlier = { number, request };
    }
    this.sendPartialBatch(this.openRequests);
  }

  /** Sends the request that is being filled if few are open, and otherwise drops it. */
  private sendPartialBatch(openRequests: number): void {
    const openMax = this.pending.size < MANY_CALLS ? OPEN_REQUESTS_MAX : OPEN_REQUESTS_MAX / 2;
    if (openRequests < openMax) this.sendFilling();
    this.filling = undefined;
  }

  /** Tells if the next attempt of a call is sent with its number. */
  private isNumbered({ key, retries }: QueuedCall, takesBatches: boolean): boolean {
    if (this.kind === "queries") return false;
    // `applied` is "unknown" if an earlier attempt may have run the command. If that attempt had no
    // idempotency key, only the number can reveal the repeat.
    const mayHaveRunWithoutKey = key === "" && retries.applied === "unknown";
    if (mayHaveRunWithoutKey) return true;
    // `hasSequences` is `undefined` until a response shows if the cluster takes numbers. Try them meanwhile.
    return takesBatches && isPlainKey(key) && this.link.hasSequences !== false;
  }

  /**
   * Tells if an ordered command can be sent while `request`, which has the command before it, is still in
   * flight. The cluster must be able to restore the order: both need numbers, the same node and token.
   */
  private mayFollow(request: CallRequest, attempt: CallAttempt, isNumbered: boolean): boolean {
    const areBothNumbered = isNumbered && request.isNumbered;
    // Each user has separate sequences, and a different token may belong to a different user.
    return areBothNumbered && request.node === this.link.node && request.token === attempt.token;
  }

  /**
   * Adds a call to the request that is being filled, or to a new one. Returns that request. `after` is
   * the number of the previous command, 0 if there is none, or `undefined` if the call is sent without
   * numbers.
   */
  private pack(
    call: QueuedCall,
    node: number,
    after: number | undefined,
    takesBatches: boolean,
  ): CallRequest {
    const token = call.attempt?.token;
    const isNumbered = after !== undefined;
    const mayShare = isNumbered || (takesBatches && isPlainKey(call.key));
    const chars = call.path.length + call.key.length + call.body.length;
    const { filling } = this;
    const fits =
      filling !== undefined &&
      filling.token === token &&
      filling.place === call.place &&
      filling.isNumbered === isNumbered &&
      filling.calls.length < BATCH_CALLS_MAX &&
      filling.chars + chars <= BATCH_CHARS_MAX;
    const needsNewRequest = !mayShare || !fits;
    if (needsNewRequest) this.sendFilling();

    const request = this.filling ?? new CallRequest(this, node, token, call.place, after);
    request.calls.push(call);
    request.chars += chars;
    this.filling = request;
    // A call that exceeds the limit by itself is sent alone too.
    const goesAlone = !mayShare || request.chars > BATCH_CHARS_MAX;
    if (goesAlone) this.sendFilling();
    return request;
  }

  /** Sends the request that is being filled, if any. Gives its commands keys if they need them. */
  private sendFilling(): void {
    const request = this.filling;
    if (request === undefined) return;
    this.filling = undefined;
    const areNumbersEnough = request.isNumbered && this.link.hasSequences === true;
    const needsKeys = this.kind !== "queries" && !areNumbersEnough;
    for (const call of request.calls) {
      call.retries.node = this.link.node;
      // A command that may have run gets no new key, because the cluster would not recognise the repeat.
      // The cluster remembers idempotency keys with this prefix for minutes, and others for hours.
      if (needsKeys && call.retries.applied === "no") call.key ||= `quorate-${randomDigits()}`;
      if (call.attempt !== undefined) call.attempt.request = request;
      call.requests.push(request);
    }
    if (this.balancer !== undefined) {
      const { node, calls } = request;
      const home = this.link.node;
      const deadline = Math.min(...calls.map((call) => call.retries.deadline));
      request.trip = new QueryTrip(this.balancer, { home, node, count: calls.length, deadline });
    }
    this.openRequests += 1;
    void request.run();
  }
}

/** Tells if a result ends its call, because no further attempt could change it. */
function isOutcome(result: CallResult): boolean {
  if ("text" in result || !(result.error instanceof AttemptFailure)) return true;
  // `scope` says what the failure ends: one attempt, all attempts at one node, or the whole call. Even in
  // the last case, the call may succeed with a new token, or in a partition that a split has created.
  const { scope, needsToken, splitOff } = result.error;
  return scope === "call" && !needsToken && splitOff.length === 0;
}

function isResponseNotKept(result: CallResult): boolean {
  const error = "error" in result ? result.error : undefined;
  return error instanceof QuorateError && error.type === "response-not-kept";
}

/** Tells if an idempotency key means the same in the JSON of a batch as in a header. */
function isPlainKey(key: string): boolean {
  return key === key.trim() && /^[ -~]*$/.test(key);
}

export { CallQueue, type QueuedCall };
