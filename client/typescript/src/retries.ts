// The rules by which a call is repeated.
//
// Each failed attempt either ends the call, or is followed by a backoff and an attempt at the next
// node. No attempt begins after the deadline. The deadline is a time of the wall clock, because timers
// stand still while a machine is suspended.
//
// A call also tracks whether its command may have been applied. It begins with `applied: "no"`. That
// becomes "unknown" with the first attempt that may have taken effect, and never changes back.
//
// The timeout of a single attempt is called *patience*, and an attempt that times out is a *silence*.
//
// A *link* is the client's connection to one cluster. It has the nodes' URLs, and knows which one is next.
// Commands and queries have their loop in `client-call.ts`. The requests of sessions use `tryEachNode`.

import type { Options } from "./client.ts";
import {
  AttemptFailure,
  connectionFailure,
  QuorateError,
  silenceFailure,
  withRequestId,
} from "./errors.ts";
import type { ClusterLink } from "./link.ts";
import { sleep, TIMER_TIME_MAX } from "./platform.ts";
import { SILENCE_MAX, SilenceTimer } from "./streams.ts";

/** Default time limit for a call and its retries, in milliseconds. */
const TIMEOUT = 30_000;
/** The backoff doubles with each failed node, between these two numbers of milliseconds. */
const BACKOFF_MIN = 10;
const BACKOFF_MAX = 500;
/** Time after which a client also asks the next node, in milliseconds. An election takes as long. */
const PATIENCE = 2_000;

/** Returns the milliseconds to wait for a node. The time doubles with each silence. */
function growingPatience(silences: number): number {
  return Math.min(PATIENCE * 2 ** silences, SILENCE_MAX);
}

/** The state of one call between its attempts. */
class CallRetries {
  readonly deadline: number;
  /** Tells if a command may have been applied by now. */
  applied: "no" | "unknown";
  /**
   * True if one of this call's own attempts may have run the command. This says more than `applied`,
   * which is also "unknown" if, for example, another process may have used the same idempotency key.
   */
  hasUncertainAttempt = false;
  /** The node that received the last attempt. The number only grows, and `urlOf` wraps it around the URLs. */
  node: number;
  /** Number of attempts whose node did not answer in time. */
  silences = 0;
  private readonly link: ClusterLink;
  private backoff = BACKOFF_MIN;
  /** The URLs at which no further attempt can succeed, for example because of their TLS. */
  private readonly unusableUrls: string[] = [];
  /** The message of the last failure, for the error of a timeout. */
  private lastMessage = "the time has passed";
  private lastRequestId: string | undefined;

  constructor(link: ClusterLink, deadline: number, applied: "no" | "unknown") {
    this.link = link;
    this.node = link.node;
    this.deadline = deadline;
    this.applied = applied;
  }

  /** Notes a failure. Returns the milliseconds before the next attempt, or throws if none follows. */
  failed(failure: AttemptFailure, signal: AbortSignal | undefined): number {
    this.noteFailure(failure);
    if (this.isFinal(failure)) throw this.lastError(failure.type);
    if (signal?.aborted) throw this.cancelled();
    const backoff = this.prepareRetry(failure);
    if (Date.now() + backoff < this.deadline) return backoff;
    throw this.deadlineError(failure);
  }

  private noteFailure(failure: AttemptFailure): void {
    // A cluster that was split refuses the request, and lists the new partitions in `failure.splitOff`.
    // Pass them on to the client. If the client cannot use them, the reason is added to the message.
    this.lastMessage = this.link.learnSplits(failure).message;
    this.lastRequestId = failure.requestId ?? this.lastRequestId;
    if (!failure.hadNoEffect) this.noteUncertainAttempt();
    // The refusal after a split does not prove that the command never ran. A browser or proxy may have
    // repeated the request, and its first copy may have run before the split.
    if (failure.splitOff.length > 0) this.applied = "unknown";
    if (failure.isSilence) this.silences += 1;
    // `scope` says what a failure rules out: only this attempt, all attempts at this node, or the whole call.
    if (failure.scope === "node") this.unusableUrls.push(this.link.urlOf(this.node));
  }

  /** Moves on to the next node if this one is at fault. Returns the milliseconds to wait. */
  private prepareRetry({ retryAfter, isSilence }: AttemptFailure): number {
    // Two failures have a `retryAfter`: a user's rate limit, and a command that has arrived before an
    // earlier one. Neither is the node's fault, so the call stays at this node.
    const isNodeAtFault = retryAfter === undefined;
    if (isNodeAtFault) {
      // Other calls may have moved the link further already.
      this.link.node = Math.max(this.link.node, this.node + 1);
      this.backoff = Math.min(2 * this.backoff, BACKOFF_MAX);
    }
    // After a silence, the call has waited long enough.
    return isSilence ? 0 : Math.max(this.backoff, retryAfter ?? 0);
  }

  /** Returns the error of a call whose backoff would end after the deadline. */
  private deadlineError({ type, retryAfter }: AttemptFailure): QuorateError {
    // Only a rate limit has a `retryAfter` other than 0.
    const isRateLimited = Boolean(retryAfter);
    if (!isRateLimited) return this.lastError("timeout");
    // A rate limit keeps its own error, so that the program learns when to try again.
    return Object.assign(this.lastError(type), { retryAfter });
  }

  private lastError(type: string): QuorateError {
    const error = new QuorateError(type, this.lastMessage, this.applied);
    return withRequestId(error, this.lastRequestId);
  }

  noteUncertainAttempt(): void {
    this.hasUncertainAttempt = true;
    this.applied = "unknown";
  }

  /** Tells if no attempt may follow. */
  private isFinal({ type, scope }: AttemptFailure): boolean {
    if (scope === "call") return true;
    // Later commands may free disk space. If this one were repeated, they would have to wait behind it.
    if (type === "disk-full") return true;
    return this.link.urls.every((url) => this.unusableUrls.includes(url));
  }

  /** Throws if the deadline has passed during a backoff. */
  checkDeadline(): void {
    if (Date.now() > this.deadline) throw this.lastError("timeout");
  }

  cancelled(): QuorateError {
    return new QuorateError("aborted", "the call was cancelled", this.applied);
  }
}

/**
 * Tells how long a request may be silent. After a slow answer, the patience grows for a while, because
 * repeats would only add load to a slow cluster.
 */
class RequestPatience {
  private raisedPatience = 0;
  private raisedUntil = 0;

  /** Notes how long a successful call has taken. If it took 3 s, the patience is 6 s during the next 3 s. */
  answeredAfter(milliseconds: number): void {
    this.raisedPatience = Math.min(2 * milliseconds, SILENCE_MAX);
    this.raisedUntil = Date.now() + milliseconds;
  }

  get milliseconds(): number {
    const isRaised = Date.now() < this.raisedUntil;
    return isRaised ? Math.max(this.raisedPatience, PATIENCE) : PATIENCE;
  }
}

/**
 * Tries one node after another, until `attempt` succeeds or the deadline passes. This is for the
 * requests of sessions, which do not go through a queue.
 *
 * If the caller cancels, a running attempt has `graceTime` milliseconds to finish. With `isPatient`,
 * a node may be silent for `SILENCE_MAX`. Otherwise the link chooses that time. `onArrival` restarts it.
 */
async function tryEachNode<T>(
  link: ClusterLink,
  options: Options,
  attempt: (url: string, abort: AbortController, onArrival: () => void) => Promise<T>,
  { graceTime = 0, isPatient = false } = {},
): Promise<T> {
  const { signal, timeout = TIMEOUT } = options;
  const retries = new CallRetries(link, Date.now() + timeout, "no");

  /** Returns the failure for an attempt's error. A `QuorateError` ends the call, so it is thrown again. */
  function failureOf(error: unknown, url: string, hasTimedOut: boolean): AttemptFailure {
    if (error instanceof QuorateError) throw error;
    if (error instanceof AttemptFailure) return error;
    return hasTimedOut ? silenceFailure(url) : connectionFailure(url, error);
  }

  while (!signal?.aborted) {
    retries.node = link.node;
    const url = link.urlOf(link.node);
    const abort = new AbortController();
    const timeLeft = Math.max(retries.deadline - Date.now(), 1);
    const patience = isPatient ? SILENCE_MAX : link.openingTime(retries.silences);
    const silenceTimer = new SilenceTimer(patience, () => abort.abort());
    let timer = setTimeout(() => abort.abort(), Math.min(timeLeft, TIMER_TIME_MAX));
    const abortAfterGraceTime = () => {
      silenceTimer.stop();
      clearTimeout(timer);
      timer = setTimeout(() => abort.abort(), graceTime);
    };
    signal?.addEventListener("abort", abortAfterGraceTime);

    let failure: AttemptFailure;
    try {
      return await attempt(url, abort, silenceTimer.restart);
    } catch (error) {
      const hasTimedOut = abort.signal.aborted;
      abort.abort();
      failure = failureOf(error, url, hasTimedOut);
    } finally {
      silenceTimer.stop();
      clearTimeout(timer);
      signal?.removeEventListener("abort", abortAfterGraceTime);
    }
    const backoff = retries.failed(failure, signal);
    await sleep(backoff, signal);
  }
  throw retries.cancelled();
}

export { CallRetries, growingPatience, PATIENCE, RequestPatience, TIMEOUT, tryEachNode };
