// Sends single HTTP requests to nodes, with the headers that every request has.
//
// Requests go where `fetch` sends them, so the program's mocks, proxies and tracers apply. If `fetch` is that
// of Node.js, they skip its costly upper layer (`dispatcher.ts`). Only the options for TLS need
// `node:https` (`tls.ts`).
//
// A transport belongs to a *link*, the client's connection to one cluster (`link.ts`). Each request names
// its *place*: the partition that the node must belong to, such as `2 of 4`.

import { FetchShortcut } from "./dispatcher.ts";
import {
  type AttemptFailure,
  harmlessFailure,
  readErrorResponse,
  timeoutFailure,
} from "./errors.ts";
import type { ClusterLink } from "./link.ts";
import { aborted } from "./platform.ts";
import { type NodeResponse, ResponseBody, type ResponseHead } from "./response.ts";
import { exchangeWithTls, tlsOptionsFor } from "./tls.ts";

/** Matches a character that HTTP does not allow in a header. */
const NOT_IN_HEADERS = /[^\t -\xff]/;

/** A POST request to a node. */
interface NodeRequest {
  /** The node's URL, without the path. */
  url: string;
  path: string;
  /** A header with an empty value is left out. */
  headers?: Record<string, string>;
  body?: string;
  signal: AbortSignal;
  /** The place that the request names. By default that of the link, which a split can change. */
  place?: string | undefined;
  /** Lets a browser finish the request after the user has left the page. */
  keepalive?: boolean;
  /** True if the response does not end, so it must be read while it arrives. */
  isStream?: boolean;
  /** Is called whenever bytes of the response arrive, so that a timer for silence can restart. */
  onArrival?: () => void;
}

/** A request, and the receiver of its response. */
interface HttpExchange extends Readonly<Omit<NodeRequest, "signal" | "onArrival">> {
  readonly onHead: (head: ResponseHead) => void;
  /** Gets each part of the body, as soon as it arrives. */
  readonly onText: (text: string) => void;
  /** Ends the request. The transport sets this function. */
  abort?: (() => void) | undefined;
}

class HttpTransport {
  private readonly link: ClusterLink;
  private readonly shortcut = new FetchShortcut();

  constructor(link: ClusterLink) {
    this.link = link;
  }

  /**
   * Sends a request with the current token, and throws unless its status is a success. If the node
   * refuses the token, the request is repeated once with a new one.
   */
  async post(request: NodeRequest, { wasRefused = false } = {}): Promise<NodeResponse> {
    const { signal } = request;
    const { tokens } = this.link;
    const { isRenewable } = tokens;
    let token = signal.aborted ? undefined : tokens.current({ wasRefused });
    if (typeof token === "object") {
      // The token is a promise from the program's token function. Wait for it, but only until the request
      // is aborted. The empty string is never sent, because the check below then throws.
      token = await Promise.race([token, aborted(signal).then(() => "")]);
    }
    if (isRenewable && signal.aborted) {
      const failure = timeoutFailure("the token function does not return", { wasSent: false });
      // The call has waited long enough, as for a node that does not answer. So a retry needs no backoff.
      failure.isSilence = true;
      throw failure;
    }

    const response = await this.send(request, token);
    const { head } = response;
    if (head.ok) return response;
    const text = await response.body.readToEnd();
    if (head.status === 401 && isRenewable && !wasRefused) {
      return this.post(request, { wasRefused: true });
    }
    throw readErrorResponse(this.link.types, head.status, text, head.header("retry-after"));
  }

  /** Like `post`, for a response that does not end. Throws if `fetch` cannot read such a response. */
  openStream(request: NodeRequest, { wasRefused = false } = {}): Promise<NodeResponse> {
    return this.post({ ...request, isStream: true }, { wasRefused }).catch((error) => {
      // A polyfill on top of `XMLHttpRequest` waits for the end of the response, until the client aborts
      // the request. Its class `Response` has no `body`.
      const isBuffering =
        this.link.options.fetch === undefined && !("body" in globalThis.Response.prototype);
      throw request.signal.aborted && isBuffering ? cannotStream() : error;
    });
  }

  /** Sends a request once. Resolves at the end of the response, with any status. */
  async exchange(exchange: HttpExchange, token: string | undefined): Promise<ResponseHead> {
    const { options } = this.link;
    const headers = this.headersOf(exchange, token);
    const tls = tlsOptionsFor(exchange.url, options);
    if (tls !== undefined) return exchangeWithTls(tls, exchange, headers);
    const dispatcher = options.fetch ? undefined : this.shortcut.dispatcher();
    const head = dispatcher && (await this.shortcut.exchange(dispatcher, exchange, headers));
    // After a redirect, `fetch` sends the request again, and follows it.
    if (head) return head;
    try {
      return await this.exchangeByFetch(exchange, headers);
    } finally {
      // A stream that cannot be read would otherwise keep its connection.
      if (exchange.isStream) exchange.abort?.();
    }
  }

  private async exchangeByFetch(exchange: HttpExchange, requestHeaders: Record<string, string>) {
    const abort = new AbortController();
    exchange.abort = () => abort.abort();
    const { url, path, body = "", keepalive = false } = exchange;
    const init = { method: "POST", headers: requestHeaders, signal: abort.signal, body, keepalive };
    const response = await (this.link.options.fetch ?? fetch)(url + path, init);
    // A mock or a polyfill of `fetch` may have no such stream.
    const reader = response.body?.getReader?.();
    if (reader === undefined && exchange.isStream && response.ok) throw cannotStream();
    const { status, ok, headers } = response;
    const head: ResponseHead = { status, ok, header: (name) => headers.get(name) };
    exchange.onHead(head);

    if (reader === undefined) {
      exchange.onText(await response.text());
      return head;
    }
    const decoder = new TextDecoder();
    for (;;) {
      const chunk = await reader.read();
      if (chunk.done) return head;
      exchange.onText(decoder.decode(chunk.value, { stream: true }));
    }
  }

  /** Sends a request once. Resolves at the head of the response, with any status. */
  private send(request: NodeRequest, token: string | undefined): Promise<NodeResponse> {
    const { signal, onArrival } = request;
    return new Promise((resolve, reject) => {
      if (signal.aborted) throw new Error("the request was aborted");
      const body = new ResponseBody();
      const exchange: HttpExchange = {
        ...request,
        onHead: (head) => {
          onArrival?.();
          resolve({ head, body });
        },
        onText: (text) => {
          onArrival?.();
          body.add(text);
        },
      };
      const abort = () => exchange.abort?.();
      const fail = (error: unknown) => {
        reject(error);
        body.end({ error });
      };
      signal.addEventListener("abort", abort);
      void this.exchange(exchange, token)
        .then(() => body.end(), fail)
        .then(() => signal.removeEventListener("abort", abort));
    });
  }

  /** Returns all headers of a request, without the empty ones. Throws if a value is not allowed. */
  private headersOf(request: Pick<NodeRequest, "headers" | "place">, token: string | undefined) {
    const headers: Record<string, string> = { "content-type": "application/json" };
    for (const name in request.headers) addHeader(headers, name, request.headers[name] ?? "");
    if (token !== undefined) addHeader(headers, "authorization", `Bearer ${token}`);
    addHeader(headers, "quorate-place", request.place ?? this.link.place);
    return headers;
  }
}

function cannotStream(): AttemptFailure {
  const message = "this `fetch` cannot stream a response; pass one that can as the option `fetch`";
  return harmlessFailure("unsupported-platform", message, "call");
}

function addHeader(headers: Record<string, string>, name: string, value: string): void {
  if (value === "") return;
  if (NOT_IN_HEADERS.test(value.trim())) {
    const message = `the header ${name} has a character that HTTP does not allow`;
    // Nothing was sent. "call" means that the whole call fails, without a retry.
    throw harmlessFailure("invalid-request", message, "call");
  }
  headers[name] = value.trim();
}

export { type HttpExchange, HttpTransport };
