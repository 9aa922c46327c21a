// One attempt of a worker at a job.
//
// The module assigns a job with a request to the worker's session. The worker answers with *reports*,
// which are commands. An attempt goes through these steps:
//
// 1. If the request is only an *offer*, the attempt confirms it. The module does not count an
//    unconfirmed offer as an attempt.
// 2. It waits for an earlier attempt at the same job, and for a *slot*: the worker runs only a limited
//    number of handlers at once.
// 3. The handler runs, until its time limit at most.
// 4. It reports the outcome, until the module takes a report.
//
// The job is assigned only for a limited time, its *lease*, which the attempt renews during steps 2
// and 3. If the module says that the job is no longer assigned to this session, the attempt is *lost*,
// and reports nothing more about the job.

import { type MovingDeadline, startStopwatch } from "./deadline.ts";
import { QuorateError } from "./errors.ts";
import type { ClusterLink } from "./link.ts";
import { randomDigits, sleep, TIMER_TIME_MAX } from "./platform.ts";
import type { JobWorker, QuorateJob } from "./work.ts";

/** The module's request to do a job. */
interface JobRequest {
  id: bigint;
  /** Idempotency key for other services, the same in all attempts. */
  key: string;
  /** Number of the attempt, from 1. */
  attempt: bigint;
  /** The job is taken away from a worker that reports nothing for this long. */
  "lease-seconds": bigint;
  /** True if the worker must confirm the job before it begins. */
  offer?: boolean;
  payload: unknown;
}

interface JobReport {
  /**
   * - `begun` confirms an offer.
   * - `ready` asks for jobs again. The module stops sending them if an offer is not confirmed in time.
   * - `running` renews the lease.
   * - `done`, `failed` and `given-up` end the attempt.
   */
  outcome: "begun" | "ready" | "running" | "done" | "failed" | "given-up";
  result?: unknown;
  error?: string | undefined;
  /**
   * The module passes an outcome to one of its own functions, and refuses the report if that fails. With
   * `later`, it only stores the outcome, and a timer of the module calls the function until it
   * succeeds.
   */
  later?: boolean;
}

/** The module's error code for a report on a job that this session does not have. */
const NOT_ASSIGNED = 0xffff_000a;
/** After these errors, repeating a report would not help. */
const REPORT_REFUSALS = [
  "application-error",
  "module-trapped",
  "invalid-payload",
  "unknown-command",
  "too-large",
  "large-number",
];
/** Reports are unordered, because a slow report must not hold up the others. */
const REPORT_OPTIONS = { timeout: 60_000, ordered: false };
/** Backoff before a failed report is repeated, in milliseconds. */
const REPORT_BACKOFF = 1_000;
/** A longer lease is renewed as often as one of this many seconds. */
const LEASE_SECONDS_MAX = 3600;
/** The time limit of an attempt in milliseconds, unless the program sets one, or the lease is longer. */
const DEFAULT_TIME_LIMIT = 600_000;
/** The module keeps only 1,024 bytes of an error. */
const ERROR_CHARS_MAX = 1024;
/** Maximum number of errors that are described in a chain of causes. */
const CAUSES_MAX = 4;

/** The error that `giveUp` throws. */
class JobGivenUp extends Error {}

class WorkerAttempt {
  /** Is aborted when the attempt is lost. */
  readonly lost = new AbortController();
  /** Is aborted when the attempt is lost, and at its time limit. */
  private readonly tooLate = new AbortController();
  private readonly worker: JobWorker;
  /** The connection to the cluster, with the session that has got the job. */
  private readonly link: ClusterLink;
  private readonly request: JobRequest;
  /** The attempt as the handler sees it. */
  private readonly job: QuorateJob;
  /** Returns the milliseconds for which the lease certainly lasts. */
  private leaseLeft = () => 0;
  /** Is set once the handler has asked for it. */
  private deadline: Promise<MovingDeadline> | undefined;

  constructor(worker: JobWorker, link: ClusterLink, request: JobRequest) {
    this.worker = worker;
    this.link = link;
    this.request = request;
    this.job = {
      id: Number(request.id),
      key: request.key,
      attempt: Number(request.attempt),
      signal: this.tooLate.signal,
      deadline: () => {
        this.deadline ??= this.startDeadline();
        return this.deadline;
      },
      giveUp(reason: string): never {
        throw new JobGivenUp(reason);
      },
    };
    this.lost.signal.addEventListener("abort", () => {
      this.tooLate.abort();
      this.endDeadline();
    });
  }

  private async startDeadline(): Promise<MovingDeadline> {
    // Without an offer, the worker does not know when the lease began.
    if (this.leaseLeft() <= 0) await this.send({ outcome: "running" });
    return this.link.session.startDeadline(() => (this.isLost ? 0 : this.leaseLeft()));
  }

  private endDeadline(): void {
    this.deadline?.then((deadline) => deadline.pass()).catch(() => {});
  }

  private get isLost(): boolean {
    return this.lost.signal.aborted;
  }

  /** `earlier` settles when this session's previous attempt at the job has ended or is lost. */
  async run(earlier: Promise<unknown> | undefined): Promise<void> {
    const { worker, request } = this;
    if (request.offer) {
      // An offer that is not confirmed goes to another worker.
      if (worker.isStopping) return;
      await this.confirmOffer();
    }
    if (this.isLost) return;

    const renewals = this.startRenewals();
    // A worker that was blocked for a whole lease may get the same job again, while its earlier attempt
    // is still running. To avoid doing the job twice, wait for that attempt, and then send a renewal. If
    // the job is finished, the module refuses the renewal, and this attempt is lost.
    //
    // A confirmed offer has just shown that the job is open. So it needs no renewal, unless an earlier
    // attempt can still finish the job.
    const isJustConfirmed = request.offer && earlier === undefined;
    if (this.job.attempt > 1 && !isJustConfirmed) {
      await earlier;
      await this.send({ outcome: "running" });
    }
    // There must be no `await` between this loop and `runHandler`, or another attempt could take the
    // slot.
    while (!worker.hasFreeSlot) await worker.anyHandlerEnds();
    if (this.isLost) {
      clearInterval(renewals);
      return;
    }
    if (worker.isStopping) {
      // Do not begin the job, but keep its lease until the worker closes its session. An expired lease
      // would count as a failed attempt, while a closed session does not.
      worker.renewUntilStopped(renewals);
      return;
    }

    const { expiry, timer } = this.startTimeLimit();
    const report = await worker.runHandler(request.payload, this.job, expiry);
    clearTimeout(timer);
    clearInterval(renewals);
    this.endDeadline();
    await this.reportOutcome(report);
  }

  private async confirmOffer(): Promise<void> {
    // The module takes only one confirmation, so its repeats need the same idempotency key.
    const { status } = await this.send({ outcome: "begun" }, `quorate-${randomDigits()}`);
    if (status === "taken" || status === "dropped") return;
    // If the attempt is lost, the confirmation came too late, and the module sends no jobs until it gets
    // `ready`. Otherwise the module was rolled back to a version without offers, which understands only
    // `running`.
    await this.send({ outcome: this.isLost ? "ready" : "running" });
  }

  /** `expiry` rejects at the time limit, unless `timer` is cleared before. */
  private startTimeLimit(): {
    expiry: Promise<never>;
    timer: ReturnType<typeof setTimeout> | undefined;
  } {
    const lease = 1000 * Number(this.request["lease-seconds"]);
    const limit = Math.min(
      this.worker.timeLimit ?? Math.max(DEFAULT_TIME_LIMIT, lease),
      TIMER_TIME_MAX,
    );
    let timer: ReturnType<typeof setTimeout> | undefined;
    const expiry = new Promise<never>((_, reject) => {
      timer = setTimeout(() => {
        const error = new Error(
          `the attempt has exceeded its time limit of ${limit} ms, which \`timeLimit\` sets`,
        );
        reject(error);
        this.tooLate.abort(error);
      }, limit);
    });
    return { expiry, timer };
  }

  /** Renews the lease three times during its length. */
  private startRenewals(): ReturnType<typeof setInterval> {
    let isRenewing = false;
    const renew = async () => {
      if (isRenewing || this.isLost) return;
      isRenewing = true;
      await this.send({ outcome: "running" });
      isRenewing = false;
    };
    const leaseSeconds = Math.min(Number(this.request["lease-seconds"]), LEASE_SECONDS_MAX);
    // This is a third of the lease, in milliseconds.
    return setInterval(renew, leaseSeconds * 333);
  }

  /**
   * Sends the outcome. If the module refuses it, sends it again with `later`. If the module refuses
   * that too, a result is reported as a failure instead.
   */
  private async reportOutcome(report: JobReport): Promise<void> {
    if (this.isLost) return;
    const first = await this.send({ ...report, later: false });
    if (first.status !== "refused" || this.isLost) return;

    const isDone = report.outcome === "done";
    // For a result, `error` says why the first report was refused. The module logs that.
    const error = isDone ? jobErrorText(first.error) : report.error;
    const second = await this.send({ ...report, error, later: true });
    if (second.status === "refused" && isDone) {
      await this.reportOutcome({ outcome: "failed", error: jobErrorText(second.error) });
    }
  }

  /**
   * Repeats a report until it has one of these results. `key` is an idempotency key.
   *
   * - `taken`: the module has taken the report.
   * - `refused`: the report has failed with `error`, and is not worth repeating.
   * - `gone`: the job or the session is gone.
   * - `dropped`: the report would have to be repeated, but the worker is stopping.
   *
   * `gone` and `dropped` also mark the attempt as lost. It may be lost after the other results too,
   * for example through a renewal that was sent at the same time.
   */
  private async send(
    report: JobReport,
    key?: string,
  ): Promise<{ status: "taken" | "gone" | "dropped" } | { status: "refused"; error: unknown }> {
    const { worker } = this;
    const command = { job: this.job.id, ...report };
    const options = key === undefined ? REPORT_OPTIONS : { ...REPORT_OPTIONS, key };
    const elapsed = startStopwatch();
    for (;;) {
      try {
        await this.link.call(`/${worker.tag}`, command, options);
        const startsLease = report.outcome === "begun" || report.outcome === "running";
        const lease = startsLease ? 1000 * Number(this.request["lease-seconds"]) : 0;
        this.leaseLeft = () => lease - elapsed();
        return { status: "taken" };
      } catch (error) {
        const isNotAssigned = error instanceof QuorateError && error.code === NOT_ASSIGNED;
        // An offer that went to another worker is not an error of the job.
        const isMissedOffer = isNotAssigned && report.outcome === "begun";
        if (!isMissedOffer) worker.onError(error, this.job);
        if (!(error instanceof QuorateError)) return { status: "refused", error };

        if (isNotAssigned || this.hasSessionEnded(error)) {
          this.lost.abort();
          return { status: "gone" };
        }
        if (!this.isWorthRepeating(report, error)) return { status: "refused", error };
        if (worker.isStopping) {
          this.lost.abort();
          return { status: "dropped" };
        }
      }
      await sleep(REPORT_BACKOFF, undefined);
    }
  }

  private hasSessionEnded(error: QuorateError): boolean {
    // `wrong-place` means that the partition has been split, which ends all its sessions.
    return error.type === "session-ended" || error.type === "wrong-place";
  }

  private isWorthRepeating(report: JobReport, error: QuorateError): boolean {
    const isRefused = error.code !== undefined || REPORT_REFUSALS.includes(error.type);
    if (isRefused) return false;
    // A lost attempt repeats only `ready`. Without it, the worker would get no more jobs.
    return !this.isLost || report.outcome === "ready";
  }
}

/** Returns the report for an error that a handler has thrown. */
function failureReport(error: unknown): JobReport {
  const outcome = error instanceof JobGivenUp ? "given-up" : "failed";
  return { outcome, error: jobErrorText(error) };
}

/** Describes an error and its causes for the module. */
function jobErrorText(error: unknown): string {
  const texts: string[] = [];
  let current = error;
  do {
    const { message, name, cause, errors } = (current ?? {}) as { [key: string]: unknown };
    const text = typeof message === "string" ? message || String(name) : thrownText(current);
    // Many errors already have their cause in their own message.
    if (texts.some((earlier) => earlier.includes(text))) break;
    texts.push(text);
    // `fetch` has the reason in `cause`, and an `AggregateError` has it in `errors`.
    current = cause ?? (Array.isArray(errors) ? errors[0] : undefined);
  } while (current !== undefined && texts.length < CAUSES_MAX);
  const shortened = texts.join(": ").slice(0, ERROR_CHARS_MAX);
  // The cut may have split a surrogate pair. The module refuses a lone surrogate, which `\p{Cs}` matches.
  return shortened.replace(/\p{Cs}/gu, "?");
}

/**
 * Describes a thrown value that is not an error. `String` alone would make `[object Object]` of a
 * plain object, and fail for an object without a prototype.
 */
function thrownText(value: unknown): string {
  if (typeof value !== "object") return String(value);
  try {
    return JSON.stringify(value, (_, part) => (typeof part === "bigint" ? `${part}` : part)) ?? "";
  } catch {
    return `an object with ${Object.keys(value ?? {}).join(", ")}`;
  }
}

export { failureReport, type JobReport, type JobRequest, WorkerAttempt };
