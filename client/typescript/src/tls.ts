// HTTPS with the cluster's own certificate authority.
//
// The `fetch` of Node.js has no options for TLS, so these requests use `node:https`. That module is
// looked up only when it is needed, because the same file must also load in a browser.

import type { QuorateClientOptions } from "./client.ts";
import { harmlessFailure } from "./errors.ts";
import { builtinModule } from "./platform.ts";
import type { CallExchange, ResponseHead } from "./transport.ts";

/** The parts of `node:https` that are used here. A client must compile without `@types/node`. */
interface NodeJsHttps {
  request(url: string, options: object, respond: (response: NodeJsResponse) => void): NodeJsRequest;
}

interface NodeJsRequest {
  on(event: "error", listener: (error: unknown) => void): void;
  end(body: string): void;
  destroy(): void;
}

interface NodeJsResponse {
  statusCode: number;
  headers: Record<string, string>;
  setEncoding(encoding: "utf8"): void;
  /** The data is a string after `setEncoding`, and otherwise bytes. */
  on<Value = Uint8Array>(event: "data" | "end" | "error", listener: (value: Value) => void): void;
}

interface NodeJsTlsOptions {
  ca: string | undefined;
  servername: string | undefined;
}

/** A POST request. */
interface RequestWithTls {
  url: string;
  headers: Record<string, string>;
  body: string;
  signal?: AbortSignal;
}

/** Returns `undefined` unless the client has options for TLS that apply to this URL. */
function tlsOptionsFor(url: string, options: QuorateClientOptions): NodeJsTlsOptions | undefined {
  const { ca, serverName } = options;
  if ((ca ?? serverName) === undefined || !/^https:/i.test(url)) return undefined;
  if (options.fetch !== undefined) {
    const message =
      "`ca` and `serverName` cannot apply to the option `fetch`; set up TLS in that function";
    throw harmlessFailure("tls", message, "call");
  }
  return { ca, servername: serverName };
}

/** Sends a request, and returns the response as `fetch` would. */
function fetchWithTls(
  tls: NodeJsTlsOptions,
  request: RequestWithTls,
): Promise<globalThis.Response> {
  return new Promise((resolve, reject) => {
    const respond = (response: NodeJsResponse) => {
      try {
        resolve(toFetchResponse(response));
      } catch (error) {
        // `Response` refuses some statuses. Thrown from this callback, that error would be uncaught.
        reject(error);
      }
    };
    sendWithTls(tls, request, respond).on("error", reject);
  });
}

/** Sends a request with calls, without the cost of a `Response`. Resolves at the end of the response. */
function exchangeWithTls(
  tls: NodeJsTlsOptions,
  exchange: CallExchange,
  headers: Record<string, string>,
): Promise<ResponseHead> {
  return new Promise((resolve, reject) => {
    const respond = (response: NodeJsResponse) => {
      const status = response.statusCode;
      const header = (name: string) => response.headers[name] ?? null;
      const head = { status, ok: status < 300, header };
      exchange.onHead(head);
      response.setEncoding("utf8");
      response.on("data", exchange.onText);
      response.on("end", () => resolve(head));
      response.on("error", reject);
    };
    const url = exchange.url + exchange.path;
    const request = sendWithTls(tls, { url, headers, body: exchange.body }, respond);
    request.on("error", reject);
    const abort = () => {
      reject(new Error("the request was aborted"));
      request.destroy();
    };
    exchange.abort = abort;
  });
}

function sendWithTls(
  tls: NodeJsTlsOptions,
  { url, headers, body, signal }: RequestWithTls,
  respond: (response: NodeJsResponse) => void,
): NodeJsRequest {
  const https = builtinModule<NodeJsHttps>("node:https");
  if (https === undefined) {
    const message = "`ca` and `serverName` need Node.js; or set NODE_EXTRA_CA_CERTS";
    // Nothing was sent, and no other node would help, so this ends the whole call.
    throw harmlessFailure("tls", message, "call");
  }
  // Some firewalls refuse a request without a user agent, and `node:https` sends none.
  const options = { ...tls, method: "POST", headers: { ...headers, "user-agent": "node" }, signal };
  const request = https.request(url, options, respond);
  request.end(body);
  return request;
}

function toFetchResponse(response: NodeJsResponse): globalThis.Response {
  const { statusCode: status, headers } = response;
  const body = new ReadableStream<Uint8Array>({
    start(controller) {
      response.on("data", (chunk) => controller.enqueue(chunk));
      response.on("end", () => controller.close());
      response.on("error", (error) => controller.error(error));
    },
  });
  // The constructor refuses a body together with the status 204.
  return new globalThis.Response(status === 204 ? null : body, { status, headers });
}

export { exchangeWithTls, fetchWithTls, tlsOptionsFor };
