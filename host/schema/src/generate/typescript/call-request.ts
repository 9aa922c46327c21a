// One HTTP request with commands or queries.
//
// A request is *open* until each of its calls has a result. If the node is silent for too long, the
// request becomes *overdue*: its calls try the next node, but the request goes on. The node may
// only be slow, and then its answer is the first one. A request ends when no call waits for it.

import {
  AttemptFailure,
  connectionFailure,
  problem,
  QuorateError,
  silenceFailure,
} from "./errors.ts";
import type { QueuedCall } from "./batching.ts";
import type { ClusterLink } from "./link.ts";
import { growingPatience, PATIENCE } from "./retries.ts";
import { SILENCE_MAX } from "./streams.ts";

/** Time for which a node that takes no gathered calls gets none, in milliseconds. */
const ALONE_TIME = 60_000;
/** A slow network sends so many characters in a millisecond. */
const SLOW_UPLOAD_RATE = 50;

/** The JSON of a success with its log index, or the failure of an attempt. */
type CallResult = { text: string; index: number } | { error: unknown };

/** The queue that has sent a request. */
interface RequestOwner {
  readonly link: ClusterLink;
  readonly kind: "queries" | "ordered" | "unordered";
  /** Returns the parameters of the URL for numbered commands. */
  sequenceParams(): string;
  receive(request: CallRequest, call: QueuedCall, result: CallResult): void;
  /** Is called once, when the request is no longer open. */
  release(): void;
}

class CallRequest {
  /** Position in `urls`. */
  readonly node: number;
  readonly token: string | undefined;
  /** `undefined` if no call is numbered. Otherwise the number of the call before the first one. */
  readonly after: number | undefined;
  readonly calls: QueuedCall[] = [];
  /** Length of the paths, keys and bodies. */
  chars = 0;
  private readonly owner: RequestOwner;
  private readonly unanswered = new Set<QueuedCall>();
  private readonly abort = new AbortController();
  private isOpen = true;
  private began = 0;
  private silenceTimer: ReturnType<typeof setTimeout> | undefined;

  constructor(owner: RequestOwner, token: string | undefined, after: number | undefined) {
    this.owner = owner;
    this.node = owner.link.node;
    this.token = token;
    this.after = after;
  }

  get url(): string {
    return this.owner.link.urlOf(this.node);
  }

  /** Sends the calls, and passes their results to the owner. */
  async run(): Promise<void> {
    const { calls, after } = this;
    for (const call of calls) this.unanswered.add(call);
    this.began = Date.now();
    this.expectAnswer(this.chars / SLOW_UPLOAD_RATE);
    const timer = setTimeout(() => this.abort.abort(), SILENCE_MAX);
    try {
      const [first] = calls;
      if (first && calls.length === 1 && after === undefined) await this.sendAlone(first);
      else await this.sendTogether();
      if (this.unanswered.size > 0) throw new Error("the response lacks the result");
    } catch (cause) {
      const isKnown = cause instanceof AttemptFailure || cause instanceof QuorateError;
      const error = isKnown ? cause : connectionFailure(this.url, cause);
      for (const call of this.unanswered) this.deliver(call, { error });
    }
    clearTimeout(timer);
    this.close();
  }

  /** Notes that a call no longer waits for this request. */
  leave(call: QueuedCall): void {
    if (this.unanswered.delete(call) && this.unanswered.size === 0) this.abort.abort();
  }

  private close(): void {
    clearTimeout(this.silenceTimer);
    if (this.isOpen) this.owner.release();
    this.isOpen = false;
  }

  /** Starts the time after which this request is overdue. */
  private expectAnswer(extraTime = 0): void {
    const { link } = this.owner;
    // Without another address, a repeat helps only behind a balancer.
    const silences = link.urls.length > 1 ? 0 : (this.calls[0]?.retries.silences ?? 0);
    const time = Math.max(link.patience.milliseconds, growingPatience(silences));
    const becomeOverdue = () => {
      const error = silenceFailure(this.url);
      for (const call of this.unanswered) this.owner.receive(this, call, { error });
      this.close();
    };
    clearTimeout(this.silenceTimer);
    if (this.isOpen) this.silenceTimer = setTimeout(becomeOverdue, time + extraTime);
  }

  private deliver(call: QueuedCall, result: CallResult): void {
    if (!this.unanswered.delete(call)) return;
    const age = Date.now() - this.began;
    if ("text" in result) this.owner.link.patience.answeredAfter(age);
    // A browser or proxy may have sent the request before, when the cluster would have accepted it.
    else if (age > PATIENCE + this.chars / SLOW_UPLOAD_RATE) call.retries.applied = "unknown";
    this.owner.receive(this, call, result);
  }

  private post(path: string, key: string, body: string): Promise<globalThis.Response> {
    const { link, kind } = this.owner;
    const hasCommands = kind !== "queries";
    return link.postCall(this.node, path, key, hasCommands, this.token, body, this.abort.signal);
  }

  private async sendAlone(call: QueuedCall): Promise<void> {
    const response = await this.post(call.path, call.key, call.body);
    // The node has answered, and a long body takes its time.
    this.expectAnswer(SILENCE_MAX);
    const text = await response.text();
    if (!response.ok) throw problem(response.status, text, response.headers.get("retry-after"));
    this.deliver(call, { text, index: Number(response.headers.get("quorate-index")) });
  }

  private async sendTogether(): Promise<void> {
    const { link } = this.owner;
    const params = this.after === undefined ? "" : this.owner.sequenceParams();
    const response = await this.post(`/v1/calls${params}`, "", this.body());
    const { status, headers } = response;
    if (response.ok) {
      await this.readResults(response);
      // A proxy may answer unknown paths with a page.
      const isOfNode = headers.get("content-type") === "application/x-ndjson";
      if (this.unanswered.size > 0 && !isOfNode) link.sendAlone(this.node, ALONE_TIME);
      return;
    }
    const failure = problem(status, await response.text(), headers.get("retry-after"));
    const isTooLarge = status === 413 && this.calls.length === 1;
    if (status >= 500 || [401, 412, 429].includes(status) || isTooLarge) throw failure;
    // The node is too old, or a proxy lacks the path. Alone, each call gets its own error.
    link.sendAlone(this.node, ALONE_TIME);
    throw new AttemptFailure(failure.type, failure.message, "attempt", true);
  }

  private body(): string {
    let { after } = this;
    const entries = this.calls.map(({ path, number, key, body }) => {
      let fields = `"path":${JSON.stringify(path)}`;
      if (key !== "") fields += `,"key":${JSON.stringify(key)}`;
      if (body !== "") fields += `,"body":${body}`;
      if (after === undefined) return `{${fields}}`;
      fields += `,"number":${number}`;
      if (this.owner.kind === "ordered") fields += `,"after":${after}`;
      after = number;
      return `{${fields}}`;
    });
    return `[${entries}]`;
  }

  /** Gives each line of a response to its call. */
  private async readResults(response: globalThis.Response): Promise<void> {
    const reader = response.body?.getReader();
    const decoder = new TextDecoder();
    let rest = "";
    for (let chunk = await reader?.read(); chunk?.done === false; chunk = await reader?.read()) {
      const lines = decoder.decode(chunk.value, { stream: true }).split("\n");
      lines[0] = rest + lines[0];
      rest = lines.pop() ?? "";
      for (const line of lines) {
        // `JSON.parse` would round the large numbers of the body.
        const head = /^{"call":(\d+),"status":(\d+),(?:"index":"(\d+)",)?.*?"body":/.exec(line);
        const call = this.calls[Number(head?.[1])];
        if (head === null || call === undefined) continue;
        const status = Number(head[2]);
        const text = line.slice(head[0].length, -1);
        if (status === 200) this.deliver(call, { text, index: Number(head[3]) });
        else this.deliver(call, { error: failureOf(status, text) });
      }
      if (this.unanswered.size > 0) this.expectAnswer();
    }
  }
}

/** Decoding the fields of an error can fail too, and must not end the other calls. */
function failureOf(status: number, text: string): unknown {
  try {
    return problem(status, text);
  } catch (error) {
    return error;
  }
}

export { CallRequest, type CallResult, type RequestOwner };
