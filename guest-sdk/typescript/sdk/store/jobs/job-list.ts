// The base class of both kinds of job collections, with the methods that add, read, cancel and migrate jobs.
//
// The kinds differ in how a worker reports: with the author's own commands (jobs.ts), or with a command of the
// library (typed-jobs.ts). job-scheduler.ts explains the states of a job.

import { type Context, type ReadContext, synchronous } from "../../context.ts";
import type { Bytes } from "../../runtime.ts";
import { declareOwnedJobs, type JobOwnerOptions } from "../../split/declarations.ts";
import { t } from "../../types/t.ts";
import type { AnyType, Type } from "../../types/type.ts";
import { declareCollection, valuesOf } from "../collection.ts";
import { type Entry, KEYS_ONLY } from "../cursor.ts";
import { declareEditable, type EditOptions } from "../editable.ts";
import { visit } from "../migration/budget.ts";
import type { Converted } from "../migration/converted.ts";
import { declareStored } from "../migration/stored.ts";
import { convert, type Pass, rename } from "../migration.ts";
import { Range } from "../range.ts";
import { atomically, put } from "../store.ts";
import { type Job, type JobTotals, jobType } from "./job.ts";
import { idOf, type JobRecords } from "./job-records.ts";
import type { JobScheduler } from "./job-scheduler.ts";

export interface JobLimits {
  /** The number of attempts, 10 by default. */
  attempts?: number;
  /** The worker loses the job if it reports nothing for this many seconds, 60 by default. */
  leaseSeconds?: number;
}

/** `J` is the payload of a job. Workers may run a job more than once, but the module accepts only one result. */
export abstract class JobList<J> {
  /** The type of a whole job, for a query that returns jobs. */
  readonly type: Type<Job<J>>;
  protected readonly scheduler: JobScheduler<J>;
  private readonly records: JobRecords<J>;
  private readonly limits: JobLimits;

  constructor(
    type: Type<Job<J>>,
    scheduler: JobScheduler<J>,
    options: JobLimits & EditOptions & JobOwnerOptions<J>,
    result?: AnyType,
  ) {
    this.type = type;
    this.scheduler = scheduler;
    this.records = scheduler.records;
    this.limits = options;
    declareCollection(scheduler);
    declareEditable({ name: scheduler.name, options, jobs: scheduler });
    declareOwnedJobs(scheduler.records, options.owner);
    // The collection also stores workers and lists. `rows` says which keys are jobs: those with a 0 after the name.
    declareStored({ name: scheduler.name, kind: "jobs", rows: [0], key: t.u64(), value: type, result });
  }

  /** Deletes a job in any state, and returns it. */
  cancel(cx: Context, id: bigint): Job<J> | undefined {
    const job = this.records.job(id);
    // `false`: the job does not count as finished.
    if (job) atomically(() => this.scheduler.delete(cx, job, false));
    return job;
  }

  /** Returns a job, unless it was finished or cancelled. */
  get(_cx: ReadContext, id: bigint): Job<J> | undefined {
    return this.records.job(id);
  }

  /** Returns the jobs with larger ids than `id`, in order. They include the failed ones. */
  after(_cx: ReadContext, id = 0n): Range<Job<J>> {
    // The 0 stands for a scan without flags, which returns keys and values in ascending order.
    return new Range(this.records.idsAfter(id, "all"), 0, {
      decode: (_, value) => this.records.values.decode(value),
    });
  }

  /** Returns the failed jobs with larger ids than `id`. Each stays until it is cancelled, retried or discarded. */
  failedAfter(_cx: ReadContext, id = 0n): Range<Job<J>> {
    const { records } = this;
    const jobOf = (key: Bytes): Entry => [key, records.bytesOf(idOf(key)) ?? ""];
    const decode = (_: Bytes, value: Bytes) => records.values.decode(value);
    // The list of failed jobs has only their ids, like an index. So the range scans keys, and `jobOf` loads each job.
    return new Range(records.idsAfter(id, "failed"), KEYS_ONLY, { decode, rowOf: jobOf });
  }

  totals(_cx: ReadContext): JobTotals {
    return this.records.totals();
  }

  /**
   * In a migration: converts the payloads that another version stored with the type `old`. A worker that has
   * already received a job keeps the old payload.
   *
   * Call this before all other changes, and do not catch its exception. Much data takes several steps, and
   * each step calls the migration again.
   */
  migrate<W>(_cx: Context, old: AnyType<W>, toNew: (old: W) => Converted<J, this>): void {
    const { name, jobsPrefix, values } = this.records;
    const oldValues = valuesOf(name, jobType(old));
    // Converts jobs from the key `from` on, until the step's budget is spent. Returns the key at which to continue.
    const pass: Pass = (from) =>
      visit(jobsPrefix, from, (key, value) => {
        const job = oldValues.decode(value);
        const bytes = values.encode({ ...job, payload: synchronous(toNew(job.payload)) });
        put(key, bytes);
      });
    convert(name, [pass]);
  }

  /** In a migration: takes over the jobs and workers that another version had under `oldName`. */
  renameFrom(_cx: Context, oldName: string): void {
    rename(oldName, this.records.name);
  }

  /** Creates a job for the workers with `capability`, and returns its id. `settings` override the usual limits. */
  protected add(cx: Context, payload: J, capability: string, settings?: JobLimits): bigint {
    const attempts = settings?.attempts ?? this.limits.attempts ?? 10;
    const leaseSeconds = settings?.leaseSeconds ?? this.limits.leaseSeconds ?? 60;
    const job: Job<J> = {
      id: this.records.nextId(),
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
}
