// Sends calls in Node.js as HTTP/1.1, directly over sockets that stay open.
//
// `fetch` needs more time for a request than a cluster needs for a command, and `node:http` is not
// much faster. So this file handles the ordinary requests, and leaves all others to `fetch`.
//
// A socket carries one request at a time. Nothing is repeated here: after a failure, only `retries.ts`
// decides what follows. The modules of Node.js are looked up when they are needed, because the same
// file must also load in a browser.

import type { QuorateClientOptions } from "./client.ts";
import { isFetchPlain, isHttpsPlain } from "./fetch-setup.ts";
import { builtinModule } from "./platform.ts";
import { ResponseParser } from "./response-parser.ts";
import type { CallExchange, ResponseHead } from "./transport.ts";

/** A socket that was idle for longer is not used again, in milliseconds. Many proxies close it after 5 s. */
const SOCKET_IDLE_MAX = 4_000;
/** A server may refuse a longer body before it has read all of it. So such a body is left to `fetch`. */
const SOCKET_BODY_CHARS_MAX = 64_000;
const READ_BUFFER_BYTES = 64 << 10;
/** These match the paths and the values of headers that can be sent as they are. */
const PLAIN_PATH = /^[\w/%?=&-]+$/;
const PLAIN_HEADER = /^[ -~]+$/;

/** The parts of Node.js that are used here. A client must compile without `@types/node`. */
interface NodeJsNet {
  connect(options: object): NodeJsSocket;
  isIP(host: string): number;
}

interface NodeJsSocket {
  readonly writable: boolean;
  on(event: "error" | "end" | "secureConnect", listener: (error: unknown) => void): void;
  setNoDelay(): void;
  cork(): void;
  uncork(): void;
  write(text: string): void;
  ref(): void;
  unref(): void;
  destroy(): void;
}

interface NodeJsBuffers {
  Buffer: { allocUnsafe(length: number): NodeJsBuffer; byteLength(text: string): number };
}

interface NodeJsBuffer extends Uint8Array {
  toString(encoding?: "latin1", start?: number, end?: number): string;
}

/** The idle sockets of all clients, by server and options of TLS. The newest socket comes last. */
const IDLE_SOCKETS = new Map<string, HttpSocket[]>();

/** Sends a client's requests to one URL over sockets. */
class SocketRoute {
  private readonly buffers = builtinModule<NodeJsBuffers>("node:buffer");
  private readonly url: URL;
  private readonly pathPrefix: string;
  /** The headers that never change. Some firewalls refuse a request without a user agent. */
  private readonly fixedHeaders: string;
  private readonly options: QuorateClientOptions;
  private readonly idle: HttpSocket[];
  /** True once a response has shown that this URL needs `fetch`. */
  private needsFetch = false;

  /** Returns `undefined` outside of Node.js, and if the URL is unusual or invalid. */
  static to(address: string, options: QuorateClientOptions): SocketRoute | undefined {
    // Sockets can replace `fetch` only if it is *plain*: the one of Node.js, with no mock, proxy or tracer.
    // The pattern refuses a URL with a query, a fragment or a user name.
    if (!isFetchPlain() || !/^https?:[^?#@]+$/i.test(address)) return undefined;
    try {
      return new SocketRoute(new URL(`${address}/`), options);
    } catch {
      return undefined;
    }
  }

  private constructor(url: URL, options: QuorateClientOptions) {
    this.url = url;
    this.pathPrefix = url.pathname.slice(0, -1);
    this.fixedHeaders = `host: ${url.host}\r\nuser-agent: node\r\naccept-encoding: identity\r\n`;
    this.options = options;
    const server = JSON.stringify([url.origin, options.ca, options.serverName]);
    this.idle = IDLE_SOCKETS.get(server) ?? [];
    IDLE_SOCKETS.set(server, this.idle);
  }

  /**
   * Sends a request, and passes its response to `exchange`. In two cases, the caller must use `fetch` instead: this
   * method returns `undefined` without sending anything, or its promise resolves to `undefined` after a redirect.
   */
  send(
    exchange: CallExchange,
    headers: Record<string, string>,
  ): Promise<ResponseHead | undefined> | undefined {
    const { path, body } = exchange;
    if (!this.isUsable() || body.length > SOCKET_BODY_CHARS_MAX || !PLAIN_PATH.test(path)) return;
    let head = `POST ${this.pathPrefix}${path} HTTP/1.1\r\n${this.fixedHeaders}`;
    for (const [name, value] of Object.entries(headers)) {
      if (!PLAIN_HEADER.test(value)) return;
      head += `${name}: ${value}\r\n`;
    }
    head += `content-length: ${this.buffers.Buffer.byteLength(body)}\r\n\r\n`;

    return new Promise((resolve, reject) => {
      const socket = this.takeSocket();
      // V8 expects a long life of a function that is assigned straight to a property. Such a function
      // would keep all calls of this request in memory until the next full garbage collection.
      const abort = () => socket.close(new Error("the request was aborted"));
      exchange.abort = abort;
      const onHead = (response: ResponseHead) => {
        const isRedirect = response.status >= 300 && response.status < 400;
        const isCompressed = (response.header("content-encoding") ?? "identity") !== "identity";
        if (!isRedirect && !isCompressed) return exchange.onHead(response);
        this.needsFetch = true;
        if (isRedirect) resolve(undefined);
        // Throwing closes the socket, and rejects the promise unless a redirect has just resolved it. So a compressed
        // response counts as lost. It must not simply be sent again with `fetch`, because its command may have run.
        throw new Error("the response needs `fetch`");
      };
      const onEnd = (response: ResponseHead) => {
        // The socket may soon carry a different request.
        exchange.abort = undefined;
        resolve(response);
      };
      const parser = new ResponseParser({ onHead, onText: exchange.onText, onEnd });
      socket.send(head + body, parser, reject);
    });
  }

  /** Sockets must not bypass a mock, a proxy or a tracer that the program has set up (`fetch-setup.ts`). */
  private isUsable(): boolean {
    const { ca, serverName } = this.options;
    const hasTlsOptions = (ca ?? serverName) !== undefined;
    return !this.needsFetch && isFetchPlain() && (!hasTlsOptions || isHttpsPlain());
  }

  private takeSocket(): HttpSocket {
    for (let socket = this.idle.pop(); socket !== undefined; socket = this.idle.pop()) {
      if (socket.isFresh) return socket;
      socket.close(undefined);
    }
    const buffer = this.buffers.Buffer.allocUnsafe(READ_BUFFER_BYTES);
    return new HttpSocket((onread) => this.connect(onread), buffer, this.idle);
  }

  private connect(onread: object): NodeJsSocket {
    const { protocol, hostname, port } = this.url;
    const net = builtinModule<NodeJsNet>("node:net");
    // In a URL, an address of IPv6 has brackets.
    const host = hostname.replace(/^\[|\]$/g, "");
    if (protocol === "http:") return net.connect({ host, port: Number(port || 80), onread });
    const { ca, serverName } = this.options;
    const servername = serverName ?? (net.isIP(host) ? undefined : host);
    const options = { host, port: Number(port || 443), onread, ca, servername };
    const socket = builtinModule<Pick<NodeJsNet, "connect">>("node:tls").connect(options);
    // Hold the request back, or a failed handshake would be reported as a failed write.
    socket.cork();
    socket.on("secureConnect", () => socket.uncork());
    return socket;
  }
}

/** A connection to a server. Between two requests, it is in the list `idle`. */
class HttpSocket {
  private readonly socket: NodeJsSocket;
  private readonly idle: HttpSocket[];
  private idleSince = 0;
  private running: { parser: ResponseParser; fail(error: unknown): void } | undefined;

  constructor(connect: (onread: object) => NodeJsSocket, buffer: NodeJsBuffer, idle: HttpSocket[]) {
    this.idle = idle;
    // With `onread`, the bytes bypass the streams of Node.js, and always arrive in the same buffer.
    this.socket = connect({ buffer, callback: (length: number) => this.receive(buffer, length) });
    this.socket.setNoDelay();
    this.socket.on("error", (error) => this.close(error));
    this.socket.on("end", () => {
      this.running?.parser.endOfConnection();
      this.close(new Error("the server has closed the connection"));
    });
  }

  /** Uses the wall clock, because timers stand still while a machine is suspended. */
  get isFresh(): boolean {
    return Date.now() - this.idleSince < SOCKET_IDLE_MAX && this.socket.writable;
  }

  send(request: string, parser: ResponseParser, fail: (error: unknown) => void): void {
    this.running = { parser, fail };
    this.socket.write(request);
    // Keep the process alive until the response arrives.
    this.socket.ref();
  }

  /** Fails the running request with `error`, unless its response is complete. */
  close(error: unknown): void {
    this.running?.fail(error);
    this.running = undefined;
    this.socket.destroy();
    const position = this.idle.indexOf(this);
    if (position >= 0) this.idle.splice(position, 1);
  }

  private receive(bytes: NodeJsBuffer, length: number): void {
    try {
      if (this.running === undefined) throw new Error("the server answers without a request");
      const { parser } = this.running;
      parser.push(bytes, length);
      if (parser.isComplete) this.rest(parser);
    } catch (error) {
      this.close(error);
    }
  }

  /** Keeps the socket for a later request, if the response allows that. */
  private rest({ keepsConnection }: ResponseParser): void {
    this.running = undefined;
    if (keepsConnection) {
      this.idleSince = Date.now();
      this.idle.push(this);
      // An idle socket must not keep the process alive.
      this.socket.unref();
    } else {
      this.socket.destroy();
    }
  }
}

export { type NodeJsBuffer, SocketRoute };
