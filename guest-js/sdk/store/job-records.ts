// The stored form of jobs and their workers, for job-scheduler.ts. A *worker* is a session that takes jobs. Its
// *capabilities*, such as `resize=v1`, say which ones, and it has a *slot* for each job that it takes at a time.
//
// A worker *loses* a job if it does not report on it in time. *Typed* jobs (typed-jobs.ts) are those whose reports the
// library handles itself.
//
// All keys begin with the prefix of the collection. The *totals*, which count the jobs in each state, are stored under
// the prefix alone. The other keys continue with one byte for their kind.

import { fromUuid } from "../bytes.ts";
import { malformedState } from "../errors.ts";
import { partitioning } from "../place.ts";
import { type Bytes, host } from "../runtime.ts";
import { t } from "../types/t.ts";
import type { Infer, KeyType, Type } from "../types/type.ts";
import type { Budget } from "./budget.ts";
import { checkEmpty, keysOf, prefixOf, type Values, valuesOf } from "./collection.ts";
import { cursor, firstKey, KEYS_ONLY } from "./cursor.ts";
import type { Job, JobState, JobTotals } from "./job.ts";
import type { Span } from "./range.ts";
import { past, put, remove, valueTooLarge } from "./store.ts";

const { fromIntegerKey, toIntegerKey } = host;

const JOB_BYTES_MAX = 128 << 10;
/** A worker gets no more jobs once it has lost this many for each of its slots, without a report in between. */
export const LOST_PER_SLOT_MAX = 3;
/** The totals are six numbers of eight bytes, encoded like a key. The runtime converts them in one call. */
const Counts = t.tuple(t.uint(), t.uint(), t.uint(), t.uint(), t.uint(), t.uint());
const NO_TOTALS = "\0".repeat(6 * 8);

// The byte for each kind of key.
const JOB = "\0";
/** The list of the waiting jobs, by capability and id. */
const WAITING = "\x01";
/** The list of the failed jobs, by id. */
const FAILED = "\x02";
const WORKER = "\x03";
/** The list of the free workers, by capability, number of jobs, `since` and session. So the least busy one is first. */
const FREE = "\x04";
// Only typed jobs have these two: the idempotency key, and a result that waits for `onDone`.
export const KEY = "\x05";
export const RESULT = "\x06";

/** The type of what follows the kind in a key. */
const KEY_TYPES: Record<string, KeyType<unknown>> = {
  [JOB]: t.u64(),
  [WAITING]: t.tuple(t.string(), t.u64()),
  [FAILED]: t.u64(),
  [WORKER]: t.uuid(),
  [FREE]: t.tuple(t.string(), t.u32(), t.u64(), t.uuid()),
};

const workerFields = {
  session: t.uuid(),
  capabilities: t.array(t.string()),
  /** The number of jobs that the worker takes at a time. */
  slots: t.u32(),
  jobs: t.array(t.u64()),
  /** The time at which the worker last got or left a job, in microseconds. */
  since: t.uint(),
  /** The number of jobs that the worker has lost since its last report. */
  lost: t.u32(),
};
const Worker = t.object({
  ...workerFields,
  /** The jobs that the worker has not confirmed yet. Absent for a worker that does not confirm its jobs. */
  offers: t.array(t.u64()).optional(),
});
/** The type for writing a worker without `offers`. `Worker` would store that field as null. */
const PlainWorker = t.object(workerFields);
export type Worker = Infer<typeof Worker>;

export const idKey = (id: bigint): Bytes => toIntegerKey(id, 8, false);
/** Decodes the id at the end of a key. */
export const idOf = (key: Bytes): bigint => BigInt(fromIntegerKey(key, key.length - 8, 8, false));

/** Returns true if a worker may get another job. */
export function isFree({ jobs, slots, lost }: Worker): boolean {
  return jobs.length < slots && lost < LOST_PER_SLOT_MAX * slots;
}

export class JobRecords<J> {
  readonly name: string;
  readonly prefix: Bytes;
  readonly jobsPrefix: Bytes;
  readonly workersPrefix: Bytes;
  readonly values: Values<Job<J>>;
  /** Only for typed jobs: the capability of all workers. Jobs of an earlier module version may name a different one. */
  readonly capability: string | undefined;
  private readonly workers: Values<Worker>;
  private readonly plainWorkers: Values<Worker>;

  constructor(name: string, type: Type<Job<J>>, capability?: string) {
    this.name = name;
    this.capability = capability;
    this.prefix = prefixOf(name);
    this.jobsPrefix = this.prefix + JOB;
    this.workersPrefix = this.prefix + WORKER;
    this.values = valuesOf(name, type);
    this.workers = valuesOf(name, Worker);
    this.plainWorkers = valuesOf(name, PlainWorker);
  }

  totals(): JobTotals {
    return this.decodeTotals(host.get(this.prefix) ?? NO_TOTALS);
  }

  private decodeTotals(bytes: Bytes): JobTotals {
    const counts = host.fromKeyAs(Counts.shape, bytes, 0) as Infer<typeof Counts> | undefined;
    if (!counts) throw malformedState(this.name, "expected six numbers");
    return {
      submitted: counts[0],
      waiting: counts[1],
      pausing: counts[2],
      running: counts[3],
      failed: counts[4],
      finished: counts[5],
    };
  }

  /**
   * Returns the idempotency key of a typed job, in a module with strict keys. Its last digits are a *stamp*, with which
   * the job's callbacks draw new ids for the same partition as the command that submitted it (../ids.ts).
   */
  stampOf(id: bigint): string | undefined {
    return partitioning.hasStrictKeys ? host.get(this.prefix + KEY + idKey(id)) : undefined;
  }

  /** Returns a job as it is stored. */
  bytesOf(id: bigint): Bytes | undefined {
    return host.get(this.prefix + JOB + idKey(id));
  }

  /** Reads a job, and charges its size to `budget`. */
  job(id: bigint, budget?: Budget): Job<J> | undefined {
    const bytes = this.bytesOf(id);
    budget?.spend(bytes?.length ?? 0);
    return bytes === undefined ? undefined : this.values.decode(bytes);
  }

  /** Returns the range of keys with larger ids than `id`, among all jobs or in the list of the failed ones. */
  idsAfter(id: bigint, kind: "all" | "failed"): Span {
    const prefix = this.prefix + (kind === "all" ? JOB : FAILED);
    return { prefix: this.prefix, start: past(prefix + idKey(id)), end: past(prefix) };
  }

  /**
   * Stores a job in a new state, updates the totals, and adds a waiting or failed job to its list. If the job was in a
   * list before, the caller removes it from there.
   */
  save(job: Job<J>, state: JobState): void {
    const totals = this.totals();
    // Ids count the submitted jobs from 1.
    const isNew = job.id > totals.submitted;
    if (isNew) totals.submitted++;
    else totals[job.state]--;
    totals[state]++;
    job.state = state;
    const value = this.values.encode(job);
    if (isNew && value.length > JOB_BYTES_MAX) throw valueTooLarge("a job", value, JOB_BYTES_MAX);
    this.setTotals(totals);
    put(this.prefix + JOB + idKey(job.id), value);
    const listed = this.listKey(job);
    if (listed) put(listed, "");
  }

  /** Deletes a job, and updates the totals. `isFinished` is false for a cancelled job. */
  delete(job: Job<J>, isFinished: boolean): void {
    const totals = this.totals();
    totals[job.state]--;
    if (isFinished) totals.finished++;
    this.setTotals(totals);
    this.removeJob(idKey(job.id));
    const listed = this.listKey(job);
    if (listed) remove(listed);
  }

  /** For a split: returns the prefixes of the records other than the jobs and their totals. */
  skippedPrefixes(): Bytes[] {
    return [WAITING, FAILED, WORKER, FREE, KEY, RESULT].map((kind) => this.prefix + kind);
  }

  /** In a split: returns the keys of the records that travel with the job that has this stored key. */
  notedKeys(jobKey: Bytes): Bytes[] {
    const id = idKey(idOf(jobKey));
    return [this.prefix + KEY + id, this.prefix + RESULT + id];
  }

  /** In a split: adds a job to one half, and counts it. `value` is the encoded job. */
  adopt(job: Job<J>, value: Bytes): void {
    const totals = this.totals();
    totals[job.state]++;
    this.setTotals(totals);
    put(this.prefix + JOB + idKey(job.id), value);
    const listed = this.listKey(job);
    if (listed) put(listed, "");
  }

  /**
   * In a split: takes over two totals of the old partition. Both halves get `submitted`, so that they reuse no id. Only
   * the half that stays gets `finished`, so that no job counts twice. `adopt` counts the other states.
   */
  adoptTotals(value: Bytes, isStaying: boolean): void {
    const source = this.decodeTotals(value);
    const totals = this.totals();
    totals.submitted = source.submitted;
    if (isStaying) totals.finished = source.finished;
    this.setTotals(totals);
  }

  /** Removes a job from the list of the failed ones. The caller stores it in a new state. */
  unlistFailed(id: bigint): void {
    remove(this.prefix + FAILED + idKey(id));
  }

  /** Deletes the oldest failed job, if there are more than `max`. */
  limitFailed(max: number): void {
    const totals = this.totals();
    if (totals.failed <= max) return;
    const oldest = firstKey(this.prefix + FAILED);
    if (!oldest) return;
    totals.failed--;
    this.setTotals(totals);
    remove(oldest);
    // The last eight bytes are the id.
    this.removeJob(oldest.slice(-8));
  }

  /** Returns the key of the oldest job for one of these capabilities, in the list of the waiting jobs. */
  oldestWaiting(capabilities: string[]): Bytes | undefined {
    if (this.capability) {
      // A worker of typed jobs takes them all, whichever capability they name.
      return capabilities.includes(this.capability) ? firstKey(this.prefix + WAITING) : undefined;
    }
    let oldest: Bytes | undefined;
    for (const capability of capabilities) {
      const key = firstKey(this.prefix + WAITING + host.toStringKey(capability));
      // The last eight bytes are the id.
      if (key && (!oldest || key.slice(-8) < oldest.slice(-8))) oldest = key;
    }
    return oldest;
  }

  /** Returns the session of the free worker with the fewest jobs, other than `except`. */
  freeWorker(capability: string, except: string | null): Bytes | undefined {
    const prefix = this.prefix + FREE + host.toStringKey(this.capability ?? capability);
    // Read two keys, because the first may be that of `except`.
    const next = cursor(prefix, past(prefix), KEYS_ONLY, 2);
    // The last 16 bytes of a key are the session.
    const first = next()?.[0].slice(-16);
    if (except === null || first !== fromUuid(except)) return first;
    return next()?.[0].slice(-16);
  }

  worker(session: Bytes): Worker | undefined {
    return this.workers.load(this.workersPrefix + session);
  }

  /** Adds, changes or removes a worker, with its `FREE` keys. `old` is its stored state, and `worker` its new one. */
  replaceWorker(session: Bytes, old: Worker | undefined, worker: Worker | undefined): void {
    this.storeWorker(session, this.freeKeys(session, old), worker);
  }

  /** Changes a worker, unless its session has ended. */
  updateWorker(session: Bytes, change: (worker: Worker) => void): void {
    const worker = this.worker(session);
    if (!worker) return;
    const oldFreeKeys = this.freeKeys(session, worker);
    change(worker);
    this.storeWorker(session, oldFreeKeys, worker);
  }

  /** Throws unless a stored entry of the collection can be decoded. */
  checkEntry(key: Bytes, value: Bytes): void {
    const kind = key.charAt(this.prefix.length);
    if (kind === "") {
      // This key is that of the totals. Reading them checks them.
      this.totals();
      return;
    }
    const keyType = KEY_TYPES[kind];
    if (!keyType) throw malformedState(this.name, "a key of another type");
    // Decode the key without the byte for its kind.
    keysOf(this.name, keyType).decode(this.prefix + key.slice(this.prefix.length + 1));
    if (kind === JOB) this.values.decode(value);
    else if (kind === WORKER) this.workers.decode(value);
    else checkEmpty(this.name, value);
  }

  private storeWorker(session: Bytes, oldFreeKeys: Bytes[], worker: Worker | undefined): void {
    for (const key of oldFreeKeys) remove(key);
    for (const key of this.freeKeys(session, worker)) put(key, "");
    if (worker) put(this.workersPrefix + session, this.encodeWorker(worker));
    else remove(this.workersPrefix + session);
  }

  private encodeWorker(worker: Worker): Bytes {
    return (worker.offers ? this.workers : this.plainWorkers).encode(worker);
  }

  private removeJob(id: Bytes): void {
    for (const kind of this.capability ? [JOB, KEY, RESULT] : [JOB]) remove(this.prefix + kind + id);
  }

  private setTotals({ submitted, waiting, pausing, running, failed, finished }: JobTotals): void {
    const counts = [submitted, waiting, pausing, running, failed, finished];
    put(this.prefix, host.toKeyAs(Counts.shape, counts, "") ?? Counts.key.encode(counts));
  }

  /** Returns the key of a job in the list of the waiting or of the failed ones. */
  private listKey({ id, state, capability }: Job<J>): Bytes | undefined {
    if (state === "waiting") return this.prefix + WAITING + host.toStringKey(capability) + idKey(id);
    return state === "failed" ? this.prefix + FAILED + idKey(id) : undefined;
  }

  /** Returns the keys of a worker in the list of the free ones. */
  private freeKeys(session: Bytes, worker: Worker | undefined): Bytes[] {
    if (!worker || !isFree(worker)) return [];
    const order = toIntegerKey(worker.jobs.length, 4, false) + toIntegerKey(worker.since, 8, false);
    return worker.capabilities.map(
      (capability) => this.prefix + FREE + host.toStringKey(capability) + order + session,
    );
  }
}
