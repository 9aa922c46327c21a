// A worker, which runs a function of the program for each job that a module hands out.
//
// For example, `shop.work.charges(handler, { concurrency: 2 })` starts a worker for the jobs `charges`:
//
// 1. For each partition, a *reader* keeps a session open, and reads the module's requests to it.
// 2. Each request assigns one job for a limited time, its *lease*. It starts an *attempt*
//    (`job-attempt.ts`), which renews the lease. The attempt is *lost* if the module takes the job back.
// 3. The attempt waits for one of the two *slots*, and runs `handler` in it.
// 4. It sends the outcome to the module in a command, its *report*.
//
// The worker stops when its signal is aborted, or a cluster refuses it. It finishes the handlers that have
// begun, and gives all other jobs back by closing its sessions.

import type { QuorateDeadline } from "./deadline.ts";
import { QuorateError } from "./errors.ts";
import { failureReport, type JobReport, type JobRequest, WorkerAttempt } from "./job-attempt.ts";
import type { ClusterLink } from "./link.ts";
import type { ModuleTypes } from "./module-types.ts";
import type { PartitionClient } from "./partitions.ts";
import { aborted, setBackgroundTimeout, sleep } from "./platform.ts";
import { decode, parse, shapeOf } from "./shapes.ts";

/** An attempt at a job. */
interface QuorateJob {
  /** Number of the job. After a restore from a backup, a different job may get the same number. */
  readonly id: number;
  /** Idempotency key for other services, the same in all attempts. */
  readonly key: string;
  /** Number of the attempt, from 1. */
  readonly attempt: number;
  /** Is aborted at the time limit, or if the worker has lost the job. A result would then be too late. */
  readonly signal: AbortSignal;
  /** Returns a deadline that passes before the job's lease or the worker's session can expire. */
  deadline(): Promise<QuorateDeadline>;
  /** Throws an error after which the job is not tried again. */
  giveUp(reason: string): never;
}

/** Options of a worker. */
interface QuorateWorkOptions {
  /** Number of jobs that run at the same time, from 1 to 32. By default 1. */
  concurrency?: number;
  /** Milliseconds after which an attempt fails. By default ten minutes, or the job's lease if that is longer. */
  timeLimit?: number;
  /** Stops the worker, which first finishes its jobs. By default, SIGTERM and SIGINT do. */
  signal?: AbortSignal;
  /** Receives the errors of jobs, and those of the connection. By default, they are printed. */
  onError?: (error: unknown, job?: QuorateJob) => void;
}

type QuorateJobHandler<P, R> = (payload: P, job: QuorateJob) => R | Promise<R>;

/** The newest attempt at a job in one session. */
interface NewestAttempt {
  /** The job's idempotency key. */
  readonly key: string;
  /** Is aborted when the job is no longer assigned to this session. */
  readonly lost: AbortController;
  /** Settles when the attempt has ended or is lost. */
  readonly ended: Promise<unknown>;
}

const CONCURRENCY_MAX = 32;
/** Backoff after a stream has failed, in milliseconds. */
const WORKER_BACKOFF = 1_000;
/** With these errors, a cluster refuses the worker for good. */
const WORKER_REFUSALS = [
  "session-refused",
  "unauthorized",
  "not-allowed",
  "forbidden",
  "tls",
  "invalid-request",
  "wrong-place",
];

class JobWorker {
  /** The name of the module's requests for these jobs, and of the worker's reports. */
  readonly tag: string;
  readonly onError: (error: unknown, job?: QuorateJob) => void;
  /** The option of this name. */
  readonly timeLimit: number | undefined;
  isStopping = false;
  /** The partitions with which the worker begins. */
  private readonly partitions: PartitionClient[];
  /** The name of the jobs in the module. */
  private readonly name: string;
  private readonly types: ModuleTypes;
  private readonly handler: QuorateJobHandler<never, unknown>;
  private readonly concurrency: number;
  /** All attempts that have not ended. */
  private readonly attempts = new Set<Promise<unknown>>();
  /**
   * The handlers that are running, at most `concurrency`. The worker cannot leave this limit to the module,
   * which sends the next job as soon as one is cancelled, while that job's handler may still run.
   */
  private readonly runningHandlers = new Set<Promise<unknown>>();
  /** The timers that renew the leases of the jobs which a stopping worker will not begin. */
  private readonly heldRenewals = new Set<ReturnType<typeof setInterval>>();

  constructor(
    types: ModuleTypes,
    partitions: PartitionClient[],
    name: string,
    handler: QuorateJobHandler<never, unknown>,
    { concurrency = 1, timeLimit, onError }: QuorateWorkOptions,
  ) {
    if (!Number.isInteger(concurrency) || concurrency < 1 || concurrency > CONCURRENCY_MAX) {
      const range = `1 to ${CONCURRENCY_MAX}`;
      throw new RangeError(`a worker runs ${range} jobs at the same time, not ${concurrency}`);
    }
    if (timeLimit !== undefined && !(timeLimit > 0)) {
      throw new RangeError(`timeLimit must be a number of milliseconds above 0, not ${timeLimit}`);
    }
    const printError = (error: unknown, job?: QuorateJob) => {
      console.error(job ? `${name} job ${job.id}:` : `${name}:`, error);
    };
    this.tag = `quorate.jobs.${name}`;
    this.onError = onError ?? printError;
    this.types = types;
    this.partitions = partitions;
    this.name = name;
    this.handler = handler;
    this.concurrency = concurrency;
    this.timeLimit = timeLimit;
  }

  /** Works until `stop` is aborted, and then finishes the running jobs. Throws if it is refused. */
  async run(stop: AbortSignal): Promise<void> {
    if (stop.aborted) return;
    const stopReading = new AbortController();
    const readers: Promise<void>[] = [];
    const anyReaderFails = this.startReaders(readers, stopReading.signal);
    await Promise.race([anyReaderFails, aborted(stop)]);

    // The sessions must stay open until the running jobs have reported their outcomes.
    this.isStopping = true;
    await Promise.all(this.attempts);
    stopReading.abort();
    await Promise.allSettled(readers);
    for (const renewals of this.heldRenewals) clearInterval(renewals);
    // This throws the error of a reader, if one has failed.
    await Promise.all(readers);
  }

  /**
   * Starts a reader for each partition, now and after each split, and adds it to `readers`. The result
   * resolves when a reader fails.
   */
  private startReaders(readers: Promise<void>[], signal: AbortSignal): Promise<unknown> {
    return new Promise((onFailure) => {
      const startReader = (partition: PartitionClient) => {
        const followSplit = () => {
          if (partition.halves !== undefined) partition.parts().forEach(startReader);
        };
        const reader = this.readPartition(partition, signal);
        readers.push(reader);
        reader.then(followSplit, onFailure);
      };
      this.partitions.forEach(startReader);
    });
  }

  get hasFreeSlot(): boolean {
    return this.runningHandlers.size < this.concurrency;
  }

  anyHandlerEnds(): Promise<unknown> {
    return Promise.race(this.runningHandlers);
  }

  /**
   * Runs the handler in a slot, and returns the report on its outcome. If `expiry` rejects first, the attempt
   * fails with its error. Nothing can stop the handler, but it no longer occupies the slot.
   *
   * This method must not be `async`. When the handler ends, the caller resumes to send the report, and the
   * next attempt resumes to run its handler, which may block the event loop. The caller must come first,
   * and the extra promise of an `async` method would delay it.
   */
  runHandler(payload: unknown, job: QuorateJob, expiry: Promise<never>): Promise<JobReport> {
    const running = this.callHandler(payload, job, expiry);
    this.runningHandlers.add(running);
    void running.then(() => this.runningHandlers.delete(running));
    return running;
  }

  /**
   * Keeps renewing the lease of a job that a stopping worker will not begin. An expired lease counts as
   * a failed attempt at the job, while closing the session does not.
   */
  renewUntilStopped(renewals: ReturnType<typeof setInterval>): void {
    this.heldRenewals.add(renewals);
  }

  private async callHandler(
    payload: unknown,
    job: QuorateJob,
    expiry: Promise<never>,
  ): Promise<JobReport> {
    try {
      const decoded = decode(this.types, payload, shapeOf(this.types, `job/${this.name}`));
      const result = await Promise.race([expiry, this.handler(decoded as never, job)]);
      return { outcome: "done", result };
    } catch (error) {
      this.onError(error, job);
      return failureReport(error);
    }
  }

  /** Takes the jobs of one partition, in one session after another, until the partition is split. */
  private async readPartition(partition: PartitionClient, signal: AbortSignal): Promise<void> {
    while (!signal.aborted && partition.halves === undefined) {
      // `fork` gives a new connection to the cluster, with a session of its own. The module gets these
      // settings with the session. They say which jobs the worker takes, how many at once, and that it
      // confirms each job before it begins.
      const link = partition.link.fork({
        "work-on": this.name,
        "work-slots": `${this.concurrency}`,
        "work-confirms": "yes",
      });
      link.session.isWorker = true;
      try {
        await this.readSession(partition, link, signal);
      } finally {
        // This gives the remaining jobs to other workers at once.
        await link.session.closeQuietly();
      }
    }
  }

  /** Starts an attempt for each request, until the session has ended or `signal` is aborted. */
  private async readSession(
    partition: PartitionClient,
    link: ClusterLink,
    signal: AbortSignal,
  ): Promise<void> {
    const newestByJob = new Map<bigint, NewestAttempt>();
    while (!signal.aborted) {
      try {
        for await (const { type, data } of link.session.events(undefined, { signal })) {
          // The request may be a job, so it cannot be skipped. Closing the session gives the job back.
          if (type === "error") throw new QuorateError("no-json", data, "unknown");
          const message = parse(data) as Record<string, JobRequest> | null;
          const request = message?.[this.tag];
          if (request) this.startAttempt(link, request, newestByJob);
        }
      } catch (error) {
        // The error is expected if the worker is stopping, or if a split has ended the session.
        if (signal.aborted || partition.halves !== undefined) return;
        if (!(error instanceof QuorateError) || WORKER_REFUSALS.includes(error.type)) throw error;
        this.onError(error);
        await sleep(WORKER_BACKOFF, signal);
        // `no-json` means that the node cannot convert one of the session's requests to JSON.
        const needsNewSession = error.type === "session-ended" || error.type === "no-json";
        if (needsNewSession) return;
      }
    }
  }

  private startAttempt(
    link: ClusterLink,
    request: JobRequest,
    newestByJob: Map<bigint, NewestAttempt>,
  ): void {
    const earlier = newestByJob.get(request.id);
    // The same id with a different idempotency key is a different job: ids start over when the module is
    // reinstalled. A report names only the id, so the old job's result would end the new job. To prevent
    // that report, mark the old attempt as lost.
    if (earlier !== undefined && earlier.key !== request.key) earlier.lost.abort();

    const attempt = new WorkerAttempt(this, link, request);
    const running = attempt.run(earlier?.ended);
    const ended = Promise.race([running, aborted(attempt.lost.signal)]);
    const newest = { key: request.key, lost: attempt.lost, ended };
    this.attempts.add(running);
    newestByJob.set(request.id, newest);
    void running.then(() => {
      this.attempts.delete(running);
      if (newestByJob.get(request.id) === newest) newestByJob.delete(request.id);
    });
  }
}

/** The parts of the `process` of Node.js that deal with signals. */
interface NodeJsSignals {
  pid: number;
  once?(signal: string, listener: (signal: string) => void): void;
  off?(signal: string, listener: (signal: string) => void): void;
  listenerCount(signal: string): number;
  kill(pid: number, signal: string): void;
}

const STOP_SIGNALS = ["SIGTERM", "SIGINT"];
/** Time in which a program can end by itself after its workers have stopped, in milliseconds. */
const EXIT_TIME = 1_000;
/** Number of workers that are running in `workUntilSignal`. */
let workersAwaitingSignal = 0;

/** Runs a worker until SIGTERM or SIGINT. A second signal ends the process. */
async function workUntilSignal(worker: JobWorker): Promise<void> {
  const nodeJs = (globalThis as unknown as { process?: NodeJsSignals }).process;
  const stop = new AbortController();
  let receivedSignal: string | undefined;
  const onSignal = (signal: string) => {
    receivedSignal = signal;
    stop.abort();
  };
  // A process that does more than run workers, such as a server, would survive the caught signal. So the
  // last worker sends it again after it has stopped, unless the program has a listener of its own.
  const repeatSignal = () => {
    if (!receivedSignal || nodeJs?.listenerCount(receivedSignal) !== 0) return;
    nodeJs.kill(nodeJs.pid, receivedSignal);
  };

  for (const signal of STOP_SIGNALS) nodeJs?.once?.(signal, onSignal);
  workersAwaitingSignal += 1;
  try {
    await worker.run(stop.signal);
  } finally {
    for (const signal of STOP_SIGNALS) nodeJs?.off?.(signal, onSignal);
    workersAwaitingSignal -= 1;
    if (workersAwaitingSignal === 0) setBackgroundTimeout(repeatSignal, EXIT_TIME);
  }
}

export {
  JobWorker,
  type QuorateJob,
  type QuorateJobHandler,
  type QuorateWorkOptions,
  workUntilSignal,
};
