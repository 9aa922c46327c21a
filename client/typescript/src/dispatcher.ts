// Sends requests in Node.js straight to the *dispatcher*, the object to which its `fetch` passes each request.
//
// The dispatcher keeps the connections, and speaks HTTP. Around it, `fetch` builds the objects and streams of
// the web standard, which takes over twice as much CPU time as the request itself. A program sets up its proxy
// or TLS by replacing the dispatcher, and tracers observe it. So all of that applies here as it does to `fetch`.
//
// Only two jobs of `fetch` remain. This file decompresses responses, and leaves redirects to `fetch`.

import { builtinModule } from "./platform.ts";
import type { ResponseHead } from "./response.ts";
import type { HttpExchange } from "./transport.ts";

/** undici, the library behind `fetch`, publishes the dispatcher under this key. The 1 is the version of its API. */
const DISPATCHER_KEY = Symbol.for("undici.globalDispatcher.1");
const REDIRECT_STATUSES = [301, 302, 303, 307, 308];

/** The parts of Node.js that are used here. A client must compile without `@types/node`. */
interface NodeJsDispatcher {
  dispatch(request: object, handler: NodeJsDispatchHandler): void;
}

/** `onHeaders` and `onData` return true to ask for more of the response. */
interface NodeJsDispatchHandler {
  onConnect(abort: () => void): void;
  onHeaders(status: number, namesAndValues: Uint8Array[]): boolean;
  onData(bytes: Uint8Array): boolean;
  onComplete(): void;
  onError(error: unknown): void;
}

/** Takes the bytes of a response's body. */
interface NodeJsWritable {
  write(bytes: Uint8Array): void;
  end(): void;
}

interface NodeJsDecompressor extends NodeJsWritable {
  on(event: "data" | "end" | "error", listener: (value: Uint8Array) => void): void;
}

type NodeJsZlib = Record<"createUnzip" | "createBrotliDecompress", () => NodeJsDecompressor>;

/** The parts of a node's URL. `prefix` is its path at a proxy, or empty. */
interface OriginAndPrefix {
  readonly origin: string;
  readonly prefix: string;
}

/** Sends the requests of one link past `fetch`, as long as that makes no difference to the program. */
class FetchShortcut {
  /** The `fetch` of Node.js, once it was recognised. */
  private nodeJsFetch: unknown;
  private wasRedirected = false;
  private readonly addresses = new Map<string, OriginAndPrefix>();

  /** Returns the dispatcher, or `undefined` if the next request must go through `fetch`. */
  dispatcher(): NodeJsDispatcher | undefined {
    // Node.js creates its dispatcher at the first use of `fetch`. Other platforms have none.
    const dispatcher: NodeJsDispatcher | undefined = Reflect.get(globalThis, DISPATCHER_KEY);
    if (dispatcher === undefined || this.wasRedirected) return undefined;
    return this.hasNodeJsFetch() ? dispatcher : undefined;
  }

  /** Sends a request once. Resolves at the end of the response, with `undefined` if that is a redirect. */
  async exchange(
    dispatcher: NodeJsDispatcher,
    exchange: HttpExchange,
    headers: Record<string, string>,
  ): Promise<ResponseHead | undefined> {
    const { origin, prefix } = this.addressOf(exchange.url);
    const request = {
      origin,
      path: prefix + exchange.path,
      method: "POST",
      headers: { ...headers, "user-agent": "node", "accept-encoding": "gzip" },
      body: exchange.body,
    };
    const head = await new Promise<ResponseHead | undefined>((resolve, reject) => {
      const handler = new DispatchedExchange(exchange, resolve, reject);
      exchange.abort = handler.abort.bind(handler);
      dispatcher.dispatch(request, handler);
    });
    if (head === undefined) this.wasRedirected = true;
    return head;
  }

  /** Tells if the global `fetch` is that of Node.js, and not a mock or a wrapper. */
  private hasNodeJsFetch(): boolean {
    if (fetch === this.nodeJsFetch) return true;
    // A program may replace `fetch` before it imports the client. So only the source code identifies it.
    const isOfNodeJs = String(fetch).includes("internal/deps/undici");
    if (!isOfNodeJs || builtinModule("node:zlib") === undefined) return false;
    this.nodeJsFetch = fetch;
    return true;
  }

  private addressOf(url: string): OriginAndPrefix {
    const known = this.addresses.get(url);
    if (known !== undefined) return known;
    const { origin, pathname } = new URL(`${url}/`);
    const address = { origin, prefix: pathname.slice(0, -1) };
    this.addresses.set(url, address);
    return address;
  }
}

/** Passes the dispatcher's events to an exchange. */
class DispatchedExchange implements NodeJsDispatchHandler {
  private readonly exchange: HttpExchange;
  private readonly resolve: (head: ResponseHead | undefined) => void;
  private readonly reject: (error: unknown) => void;
  private isAborted = false;
  /** The dispatcher provides this function once the request has a connection. */
  private abortRequest: (() => void) | undefined;
  /** `undefined` before the response, and for a redirect. */
  private body: NodeJsWritable | undefined;

  constructor(
    exchange: HttpExchange,
    resolve: (head: ResponseHead | undefined) => void,
    reject: (error: unknown) => void,
  ) {
    this.exchange = exchange;
    this.resolve = resolve;
    this.reject = reject;
  }

  abort(): void {
    this.isAborted = true;
    this.reject(new Error("the request was aborted"));
    this.abortRequest?.();
  }

  onConnect(abortRequest: () => void): void {
    this.abortRequest = abortRequest;
    if (this.isAborted) abortRequest();
  }

  onHeaders(status: number, namesAndValues: Uint8Array[]): boolean {
    const isInterim = status < 200;
    if (isInterim || REDIRECT_STATUSES.includes(status)) return true;
    const head = responseHeadOf(status, namesAndValues);
    this.exchange.onHead(head);
    this.body = this.bodyReader(head);
    return true;
  }

  onData(bytes: Uint8Array): boolean {
    this.body?.write(bytes);
    return true;
  }

  onComplete(): void {
    if (this.body === undefined) this.resolve(undefined);
    else this.body.end();
  }

  onError(error: unknown): void {
    this.reject(error);
  }

  private bodyReader(head: ResponseHead): NodeJsWritable {
    const decoder = new TextDecoder();
    const write = (bytes: Uint8Array) =>
      this.exchange.onText(decoder.decode(bytes, { stream: true }));
    const end = () => this.resolve(head);
    const decompressor = decompressorFor(head.header("content-encoding"));
    if (decompressor === undefined) return { write, end };
    decompressor.on("data", write);
    decompressor.on("end", end);
    decompressor.on("error", this.reject);
    return decompressor;
  }
}

function responseHeadOf(status: number, namesAndValues: Uint8Array[]): ResponseHead {
  const headers = new Map<string, string>();
  for (let at = 0; at < namesAndValues.length; at += 2) {
    headers.set(String(namesAndValues[at]).toLowerCase(), String(namesAndValues[at + 1]));
  }
  return { status, ok: status < 300, header: (name) => headers.get(name) ?? null };
}

/** Returns `undefined` for a body that is not compressed. Requests ask only for gzip, but a proxy may ignore that. */
function decompressorFor(encoding: string | null): NodeJsDecompressor | undefined {
  if (encoding === null || !/gzip|deflate|br/i.test(encoding)) return undefined;
  const zlib = builtinModule<NodeJsZlib>("node:zlib");
  return /br/i.test(encoding) ? zlib?.createBrotliDecompress() : zlib?.createUnzip();
}

export { FetchShortcut };
