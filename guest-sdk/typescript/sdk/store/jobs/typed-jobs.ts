// Typed jobs: work that a module hands to a client, its *worker* (specified in guest-sdk/src/work.rs).
//
// Say that a module submits a job to the collection `mails`:
//
// 1. The library sends a request to a free worker's session. This is one *attempt* at the job.
// 2. The worker sends the mail, and *reports* its result with the library's command `quorate.jobs.mails`.
// 3. This command deletes the job, and calls the author's `onDone`. If all attempts have failed, it calls `onFailed`.
//
// If the author's function throws or traps, the command is undone, and the result would be lost. So the worker repeats
// its report with `later: true`. The library then only stores the outcome, and *pauses* the job until a timer calls the
// author's function again.

import { toUuid } from "../../bytes.ts";
import { type Context, type Ignored, type ReadContext, synchronous } from "../../context.ts";
import { malformedPayload, Refusal } from "../../errors.ts";
import { command, type ModuleFunction } from "../../functions.ts";
import { stamped, withStamp } from "../../ids.ts";
import { declare, registry } from "../../registry.ts";
import { sendRequest } from "../../requests.ts";
import { type Bytes, host } from "../../runtime.ts";
import type { JobOwnerOptions } from "../../split/declarations.ts";
import { BAD, reason } from "../../types/mismatch.ts";
import { kebabCase, object } from "../../types/object.ts";
import { t } from "../../types/t.ts";
import { type AnyType, encodeJson, type Infer } from "../../types/type.ts";
import { refusingUnknown } from "../../types/unknown-fields.ts";
import { type Values, valuesOf } from "../collection.ts";
import type { EditOptions } from "../editable.ts";
import type { CapabilityList } from "../session-hooks.ts";
import { put } from "../store.ts";
import { type Job, jobType } from "./job.ts";
import { type JobLimits, JobList } from "./job-list.ts";
import { JobRecords, KEY, RESULT, type Worker } from "./job-records.ts";
import { type FailureHandler, JobScheduler, type RetryOptions, SLOTS } from "./job-scheduler.ts";

/** A *capability* is a name with a value that a client gives to its session. This one names the jobs that it wants. */
export const WORK_ON = "work-on";
/** The capability of a worker that confirms each job before it begins. Any value counts. */
const CONFIRMS = "work-confirms";
/** The closing brace of a request to a worker, whose JSON is `{"quorate.jobs.NAME":ATTEMPT}`. */
const REQUEST_END = "}";

export interface TypedJobsOptions<J, R> extends JobLimits, EditOptions, RetryOptions, JobOwnerOptions<J> {
  /** The type of the worker's result. Without it, the result is ignored. */
  returns?: AnyType<R>;
  /** The only client that gets the jobs, if the cluster authenticates its clients. By default, any client. */
  worker?: string;
  /** Takes effect exactly once. After an exception, the result is kept, and this runs again later. */
  onDone?: (cx: Context, job: Job<J>, result: NoInfer<R>) => Ignored;
  /** Runs when the last attempt has failed, or the worker gives up. After an exception, it runs again later. */
  onFailed?: FailureHandler<J>;
  /** Must be absent. With this option, `jobs()` declares jobs whose commands the author writes (jobs.ts). */
  capability?: undefined;
}

/**
 * The argument of the command `quorate.jobs.NAME`.
 *
 * A worker with the capability `CONFIRMS` gets each job as an *offer*, which it must confirm before it begins.
 * A *lease* is the time within which the worker must report again, or else it loses the job.
 */
const Report = t.object({
  job: t.u64(),
  /** "begun" confirms an offer, "ready" asks for jobs after a missed offer, and "running" renews the lease. */
  outcome: t.enum("begun", "ready", "running", "done", "failed", "given-up"),
  result: t.json().optional(),
  error: t.string().optional(),
  later: t.boolean().optional(),
});

/** The jobs of a collection, as clients see them. */
export interface JobsInterface {
  readonly name: string;
  /** The name of the request with an attempt, and of the command with a report. */
  readonly tag: string;
  /** The only client that may work on these jobs. */
  readonly worker: string | undefined;
  readonly payload: AnyType;
  readonly returns: AnyType | undefined;
  /** The command that takes the reports of workers. */
  readonly report: ModuleFunction;
}

/** `J` is the payload of a job, and `R` its result. */
class TypedScheduler<J, R> extends JobScheduler<J> {
  private readonly options: TypedJobsOptions<J, R>;
  // The types of an attempt in a request: for a worker that begins at once, and for one that must confirm.
  private readonly request: AnyType;
  private readonly offer: AnyType;
  /** The start of each request: `{"quorate.jobs.NAME":`. It is not part of the two types above. */
  private readonly requestStart: Bytes;
  private readonly results: Values<R>;

  constructor(records: JobRecords<J>, payload: AnyType<J>, options: TypedJobsOptions<J, R>) {
    super(records, options);
    const head = { id: t.u64(), key: t.string(), attempt: t.u32(), leaseSeconds: t.u32() };
    this.options = options;
    this.request = object({ ...head, payload }, kebabCase);
    this.offer = object({ ...head, offer: t.boolean(), payload }, kebabCase);
    this.requestStart = `{"${tagOf(this.name)}":`;
    this.results = valuesOf(this.name, options.returns ?? (t.json() as AnyType as AnyType<R>));
  }

  /** Returns the idempotency key of a job, which is equal in all attempts. Creates it if the job has none yet. */
  ensureKey(id: bigint): string {
    const stored = this.records.idempotencyKey(id);
    let key = host.get(stored);
    if (key === undefined) {
      // With the setting `strictKeys`, `stamped` records the partition of the running command in the last digits. This
      // *stamp* lets `onDone` generate ids that belong to the same partition (../../ids.ts).
      key = stamped(toUuid(host.randomBytes(16)).replaceAll("-", ""));
      put(stored, key);
    }
    return key;
  }

  /** Handles a report. With `later`, it runs neither `onDone` nor `onFailed`, and leaves that to `endPause`. */
  take(cx: Context, report: Infer<typeof Report>): void {
    if (report.outcome === "ready") {
      this.resume(cx);
      return;
    }
    // Refuses the report unless the job is assigned to the calling session.
    const job = this.assigned(cx, report.job);
    if (report.outcome === "begun") this.confirm(job);
    else if (report.outcome === "running") this.startTimer(job);
    else if (report.outcome === "done") this.takeResult(cx, job, report);
    else this.takeFailure(cx, job, report);
  }

  private takeResult(
    cx: Context,
    job: Job<J>,
    { job: id, result, error = "", later }: Infer<typeof Report>,
  ): void {
    const { returns } = this.options;
    const value = (returns ? refusingUnknown(returns.read, result) : undefined) as R;
    if (value === BAD) throw malformedPayload("result", reason());
    if (!later) {
      this.finish(cx, job, value);
      return;
    }
    put(this.records.resultKey(id), returns ? this.results.encode(value) : "null");
    console.error(`${this.name}: the result of job ${id} waits until the module takes it: ${error}`);
    this.postpone(cx, job, error);
  }

  private takeFailure(cx: Context, job: Job<J>, { outcome, error = "", later }: Infer<typeof Report>): void {
    // Giving up makes this attempt the last one.
    if (outcome === "given-up") job.attemptsLeft = 1;
    if (later) {
      const attemptsLeft = Math.max(job.attemptsLeft - 1, 0);
      this.postpone(cx, { ...job, attemptsLeft }, error);
    } else {
      this.fail(cx, job, error);
    }
  }

  /** Makes a session a worker if it asks for these jobs. Refuses a client that the option `worker` does not name. */
  override begin(cx: Context, session: Bytes, list: CapabilityList): boolean {
    const capabilities = Object.fromEntries(list);
    if (capabilities[WORK_ON] !== this.name) return false;
    const { worker } = this.options;
    // The client's name is known only if the cluster authenticates its clients.
    const client = capabilities["quorate.client"];
    if (worker !== undefined && client !== undefined && client !== worker) {
      throw new Refusal(Refusal.FORBIDDEN, `only the client ${worker} may work on ${this.name}`);
    }
    // `SLOTS` is the capability with the number of jobs that the worker takes at a time.
    const relevant = list.filter(([name]) => name === WORK_ON || name === SLOTS);
    const confirms = list.some(([name]) => name === CONFIRMS);
    return super.begin(cx, session, relevant, confirms);
  }

  override checkEntry(key: Bytes, value: Bytes): void {
    // Typed jobs have two more kinds of entries: a stored result, and an idempotency key, which is plain bytes.
    const kind = key.charAt(this.records.prefix.length);
    if (kind === RESULT) this.results.decode(value);
    else if (kind !== KEY) super.checkEntry(key, value);
  }

  protected send(_cx: Context, worker: Worker, { id, attempt, leaseSeconds, payload }: Job<J>): void {
    const key = this.ensureKey(id);
    // Only a worker that confirms its jobs has a list of `offers`.
    const json = worker.offers
      ? encodeJson(this.offer, { id, key, attempt, leaseSeconds, offer: true, payload }, "the job")
      : encodeJson(this.request, { id, key, attempt, leaseSeconds, payload }, "the job");
    sendRequest([worker.session], this.requestStart + json + REQUEST_END);
  }

  /** If the job has paused with a stored result, this passes that result to `onDone`, and no worker runs it again. */
  protected override endPause(cx: Context, job: Job<J>): void {
    const result = host.get(this.records.resultKey(job.id));
    if (result === undefined) super.endPause(cx, job);
    else this.finish(cx, job, this.results.decode(result));
  }

  private finish(cx: Context, job: Job<J>, result: R): void {
    // Read the stamp first: it is part of the idempotency key, which is deleted with the job.
    const stamp = this.records.stampOf(job.id);
    // `true` counts the job as finished.
    this.delete(cx, job, true);
    // `synchronous` rejects an `onDone` that returns a promise.
    synchronous(withStamp(stamp, () => this.options.onDone?.(cx, job, result)));
  }
}

const tagOf = (name: string) => `quorate.jobs.${name}`;

export class TypedJobs<J, R> extends JobList<J> {
  /** For the library. */
  readonly interface: JobsInterface & { payload: AnyType<J>; returns: AnyType<R> | undefined };

  constructor(name: string, payload: AnyType<J>, options: TypedJobsOptions<J, R>) {
    if (!/^[a-z0-9-]+$/.test(name)) throw new TypeError(`name the jobs "${name}" like "welcome-mails"`);
    const { worker, returns } = options;
    const type = jobType(payload);
    const tag = tagOf(name);
    const records = new JobRecords(name, type, `${WORK_ON}=${name}`);
    const scheduler = new TypedScheduler(records, payload, options);
    super(type, scheduler, options, returns ?? t.json());
    // This command has no option `allow`, so signed-in users cannot send reports.
    const report = command({ args: Report, handler: (cx, args) => scheduler.take(cx, args) });
    this.interface = declare(registry.jobs, { name, tag, worker, payload, returns, report }, "jobs");
  }

  /** Adds a job of up to 128 KiB, and returns its id. A free worker gets it at once. */
  submit(cx: Context, payload: J, limits?: JobLimits): bigint {
    const id = this.add(cx, payload, this.scheduler.records.capability as string, limits);
    // Create the idempotency key now, even if the job must wait for a worker. Then a job that is restored from a backup
    // has the same key as before.
    (this.scheduler as TypedScheduler<J, R>).ensureKey(id);
    return id;
  }

  /** Returns the idempotency key that workers get with a job, unless the job was finished or cancelled. */
  key(_cx: ReadContext, id: bigint): string | undefined {
    return host.get(this.scheduler.records.idempotencyKey(id));
  }
}
