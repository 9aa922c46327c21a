// A session with the cluster, and the stream through which the module sends its requests. Each request
// is a server-sent *event*. The program reads them in a `for await` *loop*, and the client acknowledges
// an event when the loop asks for the next one.
//
// A session is in one of four states, which the fields `id`, `opening` and `closing` tell apart:
//
// - *Unused*: no stream has been opened, and commands belong to no session.
// - *Opening*: the first stream is connecting. Commands wait, because they belong to the session.
// - *Open*: the session outlasts any number of connections. Each new connection continues after the
//   last event that the program has handled.
// - *Closed*: after `close`. The next stream begins a new session.
//
// Each session belongs to a *link*, the client's connection to one cluster (`link.ts`).

import type { Options, QuorateStreamOptions } from "./client.ts";
import { MovingDeadline } from "./deadline.ts";
import { ADVICE, QuorateError } from "./errors.ts";
import { cancelCloseAtExit, closeAtExit } from "./exit.ts";
import type { ClusterLink } from "./link.ts";
import type { ModuleTypes } from "./module-types.ts";
import { reservePageConnection } from "./page-connections.ts";
import { beforeReturn, isPage, setBackgroundTimeout, sleep } from "./platform.ts";
import { tryEachNode } from "./retries.ts";
import { decode, isObject, parse, shapeOf } from "./shapes.ts";
import { type EventSocket, type ServerEvent, SILENCE_MAX, serverSentEvents } from "./streams.ts";

/** Time limit for closing a session, in milliseconds. */
const CLOSE_TIME_MAX = 3_000;
/** Time for which the cluster keeps a session without a stream, in milliseconds. */
const SESSION_TIMEOUT = 90_000;
/** Time in which a new session may still open after the program has cancelled it, in milliseconds. */
const OPENING_GRACE_TIME = 1_000;
/** Backoff after a connection that has brought no event, in milliseconds. */
const RECONNECT_BACKOFF = 100;
/**
 * A worker acknowledges only every tenth request, because each acknowledgement is an entry of the log.
 * An acknowledgement covers all earlier requests, and a node sends up to 10 without waiting for one.
 */
const WORKER_ACKNOWLEDGES_EVERY = 10;
/**
 * A request with more characters is acknowledged at once, because a node also waits for an
 * acknowledgement after it has sent 1 MiB.
 */
const UNACKNOWLEDGED_CHARS_MAX = 16_000;

/** The options of a loop over the events. */
interface EventOptions extends Options {
  signal: AbortSignal;
  /**
   * The partition that the program has asked for, such as `2 of 4`. It is kept here, because a split
   * changes `link.place`.
   */
  place?: string;
}

class LinkSession {
  /** Value of the header `Quorate-Session`. Empty until the first stream has opened. */
  id = "";
  /** Value of the header `Quorate-Capability`: what this client can do, such as `resize=v1`. */
  capabilities = "";
  /** True if this is the session of a worker, which takes jobs from the module (`work.ts`). */
  isWorker = false;
  /** Is set while the session is opening, and never rejects. */
  opening: Promise<void> | undefined;
  /** Is set from the call of `close` until the next stream begins a new session. */
  private closing: Promise<void> | undefined;
  /** The id of the last event that the program has handled, in any loop. Empty before the first event. */
  private lastEventId = "";
  private readonly link: ClusterLink;
  /** Each of these stops one loop of `requests`. */
  private readonly loops = new Set<AbortController>();
  /** The deadlines that have not passed, including those of jobs. */
  private readonly deadlines = new Set<MovingDeadline>();
  private ownDeadline: Promise<MovingDeadline> | undefined;

  constructor(link: ClusterLink) {
    this.link = link;
  }

  /**
   * Returns the module's requests to this session. `command` is sent once the stream is open. With
   * `closesAtEnd`, the session ends with the loop.
   */
  requests<N>(
    command: unknown,
    options: QuorateStreamOptions,
    { closesAtEnd }: { closesAtEnd: boolean },
  ): AsyncGenerator<N, void, void> {
    const { types } = this.link;
    const stop = new AbortController();
    const eventOptions = { ...options, signal: stop.signal, place: this.link.place };
    const close = () => this.closeQuietly();
    // True while the program waits for the next request, and false while it handles one.
    let isWaiting = false;

    async function* loop(session: LinkSession): AsyncGenerator<N, void, void> {
      if (options.signal?.aborted) return;
      options.signal?.addEventListener("abort", close);
      session.loops.add(stop);
      try {
        isWaiting = true;
        for await (const event of session.events(command, eventOptions)) {
          const request = readSessionRequest(types, event);
          if (request instanceof QuorateError) {
            if (request.type === "no-json" && options.onSkipped === undefined) {
              // The program may need this request, so it must hear of the loss. The next loop goes on.
              session.lastEventId = event.id;
              throw request;
            }
            (options.onSkipped ?? console.error)(request);
            continue;
          }
          isWaiting = false;
          yield decode(types, request, shapeOf(types, "request")) as N;
          isWaiting = true;
        }
      } catch (error) {
        // If `close` has stopped the loop, the error is only its consequence.
        if (stop.signal.aborted) return;
        if (error instanceof QuorateError && error.type === "session-ended") {
          for (const deadline of session.deadlines) deadline.pass();
        }
        throw error;
      } finally {
        isWaiting = false;
        session.loops.delete(stop);
        options.signal?.removeEventListener("abort", close);
        if (closesAtEnd || stop.signal.aborted) await close();
        else session.forgetAfterExpiry();
      }
    }

    // If the program ends the loop while it waits for a request, the generator's `return()` would hang
    // until one arrives. Closing the session ends that wait.
    return beforeReturn(loop(this), () => {
      if (isWaiting) void close();
    });
  }

  /** Returns the session's deadline. All callers share it until it has passed. */
  deadline(): Promise<MovingDeadline> {
    const start = () => this.startDeadline(() => Infinity);
    const reuse = (known: MovingDeadline) => (known.hasPassed() ? start() : known);
    this.ownDeadline = this.ownDeadline?.then(reuse, start) ?? start();
    return this.ownDeadline;
  }

  /** Returns a new deadline, which never lies more than `limit()` milliseconds ahead. */
  async startDeadline(limit: () => number): Promise<MovingDeadline> {
    await this.opening;
    if (this.id === "" || this.closing !== undefined) {
      throw new QuorateError("no-session", "no session is open; `requests()` opens one", "no");
    }
    const deadline = new MovingDeadline(this.link, limit);
    this.deadlines.add(deadline);
    deadline.signal.addEventListener("abort", () => this.deadlines.delete(deadline));
    await deadline.start();
    return deadline;
  }

  /** Ends all loops of `requests`, and closes the session in the cluster. */
  close(): Promise<void> {
    for (const deadline of this.deadlines) deadline.pass();
    for (const loop of this.loops) loop.abort();
    this.closing ??= Promise.resolve(this.opening).then(() => endSession(this.link, this.id));
    cancelCloseAtExit(this);
    return this.closing;
  }

  /** Never fails, because a session that cannot be closed expires anyway. */
  closeQuietly(): Promise<void> {
    return this.close().catch(() => {});
  }

  /**
   * An open session is registered to be closed when the program exits, which keeps it in memory. This
   * ends the registration once the session has expired in the cluster, unless a new loop has begun.
   */
  private forgetAfterExpiry(): void {
    setBackgroundTimeout(() => {
      if (this.loops.size === 0) cancelCloseAtExit(this);
    }, SESSION_TIMEOUT);
  }

  /**
   * Returns the session's events, through one connection after another, and acknowledges
   * them. Sends `command` after the first connection has opened, unless it is `undefined`.
   */
  async *events(command: unknown, options: EventOptions): AsyncGenerator<ServerEvent, void, void> {
    if (this.closing !== undefined) {
      // The previous session is closed, so begin a new one.
      await this.closing.catch(() => {});
      this.closing = undefined;
      this.id = "";
      this.lastEventId = "";
    }
    const { signal } = options;
    let unsentCommand = command;
    while (!signal.aborted) {
      const socket = await this.connect(this.lastEventId, options);
      const lastIdBefore = this.lastEventId;
      const disconnect = () => socket.abort.abort();
      signal.addEventListener("abort", disconnect);
      try {
        if (signal.aborted) return;
        closeAtExit(this);
        // The first argument usually names the command. Here, `unsentCommand` includes the name.
        if (unsentCommand !== undefined) await this.link.call("", unsentCommand, options);
        unsentCommand = undefined;
        for await (const event of serverSentEvents(socket)) {
          yield event;
          // After `close`, the field may belong to the next session.
          if (signal.aborted) return;
          this.lastEventId = event.id;
          if (!this.needsAcknowledgement(event)) continue;
          // If this fails, the next connection begins after the event, which acknowledges it too.
          const isAcknowledged = await this.acknowledge(socket, event.id);
          if (!isAcknowledged) break;
        }
      } finally {
        signal.removeEventListener("abort", disconnect);
        disconnect();
      }
      // The stream has ended. Continue at the next node.
      this.link.node += 1;
      if (this.lastEventId === lastIdBefore) await sleep(RECONNECT_BACKOFF, signal);
    }
  }

  /** Opens a stream at any node. The first stream creates the session. */
  private connect(lastEventId: string, options: EventOptions): Promise<EventSocket> {
    const { link } = this;
    const isNew = this.id === "";
    const headers = {
      "last-event-id": lastEventId,
      "quorate-session": this.id,
      "quorate-capability": isNew ? this.capabilities : "",
    };
    const attempt = async (url: string, abort: AbortController, onArrival: () => void) => {
      const { signal } = abort;
      // A browser has only a few connections to each server.
      if (isPage) await reservePageConnection(link, url, signal);
      const request = { url, path: "/v1/stream?ack=client", headers, signal, place: options.place };
      const { head, body } = await link.transport.openStream({ ...request, onArrival });
      this.id = head.header("quorate-session") ?? "";
      return { url, body, abort };
    };
    if (!isNew) return tryEachNode(link, options, attempt);

    // Only the response has the id of a new session. If the client gives up before it arrives, the
    // session cannot be closed. With capabilities, it would even be given work until it expires. So
    // the attempts to open such a session get the longest timeout.
    const isPatient = this.capabilities !== "";
    // For the same reason, an attempt may go on briefly after the program has cancelled it.
    const graceTime = OPENING_GRACE_TIME;
    const connecting = tryEachNode(link, options, attempt, { graceTime, isPatient });
    this.markAsOpening(connecting);
    return connecting;
  }

  /** Sets `opening` until `connecting` has settled, unless a later connection replaces it. */
  private markAsOpening(connecting: Promise<EventSocket>): void {
    const endOpening = () => {
      if (this.opening === opening) this.opening = undefined;
    };
    const opening: Promise<void> = connecting.then(endOpening, endOpening);
    this.opening = opening;
  }

  private needsAcknowledgement({ id, data }: ServerEvent): boolean {
    if (!this.isWorker || data.length > UNACKNOWLEDGED_CHARS_MAX) return true;
    // An id ends with the number of the request, after a dot.
    const number = Number(id.slice(id.lastIndexOf(".") + 1));
    return number % WORKER_ACKNOWLEDGES_EVERY === 0;
  }

  /** Returns false if the node no longer serves the stream. */
  private async acknowledge({ url, abort }: EventSocket, id: string): Promise<boolean> {
    const timer = setTimeout(() => abort.abort(), SILENCE_MAX);
    try {
      const body = JSON.stringify({ id });
      await this.link.transport.post({ url, path: "/v1/ack", body, signal: abort.signal });
      return true;
    } catch {
      return false;
    } finally {
      clearTimeout(timer);
    }
  }
}

/** Returns the parsed request of an event, or the reason why the program cannot read it. */
function readSessionRequest(types: ModuleTypes, { type, data }: ServerEvent): unknown {
  if (type === "error") return new QuorateError("no-json", `skipped a request: ${data}`, "unknown");
  const request = parse(data);
  for (const [field, known] of Object.entries(types.requestKinds)) {
    const names = isObject(request) ? Object.keys(request) : [request];
    // The requests of the library, such as typed jobs, are not part of the module's type.
    if (String(names[0]).startsWith("quorate.")) break;
    const kinds = field !== "" && isObject(request) ? [request[field]] : names;
    if (kinds.some((kind) => known.includes(kind))) break;
    const message = `skipped a request of the unknown kind \`${kinds[0]}\`${ADVICE}`;
    return new QuorateError("other-module", message, "unknown");
  }
  return request;
}

/** Tells the cluster to close the session with this id. */
async function endSession(link: ClusterLink, id: string): Promise<void> {
  // Without an id, no stream has opened, so there is no session to close.
  if (id === "") return;
  const headers = { "quorate-session": id };
  const attempt = (url: string, { signal }: AbortController) =>
    link.transport.post({ url, path: "/v1/close", headers, signal, keepalive: true });
  try {
    await tryEachNode(link, { timeout: CLOSE_TIME_MAX }, attempt);
  } catch (error) {
    const wasEndedBySplit = error instanceof QuorateError && error.type === "wrong-place";
    if (!wasEndedBySplit) throw error;
  }
}

export { CLOSE_TIME_MAX, endSession, LinkSession };
