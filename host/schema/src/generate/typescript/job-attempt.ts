// One attempt of a worker at a job.
//
// The module assigns a job with a request to the worker's session. The worker answers with *reports*,
// which are commands. An attempt goes through these steps:
//
// 1. If the job is only an *offer*, the attempt confirms it. The module counts it only from then on.
// 2. It waits for an earlier attempt at the same job, and for a free slot.
// 3. The handler runs.
// 4. It reports the outcome, until the module takes a report.
//
// During steps 2 and 3, the attempt renews its lease. If the module says that the job is no longer
// assigned to this session, the attempt is *lost*, and reports nothing more about the job.

import { QuorateError } from "./errors.ts";
import type { ClusterLink } from "./link.ts";
import { randomDigits, sleep } from "./platform.ts";
import type { JobWorker, QuorateJob } from "./work.ts";

/** The module's request to do a job. */
interface JobRequest {
  id: bigint;
  key: string;
  attempt: bigint;
  "lease-seconds": bigint;
  /** True if the worker must confirm the job before it begins. */
  offer?: boolean;
  payload: unknown;
}

interface JobReport {
  /**
   * - `begun` confirms an offer.
   * - `ready` asks for more jobs after a missed offer.
   * - `running` renews the lease.
   * - `done`, `failed` and `given-up` end the attempt.
   */
  outcome: "begun" | "ready" | "running" | "done" | "failed" | "given-up";
  result?: unknown;
  error?: string | undefined;
  /** If true, the module only stores the outcome. */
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
/** The module keeps only 1,024 bytes of an error. */
const ERROR_CHARS_MAX = 1024;
/** Most errors in a chain of causes that are described. */
const CAUSES_MAX = 4;

/** The error that `giveUp` throws. */
class JobGivenUp extends Error {}

class WorkerAttempt {
  /** Is aborted when the attempt is lost. */
  readonly lost = new AbortController();
  private readonly worker: JobWorker;
  /** The link with the session that has got the job. */
  private readonly link: ClusterLink;
  private readonly request: JobRequest;
  /** The attempt as the handler sees it. */
  private readonly job: QuorateJob;

  constructor(worker: JobWorker, link: ClusterLink, request: JobRequest) {
    this.worker = worker;
    this.link = link;
    this.request = request;
    this.job = {
      id: Number(request.id),
      key: request.key,
      attempt: Number(request.attempt),
      signal: this.lost.signal,
      giveUp(reason: string): never {
        throw new JobGivenUp(reason);
      },
    };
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
    // A worker that was blocked for a whole lease gets the job again, but its first result counts. So
    // this attempt waits for that result, and then asks if the job is still open. The confirmation of
    // an offer has already asked.
    if (this.job.attempt > 1 && (earlier !== undefined || !request.offer)) {
      await earlier;
      await this.send({ outcome: "running" });
    }
    // Between this loop and `runHandler`, nothing may wait. Another attempt could take the slot.
    while (!worker.hasFreeSlot) await worker.anyHandlerEnds();
    if (this.isLost) {
      clearInterval(renewals);
      return;
    }
    if (worker.isStopping) {
      worker.renewUntilStopped(renewals);
      return;
    }

    const report = await worker.runHandler(request.payload, this.job);
    clearInterval(renewals);
    await this.reportOutcome(report);
  }

  private async confirmOffer(): Promise<void> {
    // The module takes only one confirmation, so its repeats need the same idempotency key.
    const refusal = await this.send({ outcome: "begun" }, `quorate-${randomDigits()}`);
    if (refusal === undefined) return;
    // Either the module has taken the offer back, or it was rolled back and does not know offers.
    await this.send({ outcome: this.isLost ? "ready" : "running" });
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
    return setInterval(renew, leaseSeconds * 333);
  }

  /**
   * If the module refuses an outcome, it is asked only to store it. If it refuses that too, a
   * result is reported as a failure instead.
   */
  private async reportOutcome(report: JobReport): Promise<void> {
    if (this.isLost) return;
    const refusal = await this.send({ ...report, later: false });
    if (refusal === undefined || this.isLost) return;

    const isDone = report.outcome === "done";
    const error = isDone ? jobErrorText(refusal) : report.error;
    const secondRefusal = await this.send({ ...report, error, later: true });
    if (secondRefusal !== undefined && isDone) {
      await this.reportOutcome({ outcome: "failed", error: jobErrorText(secondRefusal) });
    }
  }

  /** Repeats a report until the module takes or refuses it. Returns the refusal, if there is one. */
  private async send(report: JobReport, key = ""): Promise<unknown> {
    const { worker } = this;
    const command = { job: this.job.id, ...report };
    for (;;) {
      try {
        await this.link.call(`/${worker.tag}`, command, { ...REPORT_OPTIONS, key });
        return undefined;
      } catch (error) {
        const isNotAssigned = error instanceof QuorateError && error.code === NOT_ASSIGNED;
        // An offer that went to another worker is not an error of the job.
        const isMissedOffer = isNotAssigned && report.outcome === "begun";
        if (!isMissedOffer) worker.onError(error, this.job);
        if (!(error instanceof QuorateError)) return error;

        if (isNotAssigned || error.type === "session-ended") {
          this.lost.abort();
          return error;
        }
        if (error.code !== undefined || REPORT_REFUSALS.includes(error.type)) return error;
        // A lost attempt repeats only `ready`. Without it, the worker would get no more jobs.
        if (this.isLost && report.outcome !== "ready") return error;
        if (worker.isStopping) {
          this.lost.abort();
          return undefined;
        }
      }
      await sleep(REPORT_BACKOFF, undefined);
    }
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
  // The cut may have split a surrogate pair, and the module refuses half a character.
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
