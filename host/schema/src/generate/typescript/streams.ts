// Server-sent events.

import { QuorateError } from "./errors.ts";

/** A node that is silent for this time is dead, in milliseconds. Idle streams get a line every 5 s. */
const SILENCE_MAX = 15_000;

/** An open stream. */
interface EventSocket {
  url: string;
  response: globalThis.Response;
  abort: AbortController;
  /** Time of the last bytes. */
  heard?: number;
}

/** Reads events, until the connection breaks. */
async function* serverSentEvents(socket: EventSocket) {
  const { response, abort } = socket;
  const reader = response.body?.getReader();
  const decoder = new TextDecoder();
  let event = { id: "", type: "", data: "" };
  let text = "";
  while (reader !== undefined) {
    const timer = setTimeout(() => abort.abort(), SILENCE_MAX);
    const chunk = await reader.read().catch(() => undefined);
    clearTimeout(timer);
    if (chunk === undefined || chunk.done) return;
    socket.heard = Date.now();
    const lines = (text + decoder.decode(chunk.value, { stream: true })).split("\n");
    text = lines.pop() ?? "";
    for (const line of lines) {
      if (line.startsWith("id: ")) event.id = line.slice(4);
      if (line.startsWith("event: ")) event.type = line.slice(7);
      if (line.startsWith("data: ")) event.data += line.slice(6);
      if (line !== "" || event.data === "") continue;
      if (event.type === "error") throw new QuorateError("no-json", event.data, "unknown");
      yield event;
      event = { id: "", type: "", data: "" };
    }
  }
}

export { type EventSocket, SILENCE_MAX, serverSentEvents };
