// Client of work-queue 0.1.0, written by `quorate generate ts`. Do not edit.

/** Options of a call. */
export interface Options {
  /** Commands with the same key take effect once. By default, each call has a key of its own. */
  key?: string;
  /** Time limit for the call and its retries, in milliseconds. By default 30 000. */
  timeout?: number;
}

/** A call that failed. */
export class QuorateError extends Error {
  /** Stable name of the error, such as `application-error`. */
  readonly type: string;
  /** Tells if the command took effect. Means nothing after a query. */
  readonly applied: "yes" | "no" | "unknown";
  /** Error code of the module, if the module refused the call. */
  readonly code: number | undefined;

  constructor(type: string, message: string, applied: "yes" | "no" | "unknown", code?: number) {
    super(message);
    this.name = "QuorateError";
    this.type = type;
    this.applied = applied;
    this.code = code;
  }
}

/** A node that is silent for this time is dead, in milliseconds. Nodes write a line to idle streams every 5 s. */
const SILENCE_MAX = 15_000;
/** Time limit for a call and its retries, in milliseconds. */
const TIMEOUT = 30_000;

/** Calls a module through any node of its cluster. */
export class Quorate<Command, Notification> {
  private readonly urls: string[];
  private readonly headers: Record<string, string>;
  /** Position in `urls` of the node that is asked next. */
  private node = 0;

  /** `urls` has the addresses of one or more nodes, such as `http://127.0.0.1:7450`. */
  constructor(urls: string | string[], options: { token?: string } = {}) {
    this.urls = [urls].flat().map((url) => url.replace(/\/+$/, ""));
    this.headers = { "content-type": "application/json" };
    if (options.token !== undefined) this.headers["authorization"] = `Bearer ${options.token}`;
  }

  /**
   * Returns a client with a session, such as a worker. The session begins with `requests()`, and the
   * commands of this client then belong to it. `capabilities` tell the module what the client can do.
   */
  session(capabilities: Record<string, string> = {}): this {
    const session: this = Object.create(this);
    const pairs = Object.entries(capabilities).map(([name, value]) => `${name}=${value}`);
    const headers = { ...this.headers };
    if (pairs.length > 0) headers["quorate-capability"] = pairs.join(", ");
    return Object.assign(session, { headers });
  }

  /** Runs a command in a new session, and returns what the module sends to it. */
  stream(command: Command): AsyncGenerator<Notification, void, void> {
    return this.session().requests(command);
  }

  /**
   * Returns what the module sends to this session, each request once and in order. A request is
   * acknowledged when the next one is asked for. Lost connections are replaced.
   */
  async *requests(command?: Command): AsyncGenerator<Notification, void, void> {
    let last = "";
    for (;;) {
      const stream = await this.send("/v1/stream?ack=client", "", Date.now() + TIMEOUT, last, open);
      this.headers["quorate-session"] = stream.session;
      delete this.headers["quorate-capability"];
      try {
        if (command !== undefined) await this.call("", command, undefined);
        command = undefined;
        for await (const { id, data } of stream.events) {
          yield parse(data) as Notification;
          last = id;
          // If this fails, the next connection begins after `last`, which acknowledges it too.
          if (!(await this.acknowledge(stream.url, id))) break;
        }
      } catch (error) {
        if (error instanceof QuorateError) throw error;
      } finally {
        stream.abort.abort();
      }
      this.node += 1;
    }
  }

  /** Runs a command. `returns` is the variant of the response that holds the result. */
  protected async call<T>(
    path: string,
    content: unknown,
    returns: string | undefined,
    options: Options = {},
  ): Promise<T> {
    const key = options.key ?? randomKey(options.timeout ?? TIMEOUT);
    return this.exchange(`/v1/call${path}`, content, returns, options, key);
  }

  /** Answers a query. */
  protected ask<T>(
    path: string,
    content: unknown,
    returns: string | undefined,
    options: Options = {},
  ): Promise<T> {
    return this.exchange(`/v1/query${path}`, content, returns, options, "");
  }

  private async exchange<T>(
    path: string,
    content: unknown,
    returns: string | undefined,
    options: Options,
    key: string,
  ): Promise<T> {
    const body = content === undefined ? "" : JSON.stringify(content);
    const deadline = Date.now() + (options.timeout ?? TIMEOUT);
    const text = await this.send(path, body, deadline, key, (response) => response.text());
    const result = parse(text);
    if (returns === undefined) return result as T;
    if (result === returns) return undefined as T;
    if (typeof result === "object" && result !== null && returns in result) {
      return (result as Record<string, T>)[returns] as T;
    }
    throw new QuorateError("other-module", `expected \`${returns}\`, not ${text}${ADVICE}`, "yes");
  }

  /**
   * Sends a request to one node after the other, until one answers or the time is over. `key` is the
   * idempotency key of a command, or the last event of a stream.
   */
  private async send<T>(
    path: string,
    body: string,
    deadline: number,
    key: string,
    read: (response: globalThis.Response, url: string, abort: AbortController) => Promise<T>,
  ): Promise<T> {
    const headers = { ...this.headers };
    if (key !== "") headers[path.startsWith("/v1/stream") ? "last-event-id" : "idempotency-key"] = key;
    let applied: "no" | "unknown" = "no";
    for (let pause = 20; ; pause = Math.min(2 * pause, 1000)) {
      const url = this.urls[this.node % this.urls.length] ?? "";
      const abort = new AbortController();
      const left = Math.max(deadline - Date.now(), 1);
      const timer = setTimeout(() => abort.abort(), Math.min(left, SILENCE_MAX));
      let reason: string;
      try {
        const response = await fetch(url + path, { method: "POST", headers, body, signal: abort.signal });
        if (response.ok) return await read(response, url, abort);
        const error = await problem(response, applied);
        if (![502, 503, 504].includes(response.status)) throw error;
        if (error.applied === "unknown") applied = "unknown";
        reason = error.message;
      } catch (error) {
        if (error instanceof QuorateError) throw error;
        applied = "unknown";
        reason = `${url} does not answer: ${error}`;
      } finally {
        clearTimeout(timer);
      }
      this.node += 1;
      if (Date.now() + pause >= deadline) throw new QuorateError("timeout", reason, applied);
      await new Promise((resolve) => setTimeout(resolve, pause));
    }
  }

  /** Returns false if the node does not serve the stream. */
  private async acknowledge(url: string, id: string): Promise<boolean> {
    const signal = AbortSignal.timeout(SILENCE_MAX);
    const request = { method: "POST", headers: this.headers, body: JSON.stringify({ id }), signal };
    return fetch(`${url}/v1/ack`, request).then((response) => response.ok, () => false);
  }
}

const ADVICE = "; if the module has changed, run `quorate generate` again";

/** Reads an error. `earlier` tells if an earlier attempt may have been applied. */
async function problem(
  response: globalThis.Response,
  earlier: "no" | "unknown",
): Promise<QuorateError> {
  const text = await response.text();
  try {
    const { type, title, detail, applied, code } = JSON.parse(text);
    const slug = String(type).replace("urn:quorate:", "");
    const advice = /^(invalid-payload|unknown-)/.test(slug) ? ADVICE : "";
    // Only these are outcomes of the command. Other errors say nothing about earlier attempts.
    const isOutcome = [410, 422, 500].includes(response.status);
    const known = isOutcome || applied !== "no" ? applied : earlier;
    return new QuorateError(slug, `${title}: ${detail}${advice}`, known, code);
  } catch {
    return new QuorateError("http", `status ${response.status}: ${text}`, "unknown");
  }
}

/** Parses JSON. JavaScript would round integers above 2^53. */
function parse(text: string): unknown {
  return JSON.parse(text, (_, value) => {
    if (Number.isInteger(value) && !Number.isSafeInteger(value) && Math.abs(value) <= 2 ** 64) {
      const message = `JavaScript cannot read the number ${value}; let the module send it as text`;
      throw new QuorateError("large-number", message, "yes");
    }
    return value;
  });
}

/** The cluster remembers keys with the prefix `quorate-` for minutes, and others for hours. */
function randomKey(timeout: number): string {
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  const digits = Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0"));
  return (timeout <= 60_000 ? "quorate-" : "") + digits.join("");
}

async function open(response: globalThis.Response, url: string, abort: AbortController) {
  const session = response.headers.get("quorate-session") ?? "";
  return { session, url, abort, events: events(response, abort) };
}

/** Reads server-sent events. */
async function* events(response: globalThis.Response, abort: AbortController) {
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
  let event = { id: "", type: "", data: "" };
  let text = "";
  for (;;) {
    const timer = setTimeout(() => abort.abort(), SILENCE_MAX);
    const { done, value } = await reader.read().finally(() => clearTimeout(timer));
    if (done) return;
    const lines = (text + value).split("\n");
    text = lines.pop() ?? "";
    for (const line of lines) {
      if (line.startsWith("id: ")) event.id = line.slice(4);
      if (line.startsWith("event: ")) event.type = line.slice(7);
      if (line.startsWith("data: ")) event.data += line.slice(6);
      if (line !== "" || event.data === "") continue;
      if (event.type === "error") throw new QuorateError("no-json", event.data, "no");
      yield event;
      event = { id: "", type: "", data: "" };
    }
  }
}

/** Answer to a query. */
export type Answer =
  /** The job. */
  | { job: JobStatus }
  /** Some of the jobs. */
  | { jobs: Array<{ attempt: number; "attempts-left": number; capability: string; error: string | null; id: number; "lease-seconds": number; payload: string; state: JobState; worker: string | null }> }
  /** Numbers of jobs. */
  | { totals: JobTotals };

/** A command. */
export type Command =
  /** Adds a job. */
  | { submit: { capability: string; payload: string; attempts?: number; "lease-seconds"?: number } }
  /** The worker has done the job. */
  | { done: { job: number; result: string } }
  /** The worker could not do the job. It is tried again after a pause. */
  | { failed: { error: string; job: number } }
  /** The worker is still busy with the job, so its lease starts again. */
  | { renew: { job: number } }
  /** Deletes a job that is not finished. */
  | { cancel: { job: number } };

/** Result of a job. */
export type JobResult = {
  /** Number of the attempt that succeeded. */
  attempt: number;
  /** The job. */
  job: number;
  /** The result. */
  result: string;
};

/** State of a `Job`. */
export type JobState =
  /** The job waits for a worker. */
  | "waiting"
  /** An attempt failed, and the job is tried again after a pause. */
  | "pausing"
  /** A worker has the job. */
  | "running"
  /** The last attempt failed. */
  | "failed";

/** A job, as far as the queue knows it. */
export type JobStatus =
  /** The job is not finished. */
  | { open: { attempt: number; "attempts-left": number; capability: string; error: string | null; id: number; "lease-seconds": number; payload: string; state: JobState; worker: string | null } }
  /** The job is done. */
  | { done: JobResult }
  /** The job never existed, was cancelled, or its result was deleted. */
  | "unknown";

/** Numbers of jobs. */
export type JobTotals = {
  /** Number of jobs in the state `JobState::Failed`. */
  failed: number;
  /** Number of jobs that workers have finished. */
  finished: number;
  /** Number of jobs in the state `JobState::Pausing`. */
  pausing: number;
  /** Number of jobs in the state `JobState::Running`. */
  running: number;
  /** Number of all jobs since the start, which is also the id of the last one. */
  submitted: number;
  /** Number of jobs in the state `JobState::Waiting`. */
  waiting: number;
};

/** A query. */
export type Query =
  /** A job, or its result. */
  | { job: { job: number } }
  /** The first jobs after an id that are not finished. The list ends after 256 KiB. */
  | { jobs: { after?: number } }
  /** The same for jobs whose last attempt failed. */
  | { failed: { after?: number } }
  /** Numbers of jobs. */
  | "totals";

/** Response to a command. */
export type Response =
  /** Response to submit. */
  | { submitted: { job: number } }
  /** Response to the reports of a worker. */
  | "recorded"
  /** Response to cancel: false if there is no such job, or if it was finished. */
  | { cancelled: boolean };

export class WorkQueue extends Quorate<Command, { attempt: number; "attempts-left": number; capability: string; error: string | null; id: number; "lease-seconds": number; payload: string; state: JobState; worker: string | null }> {
  /** Adds a job. */
  submit(args: { capability: string; payload: string; attempts?: number; "lease-seconds"?: number }, options?: Options): Promise<{ job: number }> {
    return this.call("/submit", args, "submitted", options);
  }

  /** The worker has done the job. */
  done(args: { job: number; result: string }, options?: Options): Promise<void> {
    return this.call("/done", args, "recorded", options);
  }

  /** The worker could not do the job. It is tried again after a pause. */
  failed(args: { error: string; job: number }, options?: Options): Promise<void> {
    return this.call("/failed", args, "recorded", options);
  }

  /** The worker is still busy with the job, so its lease starts again. */
  renew(args: { job: number }, options?: Options): Promise<void> {
    return this.call("/renew", args, "recorded", options);
  }

  /** Deletes a job that is not finished. */
  cancel(args: { job: number }, options?: Options): Promise<boolean> {
    return this.call("/cancel", args, "cancelled", options);
  }

  readonly query = {
    /** A job, or its result. */
    job: (args: { job: number }, options?: Options): Promise<JobStatus> =>
      this.ask("/job", args, "job", options),
    /** The first jobs after an id that are not finished. The list ends after 256 KiB. */
    jobs: (args: { after?: number } = {}, options?: Options): Promise<Array<{ attempt: number; "attempts-left": number; capability: string; error: string | null; id: number; "lease-seconds": number; payload: string; state: JobState; worker: string | null }>> =>
      this.ask("/jobs", args, "jobs", options),
    /** The same for jobs whose last attempt failed. */
    failed: (args: { after?: number } = {}, options?: Options): Promise<Array<{ attempt: number; "attempts-left": number; capability: string; error: string | null; id: number; "lease-seconds": number; payload: string; state: JobState; worker: string | null }>> =>
      this.ask("/failed", args, "jobs", options),
    /** Numbers of jobs. */
    totals: (options?: Options): Promise<JobTotals> =>
      this.ask("/totals", undefined, "totals", options),
  };
}
