// Requests to `quorate console`, the process that serves this page. That process passes them on to the nodes.

/** @import { Corrected, Correction, DryRun, ErrorBody, History, Report } from "./types.js" */
import { isJson } from "./format.js";

/** Time limit for the status. `quorate console` needs at most 8 s for it, even if nodes are silent. */
const STATUS_MS_MAX = 12_000;
/** Time limit for the other GET requests, except for a search of the history. */
const READ_MS_MAX = 8000;
/** After this time without an answer, the outcome of a command or correction is unknown. */
const KEYED_MS_MAX = 30_000;
/** The same for other changes. `quorate console` waits up to 60 s for a node. */
const CHANGE_MS_MAX = 65_000;

/** After these errors, a change may have been applied. */
const UNCONFIRMED = ["no-answer", "outcome-unknown", "node-error", "timeout", "fault"];
/** These errors hold for all attempts at a change. The cluster has stored them, or they follow from its data. */
const VERDICTS = [
  "application-error",
  "module-trapped",
  "function-paused",
  "correction-refused",
  "value-changed",
  "module-rejected",
  "module-data-unreadable",
  "module-migration-failed",
  "module-migration-aborted",
];

/** Stands for the id of whichever node leads. `quorate console` finds that node, also if it changes meanwhile. */
export const LEADER = "leader";

/** The answer of a node or of `quorate console` to a request that failed. */
export class RequestError extends Error {
  /** @param {ErrorBody} error */
  constructor({ code, message, hint, objections = [], "log-search": logSearch }) {
    super(hint ? `${message}\n${hint}` : message);
    this.code = code;
    /** The message without the hint. */
    this.reason = message;
    this.objections = objections;
    this.logSearch = logSearch;
  }
}

/** Authenticates each request to `quorate console`. It comes from the URL of the page. */
export const secret = new URLSearchParams(location.search).get("key");
/** The cluster that this tab shows. Null stands for the first one of the console. */
export const chosenCluster = new URLSearchParams(location.search).get("cluster");

/** Returns the argument of the open page, such as `orders` in an address that ends with `#data/orders`, or null. */
export function pageArgument() {
  const encoded = location.hash.split("/").at(1);
  // Unlike `decodeURIComponent`, this does not throw for a malformed escape.
  return new URLSearchParams(`argument=${encoded ?? ""}`).get("argument") || null;
}

/**
 * @param {string} path
 * @param {RequestInit & { headers?: Record<string, string> }} options
 */
async function request(path, options) {
  const headers = new Headers({ ...options.headers, authorization: `Bearer ${secret}` });
  if (chosenCluster !== null) headers.set("quorate-cluster", chosenCluster);
  /** @returns {never} */
  const fail = () => {
    const message = options.signal?.aborted
      ? "there was no answer in time"
      : "`quorate console` does not answer";
    throw new RequestError({ code: "no-answer", message });
  };
  const response = await fetch(path, { ...options, headers }).catch(fail);
  const text = await response.text().catch(fail);
  // The metrics of a node are plain text. Every other answer is JSON, also an error.
  if (response.ok && response.headers.get("content-type") === "text/plain") return text;
  if (!isJson(text)) fail();
  const body = JSON.parse(text);
  if (!response.ok) throw new RequestError(body.error);
  return body;
}

/**
 * Returns the names of the clusters that this console can show.
 * @returns {Promise<string[]>}
 */
export const getClusters = () => request("/clusters", { signal: AbortSignal.timeout(READ_MS_MAX) });

/**
 * Returns the report of `quorate cluster status`. Call this before any request to a node, because
 * `quorate console` learns the addresses of the nodes from the report.
 * @returns {Promise<Report>}
 */
export const getStatus = () => request("/status", { signal: AbortSignal.timeout(STATUS_MS_MAX) });

/**
 * Sends a GET request to the admin API of a node.
 * @param {string} node
 * @param {string} path
 */
export const getFromNode = (node, path) =>
  request(`/nodes/${node}${path}`, { signal: AbortSignal.timeout(READ_MS_MAX) });

/**
 * Sends a GET request to the leader, once that has applied all acknowledged changes.
 * @param {string} path
 */
export async function getCurrent(path) {
  // This route waits for the node's data to be current. The routes of settings do not.
  await getFromNode(LEADER, "/v1/service");
  return getFromNode(LEADER, path);
}

/**
 * Sends a POST request to the admin API of a node.
 * @param {string} node
 * @param {string} path
 * @param {object} body A file, or a value that becomes JSON.
 */
export const postToNode = (node, path, body = {}) =>
  request(`/nodes/${node}${path}`, {
    method: "POST",
    body: body instanceof Blob ? body : JSON.stringify(body),
    signal: AbortSignal.timeout(CHANGE_MS_MAX),
  });

/**
 * Lets `quorate console` judge the report of a dry run. Returns the error with which `quorate module deploy --dry-run`
 * would end, or null.
 * @param {DryRun} report
 * @returns {Promise<string | null>}
 */
export const judgeDryRun = (report) =>
  request("/dry-run-problem", { method: "POST", body: JSON.stringify(report) });

/** @typedef {{ index: string, answer: string }} Reply */

/**
 * @param {string} json
 * @returns {Promise<Reply>}
 */
export const postQuery = (json) => request("/query", { method: "POST", body: json });

/**
 * @param {string} json
 * @param {string} key The idempotency key.
 * @returns {Promise<Reply>}
 */
export const postCommand = (json, key) =>
  request("/command", {
    method: "POST",
    headers: { "idempotency-key": key },
    body: json,
    signal: AbortSignal.timeout(KEYED_MS_MAX),
  });

/**
 * Sends a *correction*, an operator's change of one row or job. `quorate console` finds the leader, and repeats the
 * request if that is safe.
 * @param {Correction & { "idempotency-key": string }} correction
 * @returns {Promise<Corrected>}
 */
export const postCorrection = (correction) =>
  request("/correction", {
    method: "POST",
    body: JSON.stringify(correction),
    signal: AbortSignal.timeout(KEYED_MS_MAX),
  });

/**
 * Searches the archive for the changes of a row. This has no time limit, but ends when `signal` is aborted.
 * @param {{ collection: string, key: string, since: string, before?: string }} search
 * @param {AbortSignal} signal
 * @returns {Promise<History | { "no-archive": true }>}
 */
export const getHistory = (search, signal) => request(`/history?${queryText(search)}`, { signal });

/**
 * Encodes the parameters of a request, and leaves out those that are undefined.
 * @param {Record<string, string | undefined>} parameters
 */
export const queryText = (parameters) =>
  Object.entries(parameters)
    .flatMap(([name, value]) => (value === undefined ? [] : `${name}=${encodeURIComponent(value)}`))
    .join("&");

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/**
 * @param {unknown} error
 * @param {string} code
 */
export const hasCode = (error, code) => error instanceof RequestError && error.code === code;

/**
 * Returns true if the failed attempt may have taken effect.
 * @param {unknown} error
 */
export const isUnconfirmed = (error) => UNCONFIRMED.some((code) => hasCode(error, code));

/**
 * Returns true if the error proves that no attempt at the change has taken effect.
 * @param {unknown} error
 */
export const isVerdict = (error) =>
  error instanceof RequestError && (VERDICTS.includes(error.code) || error.objections.length > 0);
