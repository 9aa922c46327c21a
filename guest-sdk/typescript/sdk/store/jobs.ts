// The function `jobs`, which declares work for *workers*: clients that run outside the module. There are two kinds:
//
// - With the option `capability`, it returns `Jobs` of this file. A *capability* is a label, such as `mailer=v1`, that
//   a client gives its session. Sessions with this label get the jobs, and report with the author's own commands.
// - Otherwise it returns *typed jobs*, whose workers report with a command of the library (typed-jobs.ts).

import { byteLength } from "../bytes.ts";
import type { Context } from "../context.ts";
import { Refusal } from "../errors.ts";
import type { NoResult } from "../functions.ts";
import { type RequestOptions, type Requests, requests } from "../requests.ts";
import type { JobOwnerOptions } from "../split/declarations.ts";
import type { AnyType } from "../types/type.ts";
import type { EditOptions } from "./editable.ts";
import { type Job, jobType } from "./jobs/job.ts";
import { type JobLimits, JobList } from "./jobs/job-list.ts";
import { JobRecords, type Worker } from "./jobs/job-records.ts";
import {
  CAPABILITY_BYTES_MAX,
  type FailureHandler,
  JobScheduler,
  type RetryOptions,
} from "./jobs/job-scheduler.ts";
import { TypedJobs, type TypedJobsOptions } from "./jobs/typed-jobs.ts";
import { atomically } from "./store.ts";

export interface JobSettings extends JobLimits {
  /** The capability that a worker needs, such as `mailer=v1`. Any client can give it to its session. */
  capability: string;
}

export interface JobsOptions<J>
  extends JobSettings,
    RequestOptions,
    EditOptions,
    RetryOptions,
    JobOwnerOptions<J> {
  /** Runs when the last attempt fails, as part of the same operation. If it throws, the failure is not recorded. */
  onFailed?: FailureHandler<J>;
}

export class Jobs<J> extends JobList<J> {
  /** The requests with which workers get the jobs. */
  readonly requests: Requests<Job<J>>;
  private readonly capability: string;

  constructor(name: string, payload: AnyType<J>, options: JobsOptions<J>) {
    const type = jobType(payload);
    const sent = requests(type, options);
    // This kind of jobs reaches its worker as an ordinary request, with the whole job as the payload.
    class Scheduler extends JobScheduler<J> {
      protected send(cx: Context, { session }: Worker, job: Job<J>): void {
        sent.send(cx, session, job);
      }
    }
    super(type, new Scheduler(new JobRecords(name, type), options), options);
    this.requests = sent;
    this.capability = options.capability;
  }

  /** Adds a job of up to 128 KiB, and returns its id. A free worker gets it at once. */
  submit(cx: Context, payload: J, settings?: Partial<JobSettings>): bigint {
    const capability = settings?.capability ?? this.capability;
    if (!capability.includes("=") || byteLength(capability) > CAPABILITY_BYTES_MAX) {
      const message = `a job needs a capability such as resize=v1, of at most ${CAPABILITY_BYTES_MAX} bytes`;
      throw new Refusal(Refusal.INVALID_CAPABILITY, message);
    }
    return this.add(cx, payload, capability, settings);
  }

  /** Ends a job that the calling session has done, and returns it. Refuses any other session. */
  finish(cx: Context, id: bigint): Job<J> {
    const job = this.scheduler.assigned(cx, id);
    // With `true`, the totals count the job as finished.
    atomically(() => this.scheduler.delete(cx, job, true));
    return job;
  }

  /** Tries a job of the calling session again, after 1 s, then 2 s, 4 s and so on up to a minute. */
  fail(cx: Context, id: bigint, error: string): void {
    const job = this.scheduler.assigned(cx, id);
    atomically(() => this.scheduler.fail(cx, job, error));
  }

  /** Restarts the time limit (`leaseSeconds`) of a job, because the calling session is still busy with it. */
  renew(cx: Context, id: bigint): void {
    this.scheduler.startTimer(this.scheduler.assigned(cx, id));
  }
}

/** Declares jobs, such as mails to send. A module has no network, so a worker calls other services for it. */
export function jobs<J, R = NoResult>(
  name: string,
  payload: AnyType<J>,
  options?: TypedJobsOptions<NoInfer<J>, R>,
): TypedJobs<J, R>;
/**
 * Declares jobs for the sessions with a capability. They report with your commands, which call `finish` or `fail`.
 * A session takes as many jobs at a time as its capability `work-slots` says. If the module has several kinds of such
 * jobs, each needs the option `variant`, the name under which its workers receive the jobs.
 *
 * An attempt begins as soon as the job is sent, whether the worker receives it or not. If a worker crashes, its session
 * lasts until its timeout, and may get further jobs. These wait for up to `leaseSeconds`, the time limit of an attempt.
 * So choose a short limit for urgent jobs.
 *
 * `quorate work --capability bank=v1 --exec ./pay` is such a worker. It needs JSON, and the commands `done`, `failed`
 * and `renew` with the parameters of this example. Its result is always a string.
 *
 * Every client can claim any capability. To allow only one client, check the capability `quorate.client`, which only
 * a secure cluster sets:
 *
 * ```ts
 * const Payout = t.object({ account: t.string(), amount: t.uint() });
 * const payouts = jobs("payouts", Payout, {
 *   capability: "bank=v1",
 *   onFailed: (_cx, job) => console.warn(`${job.payload.account} was not paid`),
 * });
 *
 * export default defineModule({
 *   commands: {
 *     pay: command({ args: Payout, returns: t.u64(), handler: (cx, payout) => payouts.submit(cx, payout) }),
 *     done: command({
 *       args: { job: t.u64(), result: t.string() },
 *       handler: (cx, { job, result }) => console.log(payouts.finish(cx, job).payload.account, result),
 *     }),
 *     failed: command({
 *       args: { job: t.u64(), error: t.string() },
 *       handler: (cx, { job, error }) => payouts.fail(cx, job, error),
 *     }),
 *     renew: command({ args: { job: t.u64() }, handler: (cx, { job }) => payouts.renew(cx, job) }),
 *   },
 *   sessionCreated(_cx, _session, capabilities) {
 *     if ("bank" in capabilities && capabilities["quorate.client"] !== "payer") {
 *       throw new Refusal(1, "only the client payer may pay out");
 *     }
 *   },
 * });
 * ```
 *
 * To change to typed jobs, keep the name and the payload, and deploy. The stored jobs go to the new workers, and get
 * an idempotency key at their next attempt. The way back is refused while a job with such a key is stored.
 */
export function jobs<J>(name: string, payload: AnyType<J>, options: JobsOptions<NoInfer<J>>): Jobs<J>;
export function jobs<J>(
  name: string,
  payload: AnyType<J>,
  options: TypedJobsOptions<J, unknown> | JobsOptions<J> = {},
) {
  if (options.capability === undefined) return new TypedJobs(name, payload, options);
  const unused = ["returns", "worker", "onDone"].find((option) => option in options);
  if (unused) throw new TypeError(`the jobs ${name} have \`${unused}\`, so remove \`capability\``);
  return new Jobs(name, payload, options);
}
