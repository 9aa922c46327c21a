// The *deadline* of a session: the time until which the cluster certainly does not let it expire.
//
// An open stream proves nothing, because its node may be cut off, or a proxy may have buffered its bytes.
// So the client asks the leader, through any node, how long the session lasts. The time counts from the
// sending of the question, so a delayed answer never moves the deadline too far.

import { QuorateError } from "./errors.ts";
import type { ClusterLink } from "./link.ts";
import { platform, setBackgroundTimeout } from "./platform.ts";
import { tryEachNode } from "./retries.ts";

/** The client uses this share of the time. The rest allows for the drift of clocks, and for late timers. */
const DEADLINE_SHARE = 0.9;
/** Limits for the time between two questions, in milliseconds. */
const DEADLINE_INTERVAL_MIN = 50;
const DEADLINE_INTERVAL_MAX = 5_000;
/** Timers stand still while a machine is suspended, so the clocks are read this often, in milliseconds. */
const DEADLINE_TICK = 250;

/** A deadline, which moves on while the cluster confirms the session. Once it has passed, it stays so. */
interface QuorateDeadline {
  /** Is aborted when the deadline passes. */
  readonly signal: AbortSignal;
  /** Reads the clocks, so it is right even after the program was blocked or suspended. */
  hasPassed(): boolean;
}

/**
 * Returns a function that gives the milliseconds since now. Both clocks count: the wall clock can be set
 * back, and the monotonic clock stands still while the machine is suspended.
 */
function startStopwatch(): () => number {
  const clocks = [Date, platform.performance ?? Date].map((clock) => ({
    clock,
    start: clock.now(),
  }));
  return () => Math.max(...clocks.map(({ clock, start }) => clock.now() - start));
}

class MovingDeadline implements QuorateDeadline {
  private readonly passed = new AbortController();
  readonly signal = this.passed.signal;
  private readonly link: ClusterLink;
  private readonly session: string;
  /** Returns the milliseconds beyond which the deadline cannot move for now, such as the rest of a lease. */
  private readonly limit: () => number;
  private timeLeft = () => Infinity;

  constructor(link: ClusterLink, limit: () => number) {
    this.link = link;
    this.session = link.session.id;
    this.limit = limit;
  }

  /** Throws unless the cluster answers the first question. */
  async start(): Promise<void> {
    try {
      await this.extend();
    } catch (error) {
      this.pass();
      throw error;
    }
    this.watchClocks();
  }

  hasPassed(): boolean {
    if (this.timeLeft() <= 0) this.pass();
    return this.signal.aborted;
  }

  pass(): void {
    this.passed.abort(new QuorateError("deadline-passed", "the deadline has passed", "unknown"));
  }

  private watchClocks(): void {
    if (this.hasPassed()) return;
    setBackgroundTimeout(() => this.watchClocks(), Math.min(this.timeLeft(), DEADLINE_TICK));
  }

  private async extend(): Promise<void> {
    const { link } = this;
    const headers = { "quorate-session": this.session };
    const timeLeft = await tryEachNode(link, { signal: this.signal }, async (url, { signal }) => {
      const elapsed = startStopwatch();
      const { body } = await link.transport.post({ url, path: "/v1/deadline", headers, signal });
      const { milliseconds } = JSON.parse(await body.readToEnd());
      const time = DEADLINE_SHARE * Math.min(Number(milliseconds) || 0, this.limit());
      return () => time - elapsed();
    });
    if (this.hasPassed()) return;
    this.timeLeft = timeLeft;
    this.extendLater();
  }

  private extendLater(): void {
    if (this.hasPassed()) return;
    const onError = (error: unknown) => {
      const type = error instanceof QuorateError ? error.type : undefined;
      // A split ends all sessions.
      if (type === "session-ended" || type === "wrong-place") this.pass();
      this.extendLater();
    };
    const interval = Math.min(this.timeLeft() / 5, DEADLINE_INTERVAL_MAX);
    setBackgroundTimeout(
      () => this.extend().catch(onError),
      Math.max(interval, DEADLINE_INTERVAL_MIN),
    );
  }
}

export { MovingDeadline, type QuorateDeadline, startStopwatch };
