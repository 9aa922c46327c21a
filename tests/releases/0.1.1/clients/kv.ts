// Client of kv 0.1.0, written by `quorate generate ts`. Do not edit.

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
  /** The value, if the key exists. */
  | { value: string | null }
  /** Entries of a range. */
  | { range: { entries: Array<Entry>; more: boolean } };

/** A command. */
export type Command =
  /** Sets a key. */
  | { set: { key: string; value: string } }
  /** Reads a key, in order with the other commands. */
  | { get: { key: string } }
  /** Deletes a key. */
  | { delete: { key: string } }
  /** Sets a key if it has the expected value. */
  | { "compare-and-set": { key: string; value: string; expected?: string | null } }
  /** Sends the value to this session, now and after every change. */
  | { watch: { key: string } }
  /** Ends a watch. */
  | { unwatch: { key: string } };

/** A key and its value. */
export type Entry = {
  /** The key. */
  key: string;
  /** The value. */
  value: string;
};

/** Request to a session that watches a key. */
export type Notification =
  /** The key has this value. Sent when the watch starts, and after every change. */
  | { value: { key: string; value: string } }
  /** The key was deleted. */
  | { deleted: { key: string } };

/** A query. */
export type Query =
  /** The value of a key. */
  | { get: { key: string } }
  /** Keys and values, ordered by the bytes of the keys. */
  | { range: { end?: string | null; limit?: number; start?: string } };

/** Response to a command. */
export type Response =
  /** Response to set, watch and unwatch. */
  | "done"
  /** Response to get: the value, if the key exists. */
  | { value: string | null }
  /** Response to delete: false if the key did not exist. */
  | { deleted: boolean }
  /** Response to compare-and-set. */
  | { "compare-and-set": { previous: string | null; swapped: boolean } };

export class Kv extends Quorate<Command, Notification> {
  /** Sets a key. */
  set(args: { key: string; value: string }, options?: Options): Promise<void> {
    return this.call("/set", args, "done", options);
  }

  /** Reads a key, in order with the other commands. */
  get(args: { key: string }, options?: Options): Promise<string | null> {
    return this.call("/get", args, "value", options);
  }

  /** Deletes a key. */
  delete(args: { key: string }, options?: Options): Promise<boolean> {
    return this.call("/delete", args, "deleted", options);
  }

  /** Sets a key if it has the expected value. */
  compareAndSet(args: { key: string; value: string; expected?: string | null }, options?: Options): Promise<{ previous: string | null; swapped: boolean }> {
    return this.call("/compare-and-set", args, "compare-and-set", options);
  }

  /** Sends the value to this session, now and after every change. */
  watch(args: { key: string }, options?: Options): Promise<void> {
    return this.call("/watch", args, "done", options);
  }

  /** Ends a watch. */
  unwatch(args: { key: string }, options?: Options): Promise<void> {
    return this.call("/unwatch", args, "done", options);
  }

  readonly query = {
    /** The value of a key. */
    get: (args: { key: string }, options?: Options): Promise<string | null> =>
      this.ask("/get", args, "value", options),
    /** Keys and values, ordered by the bytes of the keys. */
    range: (args: { end?: string | null; limit?: number; start?: string } = {}, options?: Options): Promise<{ entries: Array<Entry>; more: boolean }> =>
      this.ask("/range", args, "range", options),
  };
}
