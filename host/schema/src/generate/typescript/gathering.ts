// Sends the calls that wait at the same moment in one request. No call waits for a timer.

import { AttemptFailure, problem } from "./errors.ts";

/** With this many open requests, further calls wait until one ends, or until they fill another. */
const OPEN_REQUESTS_MAX = 4;
const GATHERED_CALLS_MAX = 128;
/** In UTF-8, this stays below the limit for the body of a user. */
const GATHERED_CHARS_MAX = 20_000;

interface GatheredCall {
  json: string;
  /** Gets the result, or `undefined` if the call must go alone. */
  resolve(text: string | undefined): void;
  reject(error: unknown): void;
  /** Takes the call out of its request. */
  leave?: () => void;
  /** The call goes alone, and counts as an open request. */
  isCounted?: boolean;
}

interface GatheringTarget {
  /** Sends a request to `/v1/calls`. */
  post(body: string, signal: AbortSignal): Promise<globalThis.Response>;
  /** Is told that the node is too old for such requests, or that a proxy lacks their path. */
  onUnsupported(): void;
  onIdle(): void;
}

/** The commands, or the queries, that go to one node with the same token and session. */
class Gathering {
  private readonly target: GatheringTarget;
  private waiting: GatheredCall[] = [];
  private open = 0;
  private isScheduled = false;

  constructor(target: GatheringTarget) {
    this.target = target;
  }

  /** Returns the result of one attempt. `alone` sends the call in a request of its own. */
  async send(json: string, signal: AbortSignal, alone: () => Promise<string>): Promise<string> {
    let call!: GatheredCall;
    const text = await new Promise<string | undefined>((resolve, reject) => {
      call = { json, resolve, reject };
      this.waiting.push(call);
      signal.addEventListener("abort", () => this.cancel(call));
      this.schedule();
    });
    try {
      return text ?? (await alone());
    } finally {
      if (call.isCounted) this.ended();
    }
  }

  private cancel(call: GatheredCall): void {
    const position = this.waiting.indexOf(call);
    const isUnsent = position >= 0;
    if (isUnsent) this.waiting.splice(position, 1);
    call.leave?.();
    call.reject(new AttemptFailure("timeout", "the node does not answer", "attempt", isUnsent));
  }

  private ended(): void {
    this.open -= 1;
    this.schedule();
  }

  private schedule(): void {
    if (this.isScheduled) return;
    this.isScheduled = true;
    void Promise.resolve().then(() => this.flush());
  }

  private flush(): void {
    this.isScheduled = false;
    while (this.waiting.length > 0) {
      let [count, chars] = [0, 0];
      for (const { json } of this.waiting) {
        chars += json.length + 1;
        if (count === GATHERED_CALLS_MAX || (count > 0 && chars > GATHERED_CHARS_MAX)) break;
        count += 1;
      }
      const isFull = count < this.waiting.length;
      if (!isFull && this.open >= OPEN_REQUESTS_MAX) return;
      const calls = this.waiting.splice(0, count);
      this.open += 1;
      if (calls.length > 1) void this.exchange(calls);
      else for (const call of calls) Object.assign(call, { isCounted: true }).resolve(undefined);
    }
    if (this.open === 0) this.target.onIdle();
  }

  private async exchange(calls: GatheredCall[]): Promise<void> {
    const abort = new AbortController();
    const pending = new Map(calls.entries());
    for (const [position, call] of pending) {
      call.leave = () => pending.delete(position) && pending.size === 0 && abort.abort();
    }
    try {
      const response = await this.target.post(`[${calls.map((it) => it.json)}]`, abort.signal);
      const { status, headers } = response;
      if (response.ok && headers.get("content-type") === "application/x-ndjson") {
        await readResults(response, pending);
        throw new Error("the response lacks the result");
      }
      const text = await response.text();
      if (status >= 500) throw problem(status, text);
      // No call has run. Alone, each one gets its own error, or a new token.
      if (status !== 401 && status !== 429) this.target.onUnsupported();
      for (const call of pending.values()) call.resolve(undefined);
    } catch (error) {
      for (const call of pending.values()) call.reject(error);
    } finally {
      this.ended();
    }
  }
}

/** Gives each line of a response to its call, and removes this from `pending`. */
async function readResults(response: globalThis.Response, pending: Map<number, GatheredCall>) {
  const reader = response.body?.getReader();
  const decoder = new TextDecoder();
  let rest = "";
  for (let chunk = await reader?.read(); chunk?.done === false; chunk = await reader?.read()) {
    const lines = decoder.decode(chunk.value, { stream: true }).split("\n");
    lines[0] = rest + lines[0];
    rest = lines.pop() ?? "";
    for (const line of lines) {
      // `JSON.parse` would round the large numbers of the body.
      const [head = "", position, status] =
        /^{"call":(\d+),"status":(\d+),.*?"body":/.exec(line) ?? [];
      const [call, text] = [pending.get(Number(position)), line.slice(head.length, -1)];
      pending.delete(Number(position));
      try {
        if (status !== "200") throw problem(Number(status), text);
        call?.resolve(text);
      } catch (error) {
        call?.reject(error);
      }
    }
  }
}

export { GATHERED_CHARS_MAX, Gathering };
