// HTTPS with the cluster's own certificate authority.
//
// The `fetch` of Node.js has no options for TLS, so these requests use `node:https`. That module is
// looked up only when it is needed, because the same file must also load in a browser.

import type { QuorateClientOptions } from "./client.ts";
import { harmlessFailure } from "./errors.ts";
import { builtinModule } from "./platform.ts";
import type { ResponseHead } from "./response.ts";
import type { HttpExchange } from "./transport.ts";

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
  on(event: "data" | "end" | "error", listener: (value: string) => void): void;
}

interface NodeJsTlsOptions {
  ca: string | undefined;
  servername: string | undefined;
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

/** Sends a request once. Resolves at the end of the response. */
function exchangeWithTls(
  tls: NodeJsTlsOptions,
  exchange: HttpExchange,
  headers: Record<string, string>,
): Promise<ResponseHead> {
  const https = builtinModule<NodeJsHttps>("node:https");
  if (https === undefined) {
    const message = "`ca` and `serverName` need Node.js; or set NODE_EXTRA_CA_CERTS";
    // Nothing was sent, and no other node would help, so this ends the whole call.
    throw harmlessFailure("tls", message, "call");
  }
  // Some firewalls refuse a request without a user agent, and `node:https` sends none.
  const options = { ...tls, method: "POST", headers: { ...headers, "user-agent": "node" } };
  return new Promise((resolve, reject) => {
    const request = https.request(exchange.url + exchange.path, options, (response) => {
      const status = response.statusCode;
      const header = (name: string) => response.headers[name] ?? null;
      const head = { status, ok: status < 300, header };
      exchange.onHead(head);
      response.setEncoding("utf8");
      response.on("data", exchange.onText);
      response.on("end", () => resolve(head));
      response.on("error", reject);
    });
    request.on("error", reject);
    request.end(exchange.body ?? "");
    exchange.abort = () => {
      reject(new Error("the request was aborted"));
      request.destroy();
    };
  });
}

export { exchangeWithTls, tlsOptionsFor };
