// Requests to the process that serves this page. It passes them on to the nodes.

/** The answer of a node or of `quorate console` to a request that failed. */
export class RequestError extends Error {
  constructor({ code, message, hint }) {
    super(hint ? `${message}\n${hint}` : message);
    this.code = code;
  }
}

/** The secret of this console, from the address of the page. */
const key = new URLSearchParams(location.search).get("key");

async function request(path, options) {
  const headers = { authorization: `Bearer ${key}` };
  const response = await fetch(path, { ...options, headers }).catch(() => {
    throw new RequestError({ code: "stopped", message: "`quorate console` does not answer" });
  });
  if (response.headers.get("content-type") === "text/plain") return response.text();
  const body = await response.json();
  if (body?.error?.code) throw new RequestError(body.error);
  return body;
}

/** Returns the JSON of `quorate cluster status`. Requests to a node need its result. */
export const getStatus = () => request("/status");

/** Sends a GET request to the admin API of a node. */
export const getFromNode = (node, path) => request(`/nodes/${node}${path}`);

/** Sends a POST request to the admin API of a node. `body` is a file, or becomes JSON. */
export const postToNode = (node, path, body = {}) =>
  request(`/nodes/${node}${path}`, {
    method: "POST",
    body: body instanceof Blob ? body : JSON.stringify(body),
  });

/** Sends a command or a query to the module. `kind` is one of these words, and `json` a text. */
export const callModule = (kind, json) => request(`/${kind}`, { method: "POST", body: json });
