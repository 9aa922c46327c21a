// Sends single HTTP requests to nodes, with the headers that every request has.

import { harmlessFailure, readErrorResponse, timeoutFailure } from "./errors.ts";
import type { ClusterLink } from "./link.ts";
import { aborted } from "./platform.ts";
import { fetchWithTls } from "./tls.ts";

/** Matches a character that HTTP does not allow in a header. */
const NOT_IN_HEADERS = /[^\t -\xff]/;

/** A POST request to a node. */
interface NodeRequest {
  url: string;
  /** A header with an empty value is left out. */
  headers?: Record<string, string>;
  body?: string;
  signal: AbortSignal;
  /** The place that the request names. By default that of the link, which a split can change. */
  place?: string | undefined;
  /** Lets a browser finish the request after the user has left the page. */
  keepalive?: boolean;
}

class HttpTransport {
  private readonly link: ClusterLink;

  constructor(link: ClusterLink) {
    this.link = link;
  }

  /**
   * Sends a request with the current token, and throws unless its status is a success. If the node
   * refuses the token, the request is repeated once with a new one.
   */
  async post(request: NodeRequest, { wasRefused = false } = {}): Promise<globalThis.Response> {
    const { signal } = request;
    const { tokens } = this.link;
    const { isRenewable } = tokens;
    let token = signal.aborted ? undefined : tokens.current({ wasRefused });
    if (typeof token === "object") {
      // Wait for the program's token function, but only until the request is aborted. The empty string
      // is then a placeholder, because the check below throws.
      token = await Promise.race([token, aborted(signal).then(() => "")]);
    }
    if (isRenewable && signal.aborted) {
      const failure = timeoutFailure("the token function does not return", { wasSent: false });
      failure.isSilence = true;
      throw failure;
    }

    const response = await this.send(request, token);
    if (response.ok) return response;
    const text = await response.text();
    if (response.status === 401 && isRenewable && !wasRefused) {
      return this.post(request, { wasRefused: true });
    }
    throw readErrorResponse(response.status, text, response.headers.get("retry-after"));
  }

  /** Sends a request once, and returns the response with any status. */
  async send(request: NodeRequest, token: string | undefined): Promise<globalThis.Response> {
    const { url, body = "", signal, keepalive = false } = request;
    const headers = checkedHeaders({
      ...request.headers,
      authorization: token === undefined ? "" : `Bearer ${token}`,
      "quorate-place": request.place ?? this.link.place,
    });
    const { ca, serverName } = this.link.options;
    const hasTlsOptions = (ca ?? serverName) !== undefined;
    if (hasTlsOptions && /^https:/i.test(url)) {
      const options = { method: "POST", headers, signal, ca, servername: serverName };
      return fetchWithTls(url, options, body);
    }
    return fetch(url, { method: "POST", headers, signal, body, keepalive });
  }
}

/** Leaves out the empty headers, and adds the content type. Throws if a value is not allowed. */
function checkedHeaders(given: Record<string, string>): Record<string, string> {
  const headers: Record<string, string> = { "content-type": "application/json" };
  for (const [name, value] of Object.entries(given)) {
    if (NOT_IN_HEADERS.test(value.trim())) {
      const message = `the header ${name} has a character that HTTP does not allow`;
      throw harmlessFailure("invalid-request", message, "call");
    }
    if (value !== "") headers[name] = value.trim();
  }
  return headers;
}

export { HttpTransport };
