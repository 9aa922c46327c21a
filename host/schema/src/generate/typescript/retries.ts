// The rules by which a call is repeated.
//
// A call begins with `applied: "no"`. That becomes "unknown" with the first attempt that may have
// taken effect, and never changes back. Each failed attempt ends the call, or is followed by a
// backoff and an attempt at the next node. No attempt follows after the deadline. The deadline is a
// time of the wall clock, because timers stand still while a machine is suspended.

import type { Options } from "./client.ts";
import { type AttemptFailure, QuorateError } from "./errors.ts";
import type { ClusterLink } from "./link.ts";
import { SILENCE_MAX } from "./streams.ts";

/** Time limit for a call and its retries, in milliseconds. */
const TIMEOUT = 30_000;
const BACKOFF_MAX = 500;
/** Time after which a client also asks the next node, in milliseconds. An election takes as long. */
const PATIENCE = 2_000;

/** Returns the time to wait for a node, after so many attempts were too slow. */
function growingPatience(silences: number): number {
  return Math.min(PATIENCE * 2 ** silences, SILENCE_MAX);
}

/** The attempts of one call, at one node after the other. */
class CallRetries {
  readonly deadline: number;
  /** Tells if a command may have been applied by now. */
  applied: "no" | "unknown";
  /** Position in `urls` of the node that has got the last attempt. */
  node: number;
  /** Number of attempts whose node did not answer in time. */
  silences = 0;
  private readonly link: ClusterLink;
  private backoff = 10;
  private unusable: string[] = [];
  private lastMessage = "";

  constructor(link: ClusterLink, { timeout = TIMEOUT }: Options, applied: "no" | "unknown") {
    this.link = link;
    this.node = link.node;
    this.deadline = Date.now() + timeout;
    this.applied = applied;
  }

  /** Returns the milliseconds before the next attempt. Throws if there is none. */
  failed(failure: AttemptFailure, signal: AbortSignal | undefined): number {
    const { link } = this;
    const { type, message, scope, retryAfter } = failure;
    this.lastMessage = message;
    if (!failure.hadNoEffect) this.applied = "unknown";
    if (failure.isSilence) this.silences += 1;
    if (scope === "node") this.unusable.push(link.urlOf(this.node));
    if (scope === "call" || link.urls.every((url) => this.unusable.includes(url))) {
      throw new QuorateError(type, message, this.applied);
    }
    // Commands that free space must not wait behind one that needs it.
    if (type === "disk-full") throw new QuorateError(type, message, this.applied);
    if (signal?.aborted) throw this.cancelled();
    // A user's limit, or a command that came before its turn, is no fault of the node.
    if (retryAfter === undefined) {
      link.node = Math.max(link.node, this.node + 1);
      this.backoff = Math.min(2 * this.backoff, BACKOFF_MAX);
    }
    const pause = failure.isSilence ? 0 : Math.max(this.backoff, retryAfter ?? 0);
    if (Date.now() + pause < this.deadline) return pause;
    if (!retryAfter) throw new QuorateError("timeout", message, this.applied);
    throw Object.assign(new QuorateError(type, message, this.applied), { retryAfter });
  }

  /** Throws if the deadline has passed during a backoff. */
  checkDeadline(): void {
    if (Date.now() > this.deadline)
      throw new QuorateError("timeout", this.lastMessage, this.applied);
  }

  cancelled(): QuorateError {
    return new QuorateError("aborted", "the call was cancelled", this.applied);
  }
}

/** Tells how long a request may be silent. While all answers are slow, repeats would only add load. */
class RequestPatience {
  private slowTime = 0;
  private slowUntil = 0;

  /** Notes that a call has succeeded after so many milliseconds. */
  answeredAfter(milliseconds: number): void {
    this.slowTime = Math.min(2 * milliseconds, SILENCE_MAX);
    this.slowUntil = Date.now() + milliseconds;
  }

  get milliseconds(): number {
    return Date.now() < this.slowUntil ? Math.max(this.slowTime, PATIENCE) : PATIENCE;
  }
}

export { CallRetries, growingPatience, PATIENCE, RequestPatience, TIMEOUT };
