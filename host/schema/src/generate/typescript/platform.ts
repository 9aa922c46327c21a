// Timers, random numbers, and the differences between Node.js and browsers.
//
// Three things differ: the `fetch` of Node.js has no options for TLS, a page has only six
// connections to a server unless it speaks HTTP/2, and each platform announces its end in its own way.

import { AttemptFailure } from "./errors.ts";
import type { ClusterLink } from "./link.ts";

/** A browser opens six HTTP/1.1 connections to a server, and calls need one of them. */
const PAGE_STREAMS_MAX = 5;

function aborted(signal: AbortSignal): Promise<unknown> {
  return new Promise((resolve) => signal.addEventListener("abort", resolve));
}

function sleep(milliseconds: number, signal: AbortSignal | undefined): Promise<void> {
  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", wake);
      resolve();
    };
    const timer = setTimeout(wake, signal?.aborted ? 0 : milliseconds);
    signal?.addEventListener("abort", wake);
  });
}

function randomDigits(): string {
  // This is many times faster, but a page has it only with HTTPS.
  const uuid = (crypto as { randomUUID?(): string }).randomUUID?.();
  if (uuid !== undefined) return uuid.replace(/-/g, "");
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

interface NodeJsResponse {
  statusCode: number;
  headers: Record<string, string>;
  on(event: "data" | "end" | "error", listener: (value: Uint8Array) => void): void;
}

interface NodeJsHttps {
  request(
    url: string,
    options: object,
    respond: (response: NodeJsResponse) => void,
  ): { on(event: "error", listener: (error: unknown) => void): void; end(body: string): void };
}

const platform = globalThis as unknown as {
  process?: {
    versions?: { node?: string };
    on?(event: string, listener: () => void): void;
    getBuiltinModule?(name: "node:https"): NodeJsHttps;
  };
  addEventListener?(event: string, listener: (event: { persisted: boolean }) => void): void;
  /** Streams by server. All generated clients of a page share the browser's connections. */
  quorateServers?: Map<string, { streams: number; multiplexes?: Promise<boolean> | undefined }>;
};
const isPage = "isSecureContext" in platform && platform.process?.versions?.node === undefined;

/** Sends a request with `node:https`, and returns the response in the form of `fetch`. */
function fetchWithTls(url: string, options: object, body: string): Promise<globalThis.Response> {
  const https = platform.process?.getBuiltinModule?.("node:https");
  if (https === undefined) {
    const message = "`ca` and `serverName` need Node.js 20.16; or set NODE_EXTRA_CA_CERTS";
    throw new AttemptFailure("tls", message, "call", true);
  }
  return new Promise((resolve, reject) => {
    const request = https.request(url, options, (response) => {
      const { statusCode: status, headers } = response;
      const stream = new ReadableStream<Uint8Array>({
        start(controller) {
          response.on("data", (chunk) => controller.enqueue(chunk));
          response.on("end", () => controller.close());
          response.on("error", (error) => controller.error(error));
        },
      });
      try {
        resolve(new globalThis.Response(status === 204 ? null : stream, { status, headers }));
      } catch (error) {
        reject(error);
      }
    });
    request.on("error", reject);
    request.end(body);
  });
}

/**
 * Counts a stream until `signal` ends it. Fails if the stream would block the calls of the page. At the
 * limit, `probe` finds out once for each server if it speaks HTTP/2, which has no such limit.
 */
async function reservePageConnection(
  url: string,
  signal: AbortSignal,
  probe: () => Promise<boolean>,
): Promise<void> {
  const { location } = platform as { location?: { href: string } };
  const { origin, protocol } = new URL(url, location?.href);
  platform.quorateServers ??= new Map();
  const server = platform.quorateServers.get(origin) ?? { streams: 0 };
  platform.quorateServers.set(origin, server);
  if (server.streams >= PAGE_STREAMS_MAX) {
    // Browsers use HTTP/2 only with TLS.
    server.multiplexes ??= protocol === "https:" ? probe() : Promise.resolve(false);
    const multiplexes = await server.multiplexes.catch((error) => {
      server.multiplexes = undefined;
      throw error;
    });
    if (!multiplexes) {
      const message =
        `a page can have ${PAGE_STREAMS_MAX} streams to ${origin}; run all subscriptions in one ` +
        "`session()` and read its `requests()`, or use a proxy with HTTP/2";
      throw new AttemptFailure("too-many-streams", message, "node", true);
    }
  }
  if (signal.aborted) return;
  server.streams += 1;
  signal.addEventListener("abort", () => {
    server.streams -= 1;
  });
}

const openSessions = new Set<ClusterLink>();
let watchesExit = false;

/** Closes the session of a link when the program ends by itself, or the user leaves the page. */
function closeAtExit(link: ClusterLink): void {
  openSessions.add(link);
  if (watchesExit) return;
  watchesExit = true;
  const closeAll = () => {
    for (const session of openSessions) session.close().catch(() => {});
  };
  platform.process?.on?.("beforeExit", closeAll);
  platform.addEventListener?.("pagehide", (event) => event.persisted || closeAll());
}

export {
  aborted,
  closeAtExit,
  fetchWithTls,
  isPage,
  openSessions,
  randomDigits,
  reservePageConnection,
  sleep,
};
