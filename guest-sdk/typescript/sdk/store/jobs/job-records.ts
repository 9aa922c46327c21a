// Stores the jobs of one collection and their workers. job-scheduler.ts decides which worker gets which job.
//
// Suppose that job 7 resizes an image. It needs a *worker*, a session that takes jobs, with the *capability* `resize`.
// The store then has these keys, each after the prefix of the collection:
//
//   (nothing)                    the *totals*: how many jobs are in each state
//   JOB, 7                       the job
//   WAITING, "resize", 7         an empty value, while the job waits for a worker
//   FAILED, 7                    an empty value, if the job has failed for good
//   WORKER, session              a worker
//   FREE, "resize", …, session   an empty value, while this worker can take another job
//
// A collection may be *typed*: the library itself receives the workers' reports, and calls the author's `onDone` or
// `onFailed`. A typed job can have two more keys, of the kinds `KEY` and `RESULT`.

import { fromUuid } from "../../bytes.ts";
import { malformedState } from "../../errors.ts";
import { partitioning } from "../../place.ts";
import { type Bytes, host, shortcut } from "../../runtime.ts";
import { OTHER } from "../../types/shape.ts";
import { t } from "../../types/t.ts";
import type { Infer, KeyType, Type } from "../../types/type.ts";
import { checkEmpty, keysOf, prefixOf, type Values, valuesOf } from "../collection.ts";
import { cursor, firstKey, KEYS_ONLY } from "../cursor.ts";
import type { ByteLimit } from "../migration/byte-limit.ts";
import type { Span } from "../range.ts";
import { isLive, past, put, remove, valueTooLarge } from "../store.ts";
import type { Job, JobState, JobTotals } from "./job.ts";

const { fromIntegerKey, fromKeyAs, get, scan, toIntegerKey, toKeyAs, toStringKey } = host;

const JOB_BYTES_MAX = 128 << 10;
/** A worker *loses* a job by not reporting in time. After this many in a row for each slot, it gets no more jobs. */
export const LOST_PER_SLOT_MAX = 3;
/** The totals are six numbers of eight bytes, encoded like a key. The runtime converts them in one call. */
const Counts = t.tuple(t.uint(), t.uint(), t.uint(), t.uint(), t.uint(), t.uint());
type Counts = Infer<typeof Counts>;
/** The position of each total in `Counts`. A job is "pausing" between a failed attempt and the next one. */
const AT = { submitted: 0, waiting: 1, pausing: 2, running: 3, failed: 4, finished: 5 } as const;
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

/** The type of what follows the kind in a key. `checkEntry` decodes stored keys with it. */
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
  /**
   * Some workers get each job as an *offer* first, and must confirm it before the attempt counts. These are the jobs
   * that await this confirmation. Other workers lack the field.
   */
  offers: t.array(t.u64()).optional(),
});
/** The type for writing a worker without `offers`. `Worker` would store that field as null. */
const PlainWorker = t.object(workerFields);
export type Worker = Infer<typeof Worker>;

export const idKey = (id: bigint): Bytes => toIntegerKey(id, 8, false);
/** Returns a function that appends an id to `prefix`. */
export function idKeys(prefix: Bytes) {
  const encode = (id: bigint) => prefix + idKey(id);
  // `shortcut` replaces `encode` with faster code in C, which needs the types of a key and of a value.
  const idShape = t.u64().shape;
  const noValueShape = OTHER;
  return shortcut("encodeKey", prefix, idShape, noValueShape, encode);
}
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
  /**
   * Set exactly if the jobs are typed: the one capability that all their workers have. It applies even to a job that an
   * earlier version of the module has stored with a different capability.
   */
  readonly capability: string | undefined;
  // These three return the stored keys of a job, of its idempotency key, and of its result.
  readonly jobKey: (id: bigint) => Bytes;
  readonly idempotencyKey: (id: bigint) => Bytes;
  readonly resultKey: (id: bigint) => Bytes;
  private readonly waiting: Span;
  private readonly workers: Values<Worker>;
  private readonly plainWorkers: Values<Worker>;

  constructor(name: string, type: Type<Job<J>>, capability?: string) {
    this.name = name;
    this.capability = capability;
    this.prefix = prefixOf(name);
    this.jobsPrefix = this.prefix + JOB;
    this.workersPrefix = this.prefix + WORKER;
    this.values = valuesOf(name, type);
    this.jobKey = idKeys(this.jobsPrefix);
    this.idempotencyKey = idKeys(this.prefix + KEY);
    this.resultKey = idKeys(this.prefix + RESULT);
    this.waiting = { prefix: this.prefix, start: this.prefix + WAITING, end: past(this.prefix + WAITING) };
    this.workers = valuesOf(name, Worker);
    this.plainWorkers = valuesOf(name, PlainWorker);
  }

  totals(): JobTotals {
    const counts = this.counts();
    return {
      submitted: counts[AT.submitted],
      waiting: counts[AT.waiting],
      pausing: counts[AT.pausing],
      running: counts[AT.running],
      failed: counts[AT.failed],
      finished: counts[AT.finished],
    };
  }

  /** Returns the id for a new job. Ids count the submitted jobs from 1. */
  nextId(): bigint {
    return BigInt(this.counts()[AT.submitted] + 1);
  }

  /** Returns the totals as a list, which QuickJS builds much faster than an object. */
  private counts(bytes = get(this.prefix) ?? NO_TOTALS): Counts {
    const counts = fromKeyAs(Counts.shape, bytes, 0) as Counts | undefined;
    if (!counts) throw malformedState(this.name, "expected six numbers");
    return counts;
  }

  /**
   * Returns the whole idempotency key of a typed job, for `withStamp` (../../ids.ts). That function needs only the key's
   * last digits, the *stamp*, which tell for which partition key the job was submitted. Stamps are used only if
   * package.json sets `strictKeys`.
   */
  stampOf(id: bigint): string | undefined {
    return partitioning.hasStrictKeys ? get(this.idempotencyKey(id)) : undefined;
  }

  /** Returns a job as it is stored. */
  bytesOf(id: bigint): Bytes | undefined {
    return get(this.jobKey(id));
  }

  /** Reads a job, and counts its size against `limit`. */
  job(id: bigint, limit?: ByteLimit): Job<J> | undefined {
    const bytes = get(this.jobKey(id));
    limit?.count(bytes?.length ?? 0);
    return bytes === undefined ? undefined : this.values.decode(bytes);
  }

  /** Returns the range of keys with larger ids than `id`, among all jobs or in the list of the failed ones. */
  idsAfter(id: bigint, kind: "all" | "failed"): Span {
    const prefix = this.prefix + (kind === "all" ? JOB : FAILED);
    return { prefix: this.prefix, start: past(prefix + idKey(id)), end: past(prefix) };
  }

  /**
   * Moves a job from `job.state` to `state`: stores it, updates the totals, and adds a waiting or failed job to its
   * list. If the job was in a list before, the caller removes it from there.
   */
  save(job: Job<J>, state: JobState): void {
    const counts = this.counts();
    const isNew = job.id > counts[AT.submitted];
    if (isNew) counts[AT.submitted]++;
    else counts[AT[job.state]]--;
    counts[AT[state]]++;
    job.state = state;
    const value = this.values.encode(job);
    if (isNew && value.length > JOB_BYTES_MAX) throw valueTooLarge("a job", value, JOB_BYTES_MAX);
    this.setCounts(counts);
    put(this.jobKey(job.id), value);
    const listed = this.listKey(job);
    if (listed) put(listed, "");
  }

  /** Deletes a job, and updates the totals. `isFinished` is false for a cancelled job. */
  delete(job: Job<J>, isFinished: boolean): void {
    const counts = this.counts();
    counts[AT[job.state]]--;
    if (isFinished) counts[AT.finished]++;
    this.setCounts(counts);
    this.removeJob(job.id);
    const listed = this.listKey(job);
    if (listed) remove(listed);
  }

  /** Returns the prefixes that a split skips when it divides the data: all except the jobs and their totals. */
  skippedPrefixes(): Bytes[] {
    return [WAITING, FAILED, WORKER, FREE, KEY, RESULT].map((kind) => this.prefix + kind);
  }

  /** Returns the stored keys of a job's idempotency key and result. A split copies these two along with the job. */
  notedKeys(jobKey: Bytes): Bytes[] {
    const id = idKey(idOf(jobKey));
    return [this.prefix + KEY + id, this.prefix + RESULT + id];
  }

  /** In a split of the partition: adds a job to one of the two halves, and counts it. `value` is the encoded job. */
  adopt(job: Job<J>, value: Bytes): void {
    const counts = this.counts();
    counts[AT[job.state]]++;
    this.setCounts(counts);
    put(this.jobKey(job.id), value);
    const listed = this.listKey(job);
    if (listed) put(listed, "");
  }

  /**
   * In a split: takes over two totals of the old partition. Both halves get `submitted`, so that they reuse no id. Only
   * the half that stays gets `finished`, so that no job counts twice. `adopt` counts the other states.
   */
  adoptTotals(value: Bytes, isStaying: boolean): void {
    const source = this.counts(value);
    const counts = this.counts();
    counts[AT.submitted] = source[AT.submitted];
    if (isStaying) counts[AT.finished] = source[AT.finished];
    this.setCounts(counts);
  }

  /** Removes a job from the list of the failed ones. The caller stores it in a new state. */
  unlistFailed(id: bigint): void {
    remove(this.prefix + FAILED + idKey(id));
  }

  /** Returns the key of the oldest job for one of these capabilities, in the list of the waiting jobs. */
  oldestWaiting(capabilities: string[]): Bytes | undefined {
    const typedCapability = this.capability;
    if (!typedCapability) return this.oldestNeedingOneOf(capabilities);
    if (!capabilities.includes(typedCapability)) return undefined;
    // Typed jobs have one kind of worker. It also takes the jobs that an earlier version of the module has stored with
    // another capability, so search the whole list.
    return scan(this.waiting.start, this.waiting.end, KEYS_ONLY, 1)[0];
  }

  /** For jobs that are not typed: compares the first waiting job of each capability. */
  private oldestNeedingOneOf(capabilities: string[]): Bytes | undefined {
    let oldest: Bytes | undefined;
    for (const capability of capabilities) {
      const key = firstKey(this.prefix + WAITING + toStringKey(capability));
      // The last eight bytes are the id.
      if (key && (!oldest || key.slice(-8) < oldest.slice(-8))) oldest = key;
    }
    return oldest;
  }

  /**
   * Returns the session of the free worker with the fewest jobs, other than `except`. For typed jobs, the capability of
   * the collection replaces the job's `capability`.
   */
  freeWorker(capability: string, except: string | null): Bytes | undefined {
    const prefix = this.prefix + FREE + toStringKey(this.capability ?? capability);
    const skipped = except === null ? undefined : fromUuid(except);
    let key = firstKey(prefix);
    while (key !== undefined) {
      // The last 16 bytes of a key are the session.
      const session = key.slice(-16);
      if (session !== skipped && isLive(session)) return session;
      key = cursor(past(key), past(prefix), KEYS_ONLY, 1)()?.[0];
    }
    return undefined;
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

  /** Stores a worker of which only the offers have changed. Its `FREE` keys do not depend on them. */
  storeOffers(session: Bytes, worker: Worker): void {
    put(this.workersPrefix + session, this.encodeWorker(worker));
  }

  /** Throws unless a stored entry can be decoded. typed-jobs.ts handles the kinds `KEY` and `RESULT` itself. */
  checkEntry(key: Bytes, value: Bytes): void {
    const kind = key.charAt(this.prefix.length);
    if (kind === "") {
      // This key is that of the totals. Reading them checks them.
      this.counts();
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
    // These loops use an index, because QuickJS is slow to start a `for ... of` loop.
    for (let at = 0; at < oldFreeKeys.length; at++) remove(oldFreeKeys[at] as Bytes);
    const freeKeys = this.freeKeys(session, worker);
    for (let at = 0; at < freeKeys.length; at++) put(freeKeys[at] as Bytes, "");
    if (worker) put(this.workersPrefix + session, this.encodeWorker(worker));
    else remove(this.workersPrefix + session);
  }

  private encodeWorker(worker: Worker): Bytes {
    return (worker.offers ? this.workers : this.plainWorkers).encode(worker);
  }

  private removeJob(id: bigint): void {
    remove(this.jobKey(id));
    const isTyped = !!this.capability;
    if (!isTyped) return;
    remove(this.idempotencyKey(id));
    remove(this.resultKey(id));
  }

  private setCounts(counts: Counts): void {
    // If the runtime's fast encoder gives no result, the library's own encoder takes over.
    put(this.prefix, toKeyAs(Counts.shape, counts, "") ?? Counts.key.encode(counts));
  }

  /** Returns the key of a job in the list of the waiting or of the failed ones. */
  private listKey(job: Job<J>): Bytes | undefined {
    if (job.state === "waiting") return this.waiting.start + toStringKey(job.capability) + idKey(job.id);
    return job.state === "failed" ? this.prefix + FAILED + idKey(job.id) : undefined;
  }

  /** Returns the keys of a worker in the list of the free ones. */
  private freeKeys(session: Bytes, worker: Worker | undefined): Bytes[] {
    if (!worker || !isFree(worker)) return [];
    const order = toIntegerKey(worker.jobs.length, 4, false) + toIntegerKey(worker.since, 8, false);
    const keys: Bytes[] = [];
    for (let at = 0; at < worker.capabilities.length; at++) {
      keys[at] = this.prefix + FREE + toStringKey(worker.capabilities[at] as string) + order + session;
    }
    return keys;
  }
}
