// Gives jobs to workers, and takes them back (docs/build/jobs.md, "Assignment").
//
// A worker that confirms its jobs gets each one as an offer. The attempt counts only from the confirmation on, so
// a dead worker uses up no attempts.

import { byteLength, fromUuid, toUuid, truncate } from "../bytes.ts";
import { type Context, type Ignored, type ReadContext, synchronous } from "../context.ts";
import { malformedState, Refusal } from "../errors.ts";
import { type Bytes, host } from "../runtime.ts";
import { Budget, STEP_BYTES } from "./budget.ts";
import type { Collection, FiredTimer } from "./collection.ts";
import { cursor } from "./cursor.ts";
import type { Job } from "./job.ts";
import { idKey, idOf, isFree, type JobRecords, LOST_PER_SLOT_MAX, type Worker } from "./job-records.ts";
import type { CapabilityList } from "./session-hooks.ts";
import { cancelTimer, remove, setTimer } from "./store.ts";

export const CAPABILITY_BYTES_MAX = 256;
/** An operation moves jobs to or from a worker until they reach this size. A timer moves the rest. */
const MOVED_BYTES_MAX = 64 << 10;
/** A flag in the id of a timer: it restarts the leases and pauses of the jobs after that id. */
const RESTART = 1n << 63n;
const ERROR_BYTES_MAX = 1024;
/** The oldest failed jobs beyond this number are deleted. */
const FAILED_MAX = 10_000;
const PAUSE_SECONDS_MAX = 60;
/** The time in which a worker must confirm an offer. */
const OFFER_SECONDS = 5;
/** The capability with the number of jobs that a worker takes at a time. */
export const SLOTS = "work-slots";
const SLOTS_MAX = 32;
const U32_MAX = 0xffff_ffff;

export type FailureHandler<J> = (cx: Context, job: Job<J>) => Ignored;

export abstract class JobScheduler<J> implements Collection {
  readonly name: string;
  readonly indexes = [];
  readonly sessionsPrefix: Bytes;
  readonly records: JobRecords<J>;
  private readonly onFailed: FailureHandler<J> | undefined;
  /** The prefix of the timer that gives a worker more jobs. The session follows. */
  private readonly assignTimer: Bytes;

  constructor(records: JobRecords<J>, onFailed: FailureHandler<J> | undefined) {
    this.name = records.name;
    this.sessionsPrefix = records.workersPrefix;
    this.records = records;
    this.onFailed = onFailed;
    this.assignTimer = `\0assign\0${records.prefix}`;
  }

  /** Gives a job to the free worker with the fewest jobs. If there is none, the job waits. */
  assignOrWait(cx: Context, job: Job<J>): void {
    // The worker that has just lost the job does not get it again at once.
    const session = this.records.freeWorker(job.capability, job.worker);
    job.worker = null;
    if (session) this.updateWorker(session, (worker) => this.assign(cx, worker, job));
    else this.records.save(job, "waiting");
  }

  /** Begins the attempt at a job that was offered to its worker. */
  confirm(job: Job<J>): void {
    this.updateWorker(fromUuid(job.worker as string), (worker) => {
      if (!takeOffer(worker, job.id))
        throw new Refusal(Refusal.NOT_ASSIGNED, `job ${job.id} has begun already`);
      this.startTimer(job);
    });
  }

  /** Gives jobs again to a worker that has missed an offer. */
  resume(cx: Context): void {
    this.updateWorker(fromUuid(cx.requireSession()), (worker) => {
      worker.lost = 0;
      this.assignWaiting(cx, worker);
    });
  }

  /** Ends an attempt that the worker has reported as failed. */
  fail(cx: Context, job: Job<J>, error: string): void {
    const session = job.worker as string;
    this.endAttempt(cx, job, error, true);
    this.release(cx, session, job.id);
    this.report(cx, job);
  }

  /** Takes a job from its worker, and lets a timer end the attempt. The cluster repeats a timer that fails. */
  postpone(cx: Context, job: Job<J>, error: string): void {
    const session = job.worker as string;
    job.error = truncate(error, ERROR_BYTES_MAX);
    job.worker = null;
    this.records.save(job, "pausing");
    this.startTimer(job);
    this.release(cx, session, job.id);
  }

  /** Returns a job of the calling session. */
  assigned(cx: ReadContext, id: bigint): Job<J> {
    const session = cx.requireSession();
    const job = this.records.job(id);
    if (job?.worker === session) return job;
    throw new Refusal(Refusal.NOT_ASSIGNED, `this session does not have job ${id}, perhaps not any more`);
  }

  delete(cx: Context, job: Job<J>, isFinished: boolean): void {
    this.records.delete(job, isFinished);
    if (job.state === "running" || job.state === "pausing") cancelTimer(this.timerKey(job.id));
    if (job.worker !== null) this.release(cx, job.worker, job.id);
  }

  /** Starts the lease of a running job, or the pause after a failed attempt. */
  startTimer({ id, state, leaseSeconds, attempt }: Job<J>): void {
    const seconds =
      state === "running" ? leaseSeconds : Math.min(2 ** Math.max(attempt - 1, 0), PAUSE_SECONDS_MAX);
    setTimer(this.timerKey(id), host.time() + seconds * 1_000_000);
  }

  checkEntry(key: Bytes, value: Bytes): void {
    this.records.checkEntry(key, value);
  }

  /** A version without this collection may have got the timers, and the jobs would then never continue. */
  activate(): void {
    const { running, pausing } = this.records.totals();
    if (running + pausing > 0) setTimer(this.timerKey(RESTART), host.time());
  }

  begin(cx: Context, session: Bytes, list: CapabilityList, confirms = false): boolean {
    const capabilities = list
      .filter(([name]) => name !== SLOTS)
      .map(([name, value]) => `${name}=${value}`)
      .filter((capability) => byteLength(capability) <= CAPABILITY_BYTES_MAX);
    if (capabilities.length === 0 || host.has(this.sessionsPrefix + session)) return false;
    const wanted = list.find(([name]) => name === SLOTS)?.[1] ?? "";
    const slots =
      /^\+?\d+$/.test(wanted) && Number(wanted) <= U32_MAX ? Math.min(Number(wanted), SLOTS_MAX) : 1;
    const since = host.time();
    const worker: Worker = { session: toUuid(session), capabilities, slots, jobs: [], since, lost: 0 };
    if (confirms) worker.offers = [];
    this.assignWaiting(cx, worker);
    this.records.replaceWorker(session, undefined, worker);
    return true;
  }

  end(cx: Context, session: Bytes, isClosedByClient: boolean): boolean {
    const worker = this.records.worker(session);
    if (!worker) return true;
    this.records.replaceWorker(session, worker, undefined);
    // The oldest job gets the next free worker.
    worker.jobs.sort((one, other) => Number(one - other));
    const budget = new Budget(MOVED_BYTES_MAX);
    while (worker.jobs.length > 0) {
      if (budget.isSpent) {
        // Without slots, the worker only keeps the list of the other jobs.
        this.records.replaceWorker(session, undefined, { ...worker, slots: 0 });
        return false;
      }
      const job = this.records.job(worker.jobs.shift() as bigint, budget);
      if (job?.worker !== worker.session) continue;
      if (takeOffer(worker, job.id)) {
        this.withdraw(cx, job);
        continue;
      }
      // The worker gave the job back on purpose, so this attempt does not count.
      if (isClosedByClient) job.attemptsLeft = Math.min(job.attemptsLeft + 1, U32_MAX);
      this.endAttempt(cx, job, "the session of the worker has ended", false);
      this.report(cx, job);
    }
    return true;
  }

  /** Handles the end of a lease or a pause, or continues the work of an earlier operation. */
  timer(cx: Context, { key }: FiredTimer): boolean {
    if (key.startsWith(this.assignTimer)) {
      this.updateWorker(key.slice(this.assignTimer.length), (worker) => this.assignWaiting(cx, worker));
      return true;
    }
    if (!key.startsWith(this.records.prefix)) return false;
    if (key.length !== this.records.prefix.length + 8)
      throw malformedState(this.name, "a key of another type");
    const id = idOf(key);
    if (id >= RESTART) {
      this.restartTimers(id - RESTART);
      return true;
    }
    const job = this.records.job(id);
    if (job?.state === "pausing") this.endPause(cx, job);
    else if (job?.state === "running" && job.worker !== null) this.endLease(cx, fromUuid(job.worker), job);
    return true;
  }

  protected abstract send(cx: Context, worker: Worker, job: Job<J>): void;

  protected endPause(cx: Context, job: Job<J>): void {
    if (job.attemptsLeft > 0) this.assignOrWait(cx, job);
    else {
      this.records.save(job, "failed");
      this.report(cx, job);
    }
  }

  private timerKey(id: bigint): Bytes {
    return this.records.prefix + idKey(id);
  }

  private restartTimers(after: bigint): void {
    const { start, end } = this.records.idsAfter(after, "all");
    const next = cursor(start, end);
    const budget = new Budget(STEP_BYTES);
    let last: bigint | undefined;
    for (let entry = next(); entry && !budget.isSpent; entry = next()) {
      budget.spend(entry[1].length);
      const job = this.records.values.decode(entry[1]);
      if (job.state === "running" || job.state === "pausing") this.startTimer(job);
      last = job.id;
    }
    if (last !== undefined) setTimer(this.timerKey(RESTART + last), host.time());
  }

  private assign(cx: Context, worker: Worker, job: Job<J>): void {
    worker.jobs.push(job.id);
    worker.since = host.time();
    job.worker = worker.session;
    job.attempt++;
    this.records.save(job, "running");
    if (worker.offers) {
      worker.offers = [...worker.offers, job.id];
      setTimer(this.timerKey(job.id), host.time() + OFFER_SECONDS * 1_000_000);
    } else this.startTimer(job);
    this.send(cx, worker, job);
  }

  /** Passes on a job that its worker has not begun, as if this worker had never had it. */
  private withdraw(cx: Context, job: Job<J>): void {
    cancelTimer(this.timerKey(job.id));
    job.attempt--;
    this.assignOrWait(cx, job);
  }

  /** Gives waiting jobs to a worker, oldest first, until it has no free slot. */
  private assignWaiting(cx: Context, worker: Worker): void {
    const budget = new Budget(MOVED_BYTES_MAX);
    while (isFree(worker)) {
      const key = this.records.oldestWaiting(worker.capabilities);
      if (key === undefined) return;
      if (budget.isSpent) {
        setTimer(this.assignTimer + fromUuid(worker.session), host.time());
        return;
      }
      remove(key);
      const job = this.records.job(idOf(key), budget);
      if (job) this.assign(cx, worker, job);
    }
  }

  /** Takes a job away from a worker that has reported, and gives the worker others. */
  private release(cx: Context, session: string, id: bigint): void {
    this.updateWorker(fromUuid(session), (worker) => {
      leave(worker, id);
      worker.lost = 0;
      this.assignWaiting(cx, worker);
    });
  }

  /** Takes a job away from a worker that has not reported in time. */
  private endLease(cx: Context, session: Bytes, job: Job<J>): void {
    let wasOffer = false;
    this.updateWorker(session, (worker) => {
      wasOffer = takeOffer(worker, job.id);
      leave(worker, job.id);
      // The worker gets no more jobs until it reports.
      if (wasOffer) worker.lost = LOST_PER_SLOT_MAX * worker.slots;
      else if (++worker.lost === LOST_PER_SLOT_MAX * worker.slots) {
        console.warn(`${this.name}: session ${worker.session} reports nothing, and gets no more jobs`);
      }
    });
    if (wasOffer) {
      this.withdraw(cx, job);
      return;
    }
    this.endAttempt(cx, job, "the worker did not report in time", false);
    this.updateWorker(session, (worker) => this.assignWaiting(cx, worker));
    this.report(cx, job);
  }

  /** Handles an attempt that came to nothing. `report` must get the job afterwards. */
  private endAttempt(cx: Context, job: Job<J>, error: string, pauses: boolean): void {
    cancelTimer(this.timerKey(job.id));
    job.error = truncate(error, ERROR_BYTES_MAX);
    job.attemptsLeft = Math.max(job.attemptsLeft - 1, 0);
    if (job.attemptsLeft > 0 && !pauses) {
      this.assignOrWait(cx, job);
      return;
    }
    job.worker = null;
    this.records.save(job, job.attemptsLeft === 0 ? "failed" : "pausing");
    if (job.attemptsLeft > 0) this.startTimer(job);
  }

  /** Calls the module for a failed job. The module may use this collection, so all workers must be stored. */
  private report(cx: Context, job: Job<J>): void {
    if (job.state !== "failed") return;
    synchronous(this.onFailed?.(cx, job));
    this.records.limitFailed(FAILED_MAX);
  }

  /** Changes a worker, unless its session has ended. */
  private updateWorker(session: Bytes, change: (worker: Worker) => void): void {
    const old = this.records.worker(session);
    if (!old) return;
    const worker = { ...old, jobs: [...old.jobs] };
    change(worker);
    this.records.replaceWorker(session, old, worker);
  }
}

function leave(worker: Worker, id: bigint): void {
  worker.jobs = worker.jobs.filter((other) => other !== id);
  takeOffer(worker, id);
  worker.since = host.time();
}

/** Removes a job from the offers of a worker. Returns false if it was not among them. */
function takeOffer(worker: Worker, id: bigint): boolean {
  if (!worker.offers?.includes(id)) return false;
  worker.offers = worker.offers.filter((other) => other !== id);
  return true;
}
