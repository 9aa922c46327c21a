// A worker for the typed jobs of a module.
//
// A worker has one session in each partition, and opens another if it ends. Each request of the
// module starts an attempt, which goes through these steps:
//
// 1. It confirms the offer. The module counts the attempt only from then on.
// 2. It waits for an earlier attempt at the same job, and for a free slot.
// 3. The handler runs.
// 4. It reports the outcome, until the module takes a report.
//
// The lease is renewed during steps 2 and 3. If the module says that the job is no longer assigned
// to this session, the attempt is *lost*, and sends nothing more. A worker that is *stopping*
// finishes the handlers that run, and gives all other jobs back by closing its session.

import { aborted, randomDigits, sleep } from "./platform.ts";
import { QuorateError } from "./errors.ts";
import type { ClusterLink } from "./link.ts";
import { decode, parse, shapeOf } from "./shapes.ts";

/** An attempt at a job. */
interface QuorateJob {
  /** Number of the job. After a restore from a backup, another job may get it. */
  readonly id: number;
  /** Idempotency key for other services, equal in all attempts. */
  readonly key: string;
  /** Number of the attempt, from 1. */
  readonly attempt: number;
  /** Is aborted if the worker has lost the job, so that its result would be too late. */
  readonly signal: AbortSignal;
  /** Throws an error after which the job is not tried again. */
  giveUp(reason: string): never;
}

/** Options of a worker. */
interface QuorateWorkOptions {
  /** Number of jobs that run at the same time, from 1 to 32. By default 1. */
  concurrency?: number;
  /** Stops the worker, which first finishes its jobs. By default, SIGTERM and SIGINT do. */
  signal?: AbortSignal;
  /** Receives the errors of jobs, and those of the connection. By default, they are printed. */
  onError?: (error: unknown, job?: QuorateJob) => void;
}

type QuorateJobHandler<P, R> = (payload: P, job: QuorateJob) => R | Promise<R>;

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
  outcome: "begun" | "ready" | "running" | "done" | "failed" | "given-up";
  result?: unknown;
  error?: string | undefined;
  later?: boolean;
}

/** The newest attempt at a job in one session. */
interface JobTurn {
  readonly key: string;
  readonly lost: AbortController;
  /** Settles when the attempt has ended or is lost. */
  readonly ended: Promise<unknown>;
}

const NOT_ASSIGNED = 0xffff_000a;
/** Errors with which a cluster refuses a worker, and those with which it refuses a report. */
const WORKER_REFUSED =
  /^(session-refused|unauthorized|not-allowed|forbidden|tls|invalid-request|wrong-place)$/;
const REPORT_REFUSED =
  /^(application-error|module-trapped|invalid-payload|unknown-command|too-large|large-number)$/;
/** A slow report must not hold up the others. */
const REPORT_OPTIONS = { timeout: 60_000, ordered: false };

class JobGivenUp extends Error {}

class JobWorker {
  /** A link for each partition. */
  private readonly links: ClusterLink[];
  private readonly name: string;
  private readonly handler: QuorateJobHandler<never, unknown>;
  private readonly concurrency: number;
  private readonly onError: (error: unknown, job?: QuorateJob) => void;
  private readonly attempts = new Set<Promise<unknown>>();
  /** The calls of the handler. A cancelled job frees its slot in the module, but not here. */
  private readonly busy = new Set<Promise<unknown>>();
  /** The renewals of jobs that arrive while the worker stops. Otherwise they lose an attempt. */
  private readonly held = new Set<ReturnType<typeof setInterval>>();
  private isStopping = false;

  constructor(
    links: ClusterLink[],
    name: string,
    handler: QuorateJobHandler<never, unknown>,
    { concurrency = 1, onError }: QuorateWorkOptions,
  ) {
    if (!Number.isInteger(concurrency) || concurrency < 1 || concurrency > 32) {
      throw new RangeError(`a worker runs 1 to 32 jobs at the same time, not ${concurrency}`);
    }
    this.links = links;
    this.name = name;
    this.handler = handler;
    this.concurrency = concurrency;
    this.onError =
      onError ?? ((error, job) => console.error(`${name}${job ? ` job ${job.id}` : ""}:`, error));
  }

  /** Works until `stop`, and then finishes the running jobs. */
  async run(stop: AbortSignal): Promise<void> {
    if (stop.aborted) return;
    const end = new AbortController();
    const readers = this.links.map((link) => this.read(link, end.signal));
    await Promise.race([Promise.all(readers).catch(() => {}), aborted(stop)]);
    this.isStopping = true;
    await Promise.all(this.attempts);
    end.abort();
    await Promise.allSettled(readers);
    for (const renewals of this.held) clearInterval(renewals);
    await Promise.all(readers);
  }

  /** Starts the jobs of one session after the other. */
  private async read(link: ClusterLink, signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      const slots = `${this.concurrency}`;
      const session = link.fork({
        "work-on": this.name,
        "work-slots": slots,
        "work-confirms": "yes",
      });
      session.isWorker = true;
      // A session outlasts an outage, and its new stream must not repeat the last requests.
      const handled = { id: "" };
      const turns = new Map<bigint, JobTurn>();
      try {
        while (!signal.aborted) {
          try {
            for await (const data of session.events(undefined, { signal }, handled)) {
              const request = (parse(data) as Record<string, JobRequest> | null)?.[this.tag];
              if (request) this.start(session, request, turns);
            }
          } catch (error) {
            if (signal.aborted) return;
            if (!(error instanceof QuorateError) || WORKER_REFUSED.test(error.type)) throw error;
            this.onError(error);
            await sleep(1000, signal);
            if (error.type === "session-ended" || error.type === "no-json") break;
          }
        }
      } finally {
        // Other workers get the remaining jobs at once. A session that cannot be closed expires.
        await session.close().catch(() => {});
      }
    }
  }

  private start(session: ClusterLink, request: JobRequest, turns: Map<bigint, JobTurn>): void {
    const earlier = turns.get(request.id);
    // After a reinstallation, numbers begin again. The old result must not end the new job.
    if (earlier?.key !== request.key) earlier?.lost.abort();
    const lost = new AbortController();
    const attempt = this.attempt(session, request, lost, earlier?.ended);
    const turn = { key: request.key, lost, ended: Promise.race([attempt, aborted(lost.signal)]) };
    this.attempts.add(attempt);
    turns.set(request.id, turn);
    void attempt.then(() => {
      this.attempts.delete(attempt);
      if (turns.get(request.id) === turn) turns.delete(request.id);
    });
  }

  private get tag(): string {
    return `quorate.jobs.${this.name}`;
  }

  /** `earlier` settles when this worker's previous attempt at the job has ended or is lost. */
  private async attempt(
    session: ClusterLink,
    request: JobRequest,
    lost: AbortController,
    earlier: Promise<unknown> | undefined,
  ): Promise<void> {
    const giveUp = (reason: string) => {
      throw new JobGivenUp(reason);
    };
    const [id, attempt] = [Number(request.id), Number(request.attempt)];
    const job = { id, key: request.key, attempt, signal: lost.signal, giveUp };
    /** Returns the refusal, if there is one. */
    const send = async (report: JobReport, key = ""): Promise<unknown> => {
      try {
        await session.call(`/${this.tag}`, { job: id, ...report }, { ...REPORT_OPTIONS, key });
        return undefined;
      } catch (error) {
        // An offer that went to another worker is no error of a job.
        const isMissed =
          report.outcome === "begun" && (error as QuorateError).code === NOT_ASSIGNED;
        if (!isMissed) this.onError(error, job);
        if (!(error instanceof QuorateError)) return error;
        const isOver = error.code === NOT_ASSIGNED || error.type === "session-ended";
        if (isOver) lost.abort();
        if (isOver || error.code !== undefined || REPORT_REFUSED.test(error.type)) return error;
        // Without this report, the worker would get no more jobs.
        if (lost.signal.aborted && report.outcome !== "ready") return error;
        if (this.isStopping) return lost.abort();
        await sleep(1000, undefined);
        return send(report, key);
      }
    };
    // An offer that is not confirmed goes to another worker.
    if (request.offer && this.isStopping) return;
    // The module takes only one confirmation, so its repeats need the same idempotency key.
    const confirm = () => send({ outcome: "begun" }, `quorate-${randomDigits()}`);
    if (request.offer && (await confirm()) !== undefined) {
      // The module has taken the offer back. Or it was rolled back, and knows no offers.
      await send({ outcome: lost.signal.aborted ? "ready" : "running" });
    }
    if (lost.signal.aborted) return;
    let isRenewing = false;
    const renew = async () => {
      if (isRenewing || lost.signal.aborted) return;
      isRenewing = true;
      await send({ outcome: "running" });
      isRenewing = false;
    };
    const renewals = setInterval(renew, Math.min(Number(request["lease-seconds"]), 3600) * 333);
    // A worker that was blocked for a whole lease gets the job again, but its first result counts.
    if (attempt > 1 && (earlier !== undefined || !request.offer)) {
      await earlier;
      await send({ outcome: "running" });
    }
    while (this.busy.size >= this.concurrency) await Promise.race(this.busy);
    if (lost.signal.aborted) return clearInterval(renewals);
    if (this.isStopping) return void this.held.add(renewals);
    const handled = this.handle(request.payload, job);
    this.busy.add(handled);
    let { outcome, result, error } = await handled;
    this.busy.delete(handled);
    clearInterval(renewals);
    // With `later`, the module only stores the outcome. If it cannot, a result counts as a failure.
    for (let later = false; !lost.signal.aborted; later = !later) {
      const refusal = await send({ outcome, result, error, later });
      if (refusal === undefined || (later && outcome !== "done")) return;
      if (outcome === "done") error = jobErrorText(refusal);
      if (later) [outcome, result] = ["failed", undefined];
    }
  }

  private async handle(payload: unknown, job: QuorateJob): Promise<JobReport> {
    try {
      const result = await this.handler(decode(payload, shapeOf(`job/${this.name}`)) as never, job);
      return { outcome: "done", result };
    } catch (error) {
      this.onError(error, job);
      const outcome = error instanceof JobGivenUp ? "given-up" : "failed";
      return { outcome, error: jobErrorText(error) };
    }
  }
}

/** The module keeps only 1,024 bytes, and refuses half a character. */
function jobErrorText(error: unknown): string {
  const parts: string[] = [];
  // `fetch` has the reason in `cause`, and an `AggregateError` in `errors`.
  for (let next = error; parts.length < 4; ) {
    const { message, name, cause, errors } = (next ?? {}) as { [key: string]: unknown };
    const own = typeof message === "string" ? message || String(name) : thrownText(next);
    if (!parts.some((part) => part.includes(own))) parts.push(own);
    else break;
    next = cause ?? (Array.isArray(errors) ? errors[0] : undefined);
    if (next === undefined) break;
  }
  const text = parts.join(": ");
  return text.slice(0, 1024).replace(/\p{Cs}/gu, "?");
}

/** `String` makes `[object Object]` of a plain object, and fails for one without a prototype. */
function thrownText(value: unknown): string {
  if (typeof value !== "object") return String(value);
  try {
    return JSON.stringify(value, (_, part) => (typeof part === "bigint" ? `${part}` : part)) ?? "";
  } catch {
    return `an object with ${Object.keys(value ?? {}).join(", ")}`;
  }
}

interface NodeJsSignals {
  pid: number;
  once?(signal: string, listener: (signal: string) => void): void;
  off?(signal: string, listener: (signal: string) => void): void;
  listenerCount(signal: string): number;
  kill(pid: number, signal: string): void;
}

let signalledWorkers = 0;

/** Runs a worker until SIGTERM or SIGINT. A second signal ends the process. */
async function workUntilSignal(worker: JobWorker): Promise<void> {
  const node = (globalThis as unknown as { process?: NodeJsSignals }).process;
  const stop = new AbortController();
  let received: string | undefined;
  const listener = (signal: string) => {
    received = signal;
    stop.abort();
  };
  for (const signal of ["SIGTERM", "SIGINT"]) node?.once?.(signal, listener);
  signalledWorkers += 1;
  try {
    await worker.run(stop.signal);
  } finally {
    for (const signal of ["SIGTERM", "SIGINT"]) node?.off?.(signal, listener);
    signalledWorkers -= 1;
    // The signal must still end a process that has other things to do, such as a server.
    const end = () =>
      received && node?.listenerCount(received) === 0 && node.kill(node.pid, received);
    if (signalledWorkers === 0) (setTimeout(end, 1000) as unknown as { unref?(): void }).unref?.();
  }
}

export {
  JobWorker,
  type QuorateJob,
  type QuorateJobHandler,
  type QuorateWorkOptions,
  workUntilSignal,
};
