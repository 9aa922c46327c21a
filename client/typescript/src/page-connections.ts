// Keeps the streams of a web page from using up the browser's connections.
//
// With HTTP/1.1, a browser opens at most six connections to a server, and each stream occupies one.
// With six streams, all calls would hang. So the sixth stream fails with an error instead, unless the
// server speaks HTTP/2, which has no such limit.

import { harmlessFailure } from "./errors.ts";
import type { ClusterLink } from "./link.ts";
import { platform } from "./platform.ts";
import { CLOSE_TIME_MAX, endSession } from "./session.ts";

const PAGE_STREAMS_MAX = 5;

/** Clients of different releases can share this record, so its fields must keep their names. */
interface ServerStreams {
  streams: number;
  /** Resolves to true if the server speaks HTTP/2. The probe runs only when the page reaches the limit. */
  multiplexes?: Promise<boolean> | undefined;
}

/** Returns the record for a server. It is global, because all clients of a page share the limit. */
function streamsTo(origin: string): ServerStreams {
  const page = globalThis as unknown as { quorateServers?: Map<string, ServerStreams> };
  page.quorateServers ??= new Map();
  const server = page.quorateServers.get(origin) ?? { streams: 0 };
  page.quorateServers.set(origin, server);
  return server;
}

/** Counts a stream to `url` until `signal` ends it. Throws if it would block the page's calls. */
async function reservePageConnection(
  link: ClusterLink,
  url: string,
  signal: AbortSignal,
): Promise<void> {
  const { origin, protocol } = new URL(url, platform.location?.href);
  const server = streamsTo(origin);
  if (server.streams >= PAGE_STREAMS_MAX) {
    // Browsers use HTTP/2 only with TLS.
    server.multiplexes ??= protocol === "https:" ? probeHttp2(link, url) : Promise.resolve(false);
    const multiplexes = await server.multiplexes.catch((error) => {
      // The next stream probes again.
      server.multiplexes = undefined;
      throw error;
    });
    if (!multiplexes) {
      const message =
        `a page can have ${PAGE_STREAMS_MAX} streams to ${origin}; run all subscriptions in one ` +
        "`session()` and read its `requests()`, or use a proxy with HTTP/2";
      throw harmlessFailure("too-many-streams", message, "node");
    }
  }
  // If the stream has ended already, the listener below would never give its count back.
  if (signal.aborted) return;
  server.streams += 1;
  signal.addEventListener("abort", () => {
    server.streams -= 1;
  });
}

/**
 * Returns true if the server speaks HTTP/2. A page cannot ask for the version, so this opens a sixth stream,
 * and then sends a seventh request, which closes the session of that stream. With HTTP/1.1, no connection
 * is left for this request, so it times out.
 */
async function probeHttp2(link: ClusterLink, url: string): Promise<boolean> {
  const abort = new AbortController();
  const { signal } = abort;
  const timer = setTimeout(() => abort.abort(), CLOSE_TIME_MAX);
  let sessionId = "";
  try {
    const stream = await link.transport.post({ url, path: "/v1/stream", signal });
    sessionId = stream.head.header("quorate-session") ?? "";
    const headers = { "quorate-session": sessionId };
    await link.transport.post({ url, path: "/v1/close", headers, signal });
    return true;
  } catch (error) {
    // If the stream has not opened, the probe shows nothing.
    if (sessionId === "") throw error;
    // Even a refusal shows that the request got through.
    const hasTimedOut = signal.aborted;
    if (!hasTimedOut) return true;
    // The request to close the session was stuck. Repeat it, now that the probe's stream is aborted.
    endSession(link, sessionId).catch(() => {});
    return false;
  } finally {
    clearTimeout(timer);
    abort.abort();
  }
}

export { reservePageConnection };
