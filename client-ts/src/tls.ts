// HTTPS with the cluster's own certificate authority.
//
// The `fetch` of Node.js has no options for TLS, so these requests use `node:https`. That module is
// looked up only when it is needed, because the same file must also load in a browser.

import { harmlessFailure } from "./errors.ts";
import { builtinModule } from "./platform.ts";

/** The parts of `node:https` that are used here. A client must compile without `@types/node`. */
interface NodeJsHttps {
  request(url: string, options: object, respond: (response: NodeJsResponse) => void): NodeJsRequest;
}

interface NodeJsRequest {
  on(event: "error", listener: (error: unknown) => void): void;
  end(body: string): void;
}

interface NodeJsResponse {
  statusCode: number;
  headers: Record<string, string>;
  on(event: "data" | "end" | "error", listener: (value: Uint8Array) => void): void;
}

/** Sends a request with the `options` of `node:https`, and returns the response as `fetch` would. */
function fetchWithTls(url: string, options: object, body: string): Promise<globalThis.Response> {
  const https = builtinModule<NodeJsHttps>("node:https");
  if (https === undefined) {
    const message = "`ca` and `serverName` need Node.js 20.16; or set NODE_EXTRA_CA_CERTS";
    // Nothing was sent, and no other node would help, so this ends the whole call.
    throw harmlessFailure("tls", message, "call");
  }
  return new Promise((resolve, reject) => {
    const request = https.request(url, options, (response) => {
      try {
        resolve(toFetchResponse(response));
      } catch (error) {
        // `Response` refuses some statuses. Thrown from this callback, that error would be uncaught.
        reject(error);
      }
    });
    request.on("error", reject);
    request.end(body);
  });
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

export { fetchWithTls };
