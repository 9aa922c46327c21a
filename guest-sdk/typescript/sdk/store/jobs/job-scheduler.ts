// Gives jobs to workers, and takes them back. `job_scheduler.rs` of the library for Rust has the same rules.
//
// Suppose that job 7 resizes a picture. It needs a *worker*, a session that takes jobs, with the *capability*
// `resize=v1`. A worker has a *slot* for each job that it takes at a time.
//
// 1. Job 7 is *waiting* until such a worker has a free slot. The oldest job goes first.
// 2. Then the job is *running*, and its worker must report within a time limit, the *lease*. If the worker reports
//    success, the job is deleted. If the lease or the session expires, the next attempt follows at once.
// 3. If the worker reports a failure, the job is *pausing*: the next attempt follows after a backoff.
// 4. When no attempt is left, the job has *failed*. It stays until somebody retries or deletes it.
//
// A running or pausing job has one timer, for the end of its lease or backoff. A lease also runs while there is no
// leader, and starts again with each renewal and deployment.
//
// If the connection of a worker for typed jobs closes, the leader expires its session after 4 s (`WORKER_RETURN_TIME`).
// If the worker's machine vanishes, no connection closes, so the jobs that it has begun wait for their lease.
//
// A dead worker should not use up a job's attempts. So a worker may ask to get each job as an *offer*, and the attempt
// counts only once the worker *confirms* it. After 5 s without a confirmation, the job is passed on.
//
// The subclasses, in jobs.ts and typed-jobs.ts, send the jobs and receive the workers' reports.

import { byteLength, fromUuid, toUuid, truncate } from "../../bytes.ts";
import { type Context, type Ignored, type ReadContext, synchronous } from "../../context.ts";
import { malformedState, Refusal } from "../../errors.ts";
import { withStamp } from "../../ids.ts";
import { isolatedHandler } from "../../isolation.ts";
import { type Bytes, host } from "../../runtime.ts";
import type { Collection, FiredTimer } from "../collection.ts";
import { cursor } from "../cursor.ts";
import { ByteLimit } from "../migration/byte-limit.ts";
import type { CapabilityList } from "../session-hooks.ts";
import { cancelTimer, isLive, remove, setTimer } from "../store.ts";
import type { Job } from "./job.ts";
import { idKeys, idOf, isFree, type JobRecords, LOST_PER_SLOT_MAX, type Worker } from "./job-records.ts";

export const CAPABILITY_BYTES_MAX = 256;
/**
 * Limits the work of an *operation*, which is one run of a command, timer or hook. It moves jobs to or from a worker
 * until their sizes add up to this. A timer then moves the rest.
 */
const MOVED_BYTES_MAX = 64 << 10;
/** Limits the total size of the jobs whose timers one operation restarts. */
const RESTARTED_BYTES_MAX = 256 << 10;
/**
 * Tells two kinds of timers apart. The key of job 7's own timer ends with 7. A key that ends with `RESTART_BIT + 7`
 * belongs to the timer that calls `restartTimers` for the jobs after job 7. No id is large enough to have this bit.
 */
const RESTART_BIT = 1n << 63n;
const ERROR_BYTES_MAX = 1024;
const BACKOFF_SECONDS_MAX = 60;
/** The time in which a worker must confirm an offer. */
const OFFER_SECONDS = 5;
/** The capability with the number of jobs that a worker takes at a time. */
export const SLOTS = "work-slots";
const SLOTS_MAX = 32;
const U32_MAX = 0xffff_ffff;

export type FailureHandler<J> = (cx: Context, job: Job<J>) => Ignored;

export interface RetryOptions {
  /**
   * Lets operators retry a failed job although `onFailed` has run for it. Use this only if `onFailed` does not make up
   * for the failure, as a refund would.
   */
  allowRetry?: boolean;
}

/** Whether the next attempt at a job follows at once, or after a backoff. */
type Retry = "at-once" | "after-backoff";

export abstract class JobScheduler<J> implements Collection {
  readonly name: string;
  readonly indexes = [];
  readonly sessionsPrefix: Bytes;
  readonly records: JobRecords<J>;
  readonly allowsRetry: boolean;
  private readonly onFailed: FailureHandler<J> | undefined;
  /** The prefix of the timer that gives a worker more jobs. The session follows. */
  private readonly assignTimer: Bytes;
  private readonly timerKey: (id: bigint) => Bytes;

  constructor(records: JobRecords<J>, options: RetryOptions & { onFailed?: FailureHandler<J> }) {
    this.name = records.name;
    this.sessionsPrefix = records.workersPrefix;
    this.records = records;
    this.onFailed = options.onFailed;
    this.allowsRetry = options.allowRetry ?? options.onFailed === undefined;
    this.assignTimer = `\0assign\0${records.prefix}`;
    this.timerKey = idKeys(records.prefix);
  }

  /** Gives a job to the free worker with the fewest jobs. If there is none, the job waits. */
  assignOrWait(cx: Context, job: Job<J>): void {
    // Leave out `job.worker`, who has just had the job.
    const session = this.records.freeWorker(job.capability, job.worker);
    job.worker = null;
    if (session) this.records.updateWorker(session, (worker) => this.assign(cx, worker, job));
    else this.records.save(job, "waiting");
  }

  /** For an operator: gives a failed job one more attempt. The job keeps its id and its idempotency key. */
  retryFailed(cx: Context, key: string): void {
    const job = this.failedJob(key);
    if (!this.allowsRetry) {
      const reason = this.onFailed
        ? `\`onFailed\` may have made up for the failure of this job of ${this.name}, as with a refund`
        : `the module forbids retries of ${this.name}`;
      const wayOn =
        "Submit a new job, or declare the jobs with `allowRetry: true` if another attempt is safe";
      throw new Refusal(Refusal.FORBIDDEN, `${reason}. ${wayOn}`);
    }
    this.records.unlistFailed(job.id);
    job.attemptsLeft = 1;
    this.assignOrWait(cx, job);
  }

  /** For an operator: deletes a failed job. */
  discardFailed(cx: Context, key: string): void {
    const isFinished = false;
    this.delete(cx, this.failedJob(key), isFinished);
  }

  /** Begins the attempt at a job that was offered to its worker. */
  confirm(job: Job<J>): void {
    const session = fromUuid(job.worker as string);
    const worker = this.records.worker(session);
    // Without the worker's record, there is no offer to confirm.
    if (!worker) return;
    if (!takeOffer(worker, job.id))
      throw new Refusal(Refusal.NOT_ASSIGNED, `job ${job.id} has already begun`);
    this.startTimer(job);
    this.records.storeOffers(session, worker);
  }

  /** Handles a worker's report that it is ready: it no longer counts as unresponsive, and gets jobs again. */
  resume(cx: Context): void {
    this.records.updateWorker(fromUuid(cx.requireSession()), (worker) => {
      worker.lost = 0;
      this.assignWaiting(cx, worker);
    });
  }

  /** Ends an attempt that the worker has reported as failed. */
  fail(cx: Context, job: Job<J>, error: string): void {
    const session = job.worker as string;
    this.endAttempt(cx, job, error, "after-backoff");
    this.release(cx, session, job.id);
    this.notifyIfFailed(cx, job);
  }

  /**
   * Accepts a worker's report without running the module's callback, `onDone` or `onFailed`.
   *
   * If that callback throws, the command with the report is undone. The worker then repeats the report with the flag
   * `later`, which leads here. The job pauses, and `endPause` tries the callback again after the backoff.
   */
  postpone(cx: Context, job: Job<J>, error: string): void {
    const session = job.worker as string;
    job.error = truncate(error, ERROR_BYTES_MAX);
    job.worker = null;
    this.records.save(job, "pausing");
    this.startTimer(job);
    this.release(cx, session, job.id);
  }

  /** Returns the job, if the calling session has it. Otherwise refuses the command. */
  assigned(cx: ReadContext, id: bigint): Job<J> {
    const session = cx.requireSession();
    const job = this.records.job(id);
    if (job?.worker === session) return job;
    throw new Refusal(Refusal.NOT_ASSIGNED, `this session does not have job ${id}, perhaps not any more`);
  }

  /** Deletes a job in any state, and frees its worker. With `isFinished`, the totals count the job as finished. */
  delete(cx: Context, job: Job<J>, isFinished: boolean): void {
    this.records.delete(job, isFinished);
    if (job.state === "running" || job.state === "pausing") cancelTimer(this.timerKey(job.id));
    if (job.worker !== null) this.release(cx, job.worker, job.id);
  }

  /** Starts the lease of a running job, or the backoff after a failed attempt. */
  startTimer({ id, state, leaseSeconds, attempt }: Job<J>): void {
    const seconds = state === "running" ? leaseSeconds : backoffSeconds(attempt);
    setTimer(this.timerKey(id), host.time() + seconds * 1_000_000);
  }

  checkEntry(key: Bytes, value: Bytes): void {
    this.records.checkEntry(key, value);
  }

  /**
   * At a deployment, restarts the timers of all jobs. The replaced module may have lacked this collection, and so
   * ignored the timers that fired while it was active.
   */
  activate(): void {
    const { running, pausing } = this.records.totals();
    if (running + pausing > 0) setTimer(this.timerKey(RESTART_BIT), host.time());
  }

  /**
   * Makes a new session a worker, and gives it waiting jobs. With `confirms`, it gets them as offers. Returns false if
   * the session has no usable capability, or is a worker already.
   */
  begin(cx: Context, session: Bytes, list: CapabilityList, confirms = false): boolean {
    const capabilities = list
      .filter(([name]) => name !== SLOTS)
      .map(([name, value]) => `${name}=${value}`)
      .filter((capability) => byteLength(capability) <= CAPABILITY_BYTES_MAX);
    if (capabilities.length === 0 || host.has(this.sessionsPrefix + session)) return false;
    const slots = slotsOf(list);
    const since = host.time();
    const worker: Worker = { session: toUuid(session), capabilities, slots, jobs: [], since, lost: 0 };
    if (confirms) worker.offers = [];
    this.assignWaiting(cx, worker);
    this.records.replaceWorker(session, undefined, worker);
    return true;
  }

  /**
   * Takes the jobs from a worker whose session has ended. Returns false if some are left. A timer of session-hooks.ts
   * then calls this again.
   */
  end(cx: Context, session: Bytes, isClosedByClient: boolean): boolean {
    const worker = this.records.worker(session);
    if (!worker) return true;
    this.records.replaceWorker(session, worker, undefined);
    // The oldest job gets the next free worker.
    worker.jobs.sort((one, other) => Number(one - other));
    const limit = new ByteLimit(MOVED_BYTES_MAX);
    while (worker.jobs.length > 0) {
      if (limit.isReached) {
        // Store the worker again, with the remaining jobs for the next operation. Without slots, it gets no new ones.
        this.records.replaceWorker(session, undefined, { ...worker, slots: 0 });
        return false;
      }
      const job = this.records.job(worker.jobs.shift() as bigint, limit);
      // Skip a job that was deleted, or has gone to another worker.
      if (job?.worker === worker.session) this.takeBack(cx, worker, job, isClosedByClient);
    }
    return true;
  }

  /** Ends a lease or a backoff, or continues unfinished work. Returns false for the timer of another collection. */
  timer(cx: Context, { key }: FiredTimer): boolean {
    if (key.startsWith(this.assignTimer)) {
      this.records.updateWorker(key.slice(this.assignTimer.length), (worker) =>
        this.assignWaiting(cx, worker),
      );
      return true;
    }
    if (!key.startsWith(this.records.prefix)) return false;
    // An id has 8 bytes.
    if (key.length !== this.records.prefix.length + 8)
      throw malformedState(this.name, "a key of another type");
    const id = idOf(key);
    if (id >= RESTART_BIT) this.restartTimers(id - RESTART_BIT);
    else this.endLeaseOrPause(cx, id);
    return true;
  }

  /** Tells a worker that it has got a job. */
  protected abstract send(cx: Context, worker: Worker, job: Job<J>): void;

  /** Starts the next attempt after a backoff. A job from `postpone` may have none left, and then fails. */
  protected endPause(cx: Context, job: Job<J>): void {
    if (job.attemptsLeft > 0) this.assignOrWait(cx, job);
    else {
      this.records.save(job, "failed");
      this.notifyIfFailed(cx, job);
    }
  }

  /** Returns the failed job whose id an operator has written as `key`. */
  private failedJob(key: string): Job<J> {
    const job = /^\d{1,19}$/.test(key) ? this.records.job(BigInt(key)) : undefined;
    if (!job) throw new Refusal(Refusal.NO_ROW, `${this.name} has no job ${key}`);
    if (job.state === "failed") return job;
    throw new Refusal(Refusal.VALUE_CHANGED, `job ${job.id} has not failed, or is being tried again already`);
  }

  /** Handles the timer of a single job. */
  private endLeaseOrPause(cx: Context, id: bigint): void {
    const job = this.records.job(id);
    if (job?.state === "pausing") this.endPause(cx, job);
    else if (job?.state === "running" && job.worker !== null) this.endLease(cx, fromUuid(job.worker), job);
  }

  /** Restarts the timers of a batch of the jobs after this id. Sets a timer for the next batch. */
  private restartTimers(after: bigint): void {
    const { start, end } = this.records.idsAfter(after, "all");
    const next = cursor(start, end);
    const limit = new ByteLimit(RESTARTED_BYTES_MAX);
    let last: bigint | undefined;
    for (let entry = next(); entry && !limit.isReached; entry = next()) {
      limit.count(entry[1].length);
      const job = this.records.values.decode(entry[1]);
      if (job.state === "running" || job.state === "pausing") this.startTimer(job);
      last = job.id;
    }
    if (last !== undefined) setTimer(this.timerKey(RESTART_BIT + last), host.time());
  }

  /** Gives a job to a worker, as an offer if the worker confirms its jobs. The caller must store the worker. */
  private assign(cx: Context, worker: Worker, job: Job<J>): void {
    worker.jobs.push(job.id);
    worker.since = host.time();
    job.worker = worker.session;
    // `withdraw` undoes this for an offer that is never confirmed.
    job.attempt++;
    this.records.save(job, "running");
    if (worker.offers) {
      worker.offers.push(job.id);
      setTimer(this.timerKey(job.id), host.time() + OFFER_SECONDS * 1_000_000);
    } else {
      this.startTimer(job);
    }
    this.send(cx, worker, job);
  }

  /** Takes a job away from a worker whose session has ended. */
  private takeBack(cx: Context, worker: Worker, job: Job<J>, isClosedByClient: boolean): void {
    const wasOffer = takeOffer(worker, job.id);
    if (wasOffer) {
      this.withdraw(cx, job);
      return;
    }
    // Closing the session must not cost the job an attempt. `endAttempt` subtracts one, so add one first.
    if (isClosedByClient) job.attemptsLeft = Math.min(job.attemptsLeft + 1, U32_MAX);
    this.endAttempt(cx, job, "the session of the worker has ended", "at-once");
    this.notifyIfFailed(cx, job);
  }

  /** Passes on a job that its worker has not begun, as if this worker had never had it. */
  private withdraw(cx: Context, job: Job<J>): void {
    cancelTimer(this.timerKey(job.id));
    job.attempt--;
    this.assignOrWait(cx, job);
  }

  /** Gives waiting jobs to a worker, oldest first, until it has no free slot. */
  private assignWaiting(cx: Context, worker: Worker): void {
    let limit: ByteLimit | undefined;
    while (isFree(worker)) {
      const key = this.records.oldestWaiting(worker.capabilities);
      if (key === undefined || !isLive(fromUuid(worker.session))) return;
      limit ??= new ByteLimit(MOVED_BYTES_MAX);
      if (limit.isReached) {
        setTimer(this.assignTimer + fromUuid(worker.session), host.time());
        return;
      }
      remove(key);
      const job = this.records.job(idOf(key), limit);
      if (job) this.assign(cx, worker, job);
    }
  }

  /** Takes a job away from a worker that has reported, and gives the worker others. */
  private release(cx: Context, session: string, id: bigint): void {
    this.records.updateWorker(fromUuid(session), (worker) => {
      freeSlot(worker, id);
      worker.lost = 0;
      this.assignWaiting(cx, worker);
    });
  }

  /** Takes a job away from a worker that has not confirmed the offer in time, or not reported within the lease. */
  private endLease(cx: Context, session: Bytes, job: Job<J>): void {
    let wasOffer = false;
    this.records.updateWorker(session, (worker) => {
      wasOffer = takeOffer(worker, job.id);
      freeSlot(worker, job.id);
      // After one missed offer, the worker gets no more jobs until it reports.
      if (wasOffer) worker.lost = LOST_PER_SLOT_MAX * worker.slots;
      else this.countExpiredLease(worker);
    });
    if (wasOffer) {
      this.withdraw(cx, job);
      return;
    }
    this.endAttempt(cx, job, "the worker did not report in time", "at-once");
    this.records.updateWorker(session, (worker) => this.assignWaiting(cx, worker));
    this.notifyIfFailed(cx, job);
  }

  /** `lost` counts the expired leases since the worker's last report. At its limit, the worker gets no more jobs. */
  private countExpiredLease(worker: Worker): void {
    worker.lost++;
    if (worker.lost === LOST_PER_SLOT_MAX * worker.slots) {
      console.warn(`${this.name}: session ${worker.session} reports nothing, and gets no more jobs`);
    }
  }

  /** Counts a failed attempt, and moves the job to its next state. The caller must then call `notifyIfFailed`. */
  private endAttempt(cx: Context, job: Job<J>, error: string, retry: Retry): void {
    cancelTimer(this.timerKey(job.id));
    job.error = truncate(error, ERROR_BYTES_MAX);
    job.attemptsLeft = Math.max(job.attemptsLeft - 1, 0);
    if (job.attemptsLeft === 0) {
      job.worker = null;
      this.records.save(job, "failed");
    } else if (retry === "at-once") {
      this.assignOrWait(cx, job);
    } else {
      job.worker = null;
      this.records.save(job, "pausing");
      this.startTimer(job);
    }
  }

  /**
   * If the job has failed for good, runs `onFailed`. That function may use this collection, so never call this inside
   * `updateWorker`, where the worker is not stored yet.
   */
  private notifyIfFailed(cx: Context, job: Job<J>): void {
    if (job.state !== "failed" || !this.onFailed) return;
    // Several jobs can fail in one call, for example when their worker dies.
    isolatedHandler(() => {
      // `withStamp` lets `onFailed` generate ids as if it ran in the command that submitted the job. A split then keeps
      // these ids in the same partition as that command's partition key (../../ids.ts).
      synchronous(withStamp(this.records.stampOf(job.id), () => this.onFailed?.(cx, job)));
    });
  }
}

/** Returns 1 s after the first attempt, then 2 s, 4 s and so on. */
function backoffSeconds(attempt: number): number {
  return Math.min(2 ** Math.max(attempt - 1, 0), BACKOFF_SECONDS_MAX);
}

/** Returns the number of slots that a session asks for. As in the library for Rust, anything but a `u32` means 1. */
function slotsOf(capabilities: CapabilityList): number {
  const wanted = capabilities.find(([name]) => name === SLOTS)?.[1] ?? "";
  const isValid = /^\+?\d+$/.test(wanted) && Number(wanted) <= U32_MAX;
  return isValid ? Math.min(Number(wanted), SLOTS_MAX) : 1;
}

function freeSlot(worker: Worker, id: bigint): void {
  worker.jobs = without(worker.jobs, id);
  takeOffer(worker, id);
  worker.since = host.time();
}

/** Removes a job from the offers of a worker. Returns false if it was not among them. */
function takeOffer(worker: Worker, id: bigint): boolean {
  const { offers } = worker;
  if (!offers?.includes(id)) return false;
  worker.offers = without(offers, id);
  return true;
}

/** Returns the same array if it lacks the id. */
function without(ids: bigint[], id: bigint): bigint[] {
  // In QuickJS, `filter` takes several times as long, and `splice` leaves an array that is slow to encode.
  const at = ids.indexOf(id);
  return at < 0 ? ids : ids.toSpliced(at, 1);
}
