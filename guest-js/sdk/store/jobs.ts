// Jobs that clients do for a module.

import { byteLength } from "../bytes.ts";
import { type Context, type ReadContext, synchronous } from "../context.ts";
import { Refusal } from "../errors.ts";
import { type RequestOptions, type Requests, requests } from "../requests.ts";
import type { Bytes } from "../runtime.ts";
import { t } from "../types/t.ts";
import type { AnyType, Type } from "../types/type.ts";
import { visit } from "./budget.ts";
import { declareCollection, valuesOf } from "./collection.ts";
import { type Entry, KEYS_ONLY } from "./cursor.ts";
import { type Job, type JobTotals, jobType } from "./job.ts";
import { idOf, JobRecords } from "./job-records.ts";
import { CAPABILITY_BYTES_MAX, type FailureHandler, JobScheduler } from "./job-scheduler.ts";
import { convert, type Pass, rename } from "./migration.ts";
import { Range } from "./range.ts";
import { atomically, put } from "./store.ts";
import { declareStored } from "./stored.ts";

export interface JobSettings {
  /** The capability that a worker needs, with its value: `mailer=v1`. Every client can claim it. */
  capability: string;
  /** The number of attempts, 10 by default. */
  attempts?: number;
  /** The worker loses the job if it reports nothing for so many seconds, 60 by default. */
  leaseSeconds?: number;
}

export interface JobsOptions<J> extends JobSettings, RequestOptions {
  /** Runs in the operation in which the last attempt fails. After an exception, the attempt has not ended. */
  onFailed?: FailureHandler<J>;
}

/** A job may run more than once, although it is finished only once. */
export class Jobs<J> {
  /** The type of a whole job, for a query that returns jobs. */
  readonly type: Type<Job<J>>;
  /** The requests with which workers get the jobs. */
  readonly requests: Requests<Job<J>>;
  private readonly settings: JobSettings;
  private readonly records: JobRecords<J>;
  private readonly scheduler: JobScheduler<J>;

  constructor(name: string, payload: AnyType<J>, options: JobsOptions<J>) {
    this.type = jobType(payload);
    this.requests = requests(this.type, options);
    this.settings = options;
    this.records = new JobRecords(name, this.type);
    this.scheduler = new JobScheduler(this.records, this.requests, options.onFailed);
    declareCollection(this.scheduler);
    declareStored({ name, kind: "jobs", rows: [0], key: t.u64(), value: this.type });
  }

  /** Adds a job of up to 128 KiB, and returns its id. A free worker gets it at once. */
  submit(cx: Context, payload: J, settings?: Partial<JobSettings>): bigint {
    const capability = settings?.capability ?? this.settings.capability;
    const attempts = settings?.attempts ?? this.settings.attempts ?? 10;
    const leaseSeconds = settings?.leaseSeconds ?? this.settings.leaseSeconds ?? 60;
    if (!capability.includes("=") || byteLength(capability) > CAPABILITY_BYTES_MAX) {
      const message = `a job needs a capability such as resize=v1, of at most ${CAPABILITY_BYTES_MAX} bytes`;
      throw new Refusal(Refusal.INVALID_CAPABILITY, message);
    }
    const job: Job<J> = {
      id: BigInt(this.records.totals().submitted + 1),
      capability,
      payload,
      state: "waiting",
      worker: null,
      attempt: 0,
      attemptsLeft: attempts,
      leaseSeconds: Math.max(leaseSeconds, 1),
      error: null,
    };
    atomically(() => this.scheduler.assignOrWait(cx, job));
    return job.id;
  }

  /** Ends a job that the calling session has done, and returns it. Refuses any other session. */
  finish(cx: Context, id: bigint): Job<J> {
    const job = this.assigned(cx, id);
    atomically(() => this.scheduler.delete(cx, job, true));
    return job;
  }

  /** Tries a job of the calling session again, after 1 s, then 2 s, 4 s and so on up to a minute. */
  fail(cx: Context, id: bigint, error: string): void {
    const job = this.assigned(cx, id);
    atomically(() => this.scheduler.fail(cx, job, error));
  }

  /** Starts the lease again, because the calling session is still busy with the job. */
  renew(cx: Context, id: bigint): void {
    this.scheduler.startTimer(this.assigned(cx, id));
  }

  /** Deletes a job in any state, and returns it. */
  cancel(cx: Context, id: bigint): Job<J> | undefined {
    const job = this.records.job(id);
    if (job) atomically(() => this.scheduler.delete(cx, job, false));
    return job;
  }

  /** Returns a job, unless it was finished or cancelled. */
  get(_cx: ReadContext, id: bigint): Job<J> | undefined {
    return this.records.job(id);
  }

  /** Returns the jobs with larger ids than `id`, in order. They include the failed ones. */
  after(_cx: ReadContext, id = 0n): Range<Job<J>> {
    return new Range(this.records.idsAfter(id, "all"), 0, (_, value) => this.records.values.decode(value));
  }

  /** Returns the failed jobs with larger ids than `id`. The newest 10,000 are kept. */
  failedAfter(_cx: ReadContext, id = 0n): Range<Job<J>> {
    const { records } = this;
    const jobOf = (key: Bytes): Entry => [key, records.bytesOf(idOf(key)) ?? ""];
    return new Range(
      records.idsAfter(id, "failed"),
      KEYS_ONLY,
      (_, value) => records.values.decode(value),
      jobOf,
    );
  }

  totals(_cx: ReadContext): JobTotals {
    return this.records.totals();
  }

  /**
   * In a migration: converts the payloads that another version stored with the type `old`. The rules of `migrate`
   * of a map apply. A worker that has a job already keeps the old payload.
   */
  migrate<W>(_cx: Context, old: AnyType<W>, toNew: (old: W) => J): void {
    const { name, jobsPrefix, values } = this.records;
    const oldValues = valuesOf(name, jobType(old));
    const pass: Pass = (from, budget) =>
      visit(jobsPrefix, from, budget, (key, value) => {
        const job = oldValues.decode(value);
        const bytes = values.encode({ ...job, payload: synchronous(toNew(job.payload)) });
        budget.spend(bytes.length);
        put(key, bytes);
      });
    convert(name, [pass]);
  }

  /** In a migration: takes over the jobs and workers that another version had under `oldName`. */
  renameFrom(_cx: Context, oldName: string): void {
    rename(oldName, this.records.name);
  }

  private assigned(cx: ReadContext, id: bigint): Job<J> {
    const session = cx.requireSession();
    const job = this.records.job(id);
    if (job?.worker === session) return job;
    throw new Refusal(Refusal.NOT_ASSIGNED, `this session does not have job ${id}, perhaps not any more`);
  }
}

/**
 * Declares jobs for workers, such as mails to send. A module has no network, so clients call other services
 * for it. A worker is a session with the capability of the job. It reports the end with a command of your
 * module, which calls `finish` or `fail`.
 */
export function jobs<J>(name: string, payload: AnyType<J>, options: JobsOptions<NoInfer<J>>): Jobs<J> {
  return new Jobs(name, payload, options);
}
