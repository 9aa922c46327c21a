// One HTTP request with commands or queries.
//
// A command usually has a *number*, by which the cluster recognises a repeat (`batching.ts`). A single
// call without a number goes to its own path, such as `/v1/call/set`. All other requests are batches.
// They go to `/v1/calls`, which answers with one line of JSON for each call.
//
// A request is *open* until each of its calls has a result. If the node is silent for too long, the
// request becomes *overdue*: its calls try the next node, but the request keeps running. The node may
// only be slow, and then its answer is the first to arrive. A request is aborted when no call waits
// for it any more.
//
// A *link* is the client's connection to one cluster, with what it has learned about the nodes (`link.ts`).

import type { QueuedCall } from "./batching.ts";
import {
  AttemptFailure,
  connectionFailure,
  harmlessFailure,
  QuorateError,
  readErrorResponse,
  silenceFailure,
} from "./errors.ts";
import type { ClusterLink } from "./link.ts";
import type { ModuleTypes } from "./module-types.ts";
import type { ResponseHead } from "./response.ts";
import { growingPatience, PATIENCE } from "./retries.ts";
import type { QueryTrip } from "./spreading.ts";
import { SILENCE_MAX } from "./streams.ts";
import type { HttpExchange } from "./transport.ts";

const BATCH_PATH = "/v1/calls";
/** Characters that a slow network sends in a millisecond. */
const SLOW_UPLOAD_RATE = 50;
/**
 * Matches a line of the response to a batch, up to the call's result in the last field `body`. The
 * groups are the position of the call, its status, and its log index. The line is not read with
 * `JSON.parse`, which would round large numbers in the result.
 */
const RESULT_HEAD = /^{"call":(\d+),"status":(\d+),(?:"index":"(\d+)",)?.*?"body":/;

/** The outcome of one attempt of a call: either the JSON of its result with the log index, or an error. */
type CallResult = { text: string; index: number } | { error: unknown };

/** The queue that has sent a request. */
interface RequestOwner {
  readonly link: ClusterLink;
  /** The calls in this queue: queries, commands that must run in order, or commands that need not. */
  readonly kind: "queries" | "ordered" | "unordered";
  /** Returns the query string of the URL for numbered commands. */
  sequenceParams(): string;
  /** Takes the result of one call. An overdue request passes a timeout, and maybe a real result later. */
  receive(request: CallRequest, call: QueuedCall, result: CallResult): void;
  /** Is called once, when the request is no longer open. */
  release(): void;
}

class CallRequest {
  /** The number of the node that gets the request. `link.urlOf` turns it into a URL. */
  readonly node: number;
  readonly token: string | undefined;
  /** The partition that the node must belong to, such as `2 of 4`. */
  readonly place: string;
  readonly calls: QueuedCall[] = [];
  /** Total length of the calls' paths, keys and bodies. */
  chars = 0;
  /** Is set for queries, if the link has several nodes. */
  trip: QueryTrip | undefined;
  private readonly owner: RequestOwner;
  /**
   * The number of the command that must run before the first call of this request, or 0 if there is
   * none. `undefined` if the calls are sent without numbers.
   */
  private readonly after: number | undefined;
  private readonly unanswered = new Set<QueuedCall>();
  /** The running HTTP request, which is kept so that it can be aborted. */
  private exchange: HttpExchange | undefined;
  /** True if each line of the response is a result, as in the successful response to a batch. */
  private hasResultLines = false;
  /** The part of the response's body that was not delivered yet. */
  private unread = "";
  private isOpen = true;
  private sentAt = 0;
  private overdueTimer: ReturnType<typeof setTimeout> | undefined;
  private abortTimer: ReturnType<typeof setTimeout> | undefined;

  constructor(
    owner: RequestOwner,
    node: number,
    token: string | undefined,
    place: string,
    after: number | undefined,
  ) {
    this.owner = owner;
    this.node = node;
    this.token = token;
    this.place = place;
    this.after = after;
  }

  get url(): string {
    return this.owner.link.urlOf(this.node);
  }

  get isNumbered(): boolean {
    return this.after !== undefined;
  }

  /** Milliseconds that a slow network needs to send this request. */
  private get uploadTime(): number {
    return this.chars / SLOW_UPLOAD_RATE;
  }

  /** Sends the calls, and passes their results to the owner. */
  async run(): Promise<void> {
    for (const call of this.calls) this.unanswered.add(call);
    this.sentAt = Date.now();
    this.restartOverdueTimer(this.uploadTime);
    this.restartAbortTimer(this.uploadTime);
    try {
      const [first] = this.calls;
      if (first && this.calls.length === 1 && !this.isNumbered) await this.sendSingle(first);
      else await this.sendBatch();
      if (this.unanswered.size > 0) throw new Error("the response lacks the result");
    } catch (cause) {
      const isOwnError = cause instanceof AttemptFailure || cause instanceof QuorateError;
      const error = isOwnError ? cause : connectionFailure(this.url, cause);
      for (const call of this.unanswered) this.deliver(call, { error });
    }
    clearTimeout(this.abortTimer);
    this.close();
  }

  /** Tells if this request may still bring the result of a call. */
  mayAnswer(call: QueuedCall): boolean {
    return this.unanswered.has(call);
  }

  /** Notes that a call no longer waits for this request. */
  leave(call: QueuedCall): void {
    const wasWaiting = this.unanswered.delete(call);
    if (wasWaiting && this.unanswered.size === 0) this.exchange?.abort?.();
  }

  private close(): void {
    clearTimeout(this.overdueTimer);
    if (!this.isOpen) return;
    this.isOpen = false;
    this.trip?.end();
    this.owner.release();
  }

  /** Even an overdue request ends at some point: after `SILENCE_MAX` without progress, its node counts as dead. */
  private restartAbortTimer(extraTime = 0): void {
    clearTimeout(this.abortTimer);
    this.abortTimer = setTimeout(() => this.exchange?.abort?.(), SILENCE_MAX + extraTime);
  }

  /** Makes the request overdue after the *patience*, the time that a node may be silent, plus `extraTime`. */
  private restartOverdueTimer(extraTime = 0): void {
    clearTimeout(this.overdueTimer);
    if (!this.isOpen) return;
    const { link } = this.owner;
    // With a single URL, a retry probably reaches the same slow node, and needs more time. So double the
    // patience for each earlier attempt that has timed out. `silences` counts these attempts.
    const silences = link.urls.length > 1 ? 0 : (this.calls[0]?.retries.silences ?? 0);
    // The link has its own patience, which grows for a while after a slow answer. The longer one counts.
    const usualPatience = Math.max(link.patience.milliseconds, growingPatience(silences));
    const patience = Math.min(usualPatience, this.trip?.patience ?? Infinity);
    this.overdueTimer = setTimeout(() => this.becomeOverdue(), patience + extraTime);
  }

  private becomeOverdue(): void {
    const error = silenceFailure(this.url);
    for (const call of this.unanswered) this.owner.receive(this, call, { error });
    this.close();
  }

  /** Passes a result to the owner, unless the call has stopped waiting. */
  private deliver(call: QueuedCall, result: CallResult): void {
    const wasWaiting = this.unanswered.delete(call);
    if (!wasWaiting) return;
    const duration = Date.now() - this.sentAt;
    if ("text" in result || result.error instanceof QuorateError) this.trip?.noteAnswer(duration);
    if ("text" in result) {
      this.owner.link.patience.answeredAfter(duration);
    } else if (duration > PATIENCE + this.uploadTime) {
      // The failure has taken longer than the usual wait for a node. In this time, the browser or a proxy
      // may have repeated the request. The cluster may have accepted the first copy, and refused the second.
      call.retries.noteUncertainAttempt();
    }
    this.owner.receive(this, call, result);
  }

  /** Resolves at the end of the response. */
  private post(path: string, key: string, body: string): Promise<ResponseHead> {
    const { link, kind } = this.owner;
    const session = kind === "queries" ? "" : link.session.id;
    this.exchange = {
      url: this.url,
      path,
      headers: { "idempotency-key": key, "quorate-session": session },
      body,
      place: this.place,
      onHead: (head) => this.readHead(head, { wasBatch: path.startsWith(BATCH_PATH) }),
      onText: (text) => this.readText(text),
    };
    return link.transport.exchange(this.exchange, this.token);
  }

  private readHead(head: ResponseHead, { wasBatch }: { wasBatch: boolean }): void {
    const { link, kind } = this.owner;
    // The headers tell the link whether the cluster takes numbered commands.
    if (kind !== "queries" && head.ok) link.noteCommandResponse(head, { wasBatch });
    this.hasResultLines = wasBatch && head.ok;
    this.noteArrival();
  }

  /** Restarts both timers, because bytes of the response have arrived. */
  private noteArrival(): void {
    if (this.unanswered.size === 0) return;
    // The node sends the lines of a batch as its calls end. Any other body waits only for the network.
    this.restartOverdueTimer(this.hasResultLines ? 0 : SILENCE_MAX);
    this.restartAbortTimer();
  }

  /** Takes a part of the body. Delivers each line of the response to a batch as soon as it is complete. */
  private readText(text: string): void {
    if (this.hasResultLines) {
      const lines = text.split("\n");
      lines[0] = this.unread + lines[0];
      this.unread = lines.pop() ?? "";
      for (const line of lines) this.deliverLine(line);
    } else {
      this.unread += text;
    }
    this.noteArrival();
  }

  private async sendSingle(call: QueuedCall): Promise<void> {
    const head = await this.post(call.path, call.key, call.body);
    if (!head.ok)
      throw readErrorResponse(
        this.owner.link.types,
        head.status,
        this.unread,
        head.header("retry-after"),
      );
    this.deliver(call, { text: this.unread, index: Number(head.header("quorate-index")) });
  }

  private async sendBatch(): Promise<void> {
    const { link } = this.owner;
    const params = this.isNumbered ? this.owner.sequenceParams() : "";
    const head = await this.post(BATCH_PATH + params, "", this.batchBody());
    const { status } = head;
    if (head.ok) {
      // A proxy may answer a path that it does not know with a web page.
      const comesFromNode = head.header("content-type") === "application/x-ndjson";
      if (this.unanswered.size > 0 && !comesFromNode) link.noteRefusedBatch(this.node);
      return;
    }

    const failure = readErrorResponse(link.types, status, this.unread, head.header("retry-after"));
    if (this.wouldFailUnbatched(status)) throw failure;
    // A proxy lacks the path of batches. No call has run, and the next
    // attempts at this node send each call on its own.
    link.noteRefusedBatch(this.node);
    // "attempt" means that only this attempt has failed, so the calls are retried.
    throw harmlessFailure(failure.type, failure.message, "attempt");
  }

  /** Tells if a refusal with this status has nothing to do with the batching. */
  private wouldFailUnbatched(status: number): boolean {
    const isCallTooLarge = status === 413 && this.calls.length === 1;
    // 401 is a refused token, 412 a wrong partition, and 429 a user's rate limit.
    return status >= 500 || [401, 412, 429].includes(status) || isCallTooLarge;
  }

  /**
   * Returns a JSON array with an object for each call, such as
   * `{"path":"/v1/call/add","body":1,"number":8,"after":7}`. The calls' bodies are JSON already.
   */
  private batchBody(): string {
    const entries: string[] = [];
    let previousNumber = this.after;
    for (const { path, key, body, number } of this.calls) {
      let fields = `"path":${JSON.stringify(path)}`;
      if (key !== "") fields += `,"key":${JSON.stringify(key)}`;
      if (body !== "") fields += `,"body":${body}`;
      if (this.isNumbered) {
        fields += `,"number":${number}`;
        if (this.owner.kind === "ordered") fields += `,"after":${previousNumber}`;
        previousNumber = number;
      }
      entries.push(`{${fields}}`);
    }
    return `[${entries.join(",")}]`;
  }

  private deliverLine(line: string): void {
    const match = RESULT_HEAD.exec(line);
    if (match === null) return;
    const [head, position, statusDigits, index] = match;
    const call = this.calls[Number(position)];
    if (call === undefined) return;
    const status = Number(statusDigits);
    // The result reaches up to the closing brace of the line.
    const text = line.slice(head.length, -1);
    if (status === 200) this.deliver(call, { text, index: Number(index) });
    else this.deliver(call, { error: errorOfLine(this.owner.link.types, status, text) });
  }
}

/**
 * Returns the error in one line of a batch's response. If its fields cannot be decoded, returns that
 * failure instead of throwing it, so that the other calls of the batch are not affected.
 */
function errorOfLine(types: ModuleTypes, status: number, text: string): unknown {
  try {
    return readErrorResponse(types, status, text);
  } catch (error) {
    return error;
  }
}

export { CallRequest, type CallResult, type RequestOwner };
