// Reads server-sent events, the format in which a node streams requests and live answers.
//
// An event consists of lines such as `id: 7` and `data: {…}`, and ends with an empty line.

import type { ResponseBody } from "./response.ts";

/**
 * A node that is silent for this time counts as dead, in milliseconds. On an idle stream, a node sends
 * a comment (a line that begins with a colon) every 5 s.
 */
const SILENCE_MAX = 15_000;

/** Calls `onSilence` once `milliseconds` have passed since the last `restart`, unless it is stopped. */
class SilenceTimer {
  private handle: ReturnType<typeof setTimeout> | undefined;
  private isStopped = false;
  readonly restart: () => void;

  constructor(milliseconds: number, onSilence: () => void) {
    this.restart = () => {
      clearTimeout(this.handle);
      if (!this.isStopped) this.handle = setTimeout(onSilence, milliseconds);
    };
    this.restart();
  }

  stop(): void {
    this.isStopped = true;
    clearTimeout(this.handle);
  }
}

/** An open stream. */
interface EventSocket {
  /** The node's URL, without a path. */
  url: string;
  body: ResponseBody;
  /** Closes the connection. */
  abort: AbortController;
  /** Time at which the last bytes arrived. */
  lastHeard?: number;
  /** Is called when a part of an event has arrived. A comment is not an event. */
  onPartialEvent?: () => void;
}

interface ServerEvent {
  id: string;
  /** Empty for an ordinary event. `error` stands for a request that the node cannot convert to JSON. */
  type: string;
  data: string;
}

/** Returns the events of a stream. Ends without an error if the connection breaks or is silent. */
async function* serverSentEvents(socket: EventSocket): AsyncGenerator<ServerEvent, void, void> {
  let event: ServerEvent = { id: "", type: "", data: "" };
  let partialLine = "";
  for (;;) {
    const silenceTimer = setTimeout(() => socket.abort.abort(), SILENCE_MAX);
    const text = await socket.body.read().catch(() => "");
    clearTimeout(silenceTimer);
    if (text === "") return;
    socket.lastHeard = Date.now();

    const lines = (partialLine + text).split("\n");
    partialLine = lines.pop() ?? "";
    for (const line of lines) {
      if (line.startsWith("id: ")) event.id = line.slice("id: ".length);
      if (line.startsWith("event: ")) event.type = line.slice("event: ".length);
      if (line.startsWith("data: ")) event.data += line.slice("data: ".length);
      const isComplete = line === "" && event.data !== "";
      if (!isComplete) continue;
      yield event;
      event = { id: "", type: "", data: "" };
    }
    const isInField = partialLine !== "" && !partialLine.startsWith(":");
    if (isInField || event.id !== "" || event.data !== "") socket.onPartialEvent?.();
  }
}

export { type EventSocket, type ServerEvent, SILENCE_MAX, SilenceTimer, serverSentEvents };
