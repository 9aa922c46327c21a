// The two ways in which a call can go wrong.
//
// A call is repeated at one node after another, so it consists of *attempts*. An `AttemptFailure` ends
// one attempt, and leaves the outcome of the call open. Programs never see it. A `QuorateError` ends
// the whole call, and is thrown to the program.
//
// A node describes an error as a *problem*: a JSON object in the format of RFC 9457.
//
// The data may be divided among several clusters, the *partitions*. A request names the one that it expects,
// its *place*, such as `2 of 4`. If that partition has been split, the node answers with the problem
// `wrong-place`, which lists the new partitions.

import type { ModuleTypes } from "./module-types.ts";
import { decode, parse, shapeOf } from "./shapes.ts";

/** Is appended to a message if the client may be out of date. */
const ADVICE = "; if the module has changed, run `quorate generate` again";
/** The `type` of a node's problem is this prefix and a stable name. */
const PROBLEM_PREFIX = "urn:quorate:";
/** With these problems, the cluster has refused the command itself, so a repeat would fail too. */
const FINAL_REFUSALS = ["application-error", "module-trapped", "key-used", "paused"];
/** After these statuses, another attempt may succeed. */
const RETRIED_STATUSES = [429, 502, 503, 504];
/** With these statuses, a node refuses a request now that it may have accepted a moment ago. */
const TEMPORARY_REFUSALS = [409, 429, 503];
/** The module's error code if a call names a row that a split has moved to a different partition. */
const MOVED = 0xffff_0018;

/** A call that failed. */
export class QuorateError extends Error {
  /** Stable name of the error, such as `application-error`. */
  readonly type: string;
  /** Tells if the command took effect. Means nothing after a query. */
  readonly applied: "yes" | "no" | "unknown";
  /** Error code of the module, if the module refused the call. */
  readonly code: number | undefined;
  /** Milliseconds to wait, if the user was at a rate limit until the call timed out. */
  readonly retryAfter?: number;
  /** The id of the last request that a node has answered with an error. Its log lines have the same id. */
  readonly requestId?: string;

  constructor(type: string, message: string, applied: "yes" | "no" | "unknown", code?: number) {
    super(message);
    this.name = "QuorateError";
    this.type = type;
    this.applied = applied;
    this.code = code;
  }
}

/** The module's refusal with the code `MOVED`. From `hash`, the client computes the row's new partition. */
class ForwardedError extends QuorateError {
  readonly hash: number;

  constructor(type: string, message: string, hash: number) {
    super(type, message, "no", MOVED);
    this.hash = hash;
  }
}

/** A partition that was split off a cluster, as that cluster names it in the problem `wrong-place`. */
interface SplitOffPartition {
  readonly partition: number;
  readonly count: number;
  readonly http: readonly string[];
}

/** Says what may follow a failure: any retry (`attempt`), one at a different node (`node`), or none (`call`). */
type FailureScope = "attempt" | "node" | "call";

/** A failed attempt that does not tell the outcome of the command. */
class AttemptFailure {
  /** The `type` of the `QuorateError`, if the call ends with this failure. */
  readonly type: string;
  readonly message: string;
  readonly scope: FailureScope;
  /** True if this attempt has certainly not run the command. Earlier attempts may have. */
  readonly hadNoEffect: boolean;
  /** Milliseconds after which the same node may succeed. */
  retryAfter: number | undefined;
  /** The status of a response that does not come from a node, but from a proxy. */
  proxyStatus: number | undefined;
  /** The id of the request, if a node has answered it. */
  requestId: string | undefined;
  /** True if a new token may succeed. */
  needsToken = false;
  /** True if the client has stopped waiting for an answer. */
  isSilence = false;
  /** The partitions that were split off the cluster, if it has refused the place of the request. */
  splitOff: readonly SplitOffPartition[] = [];

  constructor(facts: { type: string; message: string; scope: FailureScope; hadNoEffect: boolean }) {
    this.type = facts.type;
    this.message = facts.message;
    this.scope = facts.scope;
    this.hadNoEffect = facts.hadNoEffect;
  }
}

/** Adds the id of a request to `error`, if the id is known. */
function withRequestId<E extends QuorateError | AttemptFailure>(error: E, requestId: unknown): E {
  return typeof requestId === "string" ? Object.assign(error, { requestId }) : error;
}

/** Returns the failure of an attempt that has certainly had no effect. */
function harmlessFailure(type: string, message: string, scope: FailureScope): AttemptFailure {
  return new AttemptFailure({ type, message, scope, hadNoEffect: true });
}

/** Returns the failure of an attempt that got no response. */
function timeoutFailure(message: string, { wasSent }: { wasSent: boolean }): AttemptFailure {
  return new AttemptFailure({ type: "timeout", message, scope: "attempt", hadNoEffect: !wasSent });
}

/** Returns the failure of an attempt whose node has been silent for too long. */
function silenceFailure(url: string): AttemptFailure {
  const failure = timeoutFailure(`${url} does not answer`, { wasSent: true });
  failure.isSilence = true;
  return failure;
}

/** Returns the error with which a query fails. A query has no effect, so a failure gets `applied: "no"`. */
function queryError(error: QuorateError | AttemptFailure): QuorateError {
  if (error instanceof QuorateError) return error;
  return withRequestId(new QuorateError(error.type, error.message, "no"), error.requestId);
}

/**
 * Reads a response whose status is not a success. Returns a `QuorateError` if the response is the
 * outcome of the command. `retryAfter` is the header of that name, in seconds.
 */
function readErrorResponse(
  types: ModuleTypes,
  status: number,
  text: string,
  retryAfter?: string | null,
): QuorateError | AttemptFailure {
  const problem = parseProblem(text);
  const failure =
    problem === undefined
      ? proxyFailure(status, text)
      : withRequestId(readProblem(types, status, problem, text), problem.request);
  if (failure instanceof QuorateError) return failure;
  failure.needsToken = status === 401;
  if (status === 429) failure.retryAfter = 1000 * (Number(retryAfter) || 1);
  // With 409, the command has arrived before an earlier one of this client. It can be repeated at once.
  if (status === 409) failure.retryAfter = 0;
  return failure;
}

/** The fields of a problem that a client uses. */
interface NodeProblem {
  type: string;
  title?: unknown;
  detail?: unknown;
  /** `yes`, `no` or `unknown`: whether the command took effect, in any of its attempts. */
  applied?: unknown;
  /** `not-applied` if at least this attempt had no effect. */
  attempt?: unknown;
  code?: unknown;
  request?: unknown;
  fields?: { hash?: unknown } | null;
  splits?: SplitOffPartition[];
}

/** Returns `undefined` unless the body comes from a node. A proxy may answer with any body. */
function parseProblem(text: string): NodeProblem | undefined {
  try {
    const body = JSON.parse(text);
    const isOfNode = typeof body?.type === "string" && body.type.startsWith(PROBLEM_PREFIX);
    return isOfNode ? body : undefined;
  } catch {
    return undefined;
  }
}

/** Reads the error of a proxy. The proxy may have passed the request on, unless it was too large (413). */
function proxyFailure(status: number, text: string): AttemptFailure {
  const isTooLarge = status === 413;
  const failure = new AttemptFailure({
    type: isTooLarge ? "too-large" : "http",
    message: `status ${status}: ${text}`,
    scope: RETRIED_STATUSES.includes(status) ? "attempt" : "call",
    hadNoEffect: isTooLarge,
  });
  failure.proxyStatus = status;
  return failure;
}

/**
 * Returns a `QuorateError` if the problem is the final outcome of the command, and otherwise the failure
 * of this attempt. `text` is the JSON of the `problem`.
 */
function readProblem(
  types: ModuleTypes,
  status: number,
  problem: NodeProblem,
  text: string,
): QuorateError | AttemptFailure {
  const { title, detail, applied, attempt } = problem;
  const type = problem.type.slice(PROBLEM_PREFIX.length);
  const mayBeOutdatedClient = type === "invalid-payload" || type.startsWith("unknown-");
  const message = `${title}: ${detail}${mayBeOutdatedClient ? ADVICE : ""}`;

  // Only the module's own errors keep their code. A pause is not the module's verdict on the call.
  const code = typeof problem.code === "number" && type !== "paused" ? problem.code : undefined;
  const isRefused = FINAL_REFUSALS.includes(type) || code !== undefined;
  const hash = problem.fields?.hash;
  if (code === MOVED && applied === "no" && typeof hash === "number") {
    return new ForwardedError(type, message, hash);
  }
  // The outcome is final if the command took effect, or if it was refused and no attempt took effect.
  if (applied === "yes" || (applied === "no" && isRefused)) {
    const namedError = code === undefined ? undefined : types.errors[code];
    if (namedError === undefined) return new QuorateError(type, message, applied, code);
    // `problem` comes from `JSON.parse`, which rounds large integers. So parse the text again with the
    // exact parser.
    const { fields = {} } = parse(text) as { fields?: unknown };
    return Object.assign(new namedError(type, message, applied, code), {
      fields: decode(types, fields, shapeOf(types, `error/${code}`), applied),
    });
  }

  const saysNoEffect = applied === "no" || attempt === "not-applied";
  // A browser or proxy may repeat a request by itself. The node may then have run the first copy, and
  // refused only the second. So a temporary refusal does not prove that the attempt had no effect.
  const hadNoEffect = saysNoEffect && !TEMPORARY_REFUSALS.includes(status);
  const isRetried = RETRIED_STATUSES.includes(status) || type === "out-of-order";
  const scope = isRetried ? "attempt" : "call";
  const failure = new AttemptFailure({ type, message, scope, hadNoEffect });
  if (Array.isArray(problem.splits)) failure.splitOff = problem.splits;
  return failure;
}

/** Match the error of a failed TLS handshake. In Deno, and partly in `node:https`, only the message tells. */
const HANDSHAKE_CODES = /CERT|UNABLE_TO_VERIFY|WRONG_VERSION_NUMBER/;
const HANDSHAKE_MESSAGES =
  /\(Connect\): (invalid peer certificate|received corrupt message)|write EPROTO .*wrong version number/;

/** Reads an error of `fetch` or of `node:https`. A browser does not tell its cause. */
function connectionFailure(url: string, error: unknown): AttemptFailure {
  const cause = (error as { cause?: unknown } | undefined)?.cause ?? error;
  const { code, syscall } = (cause ?? {}) as { code?: unknown; syscall?: unknown };
  if (HANDSHAKE_CODES.test(String(code)) || HANDSHAKE_MESSAGES.test(String(cause))) {
    const remedy = 'for the TLS of a node, pass `ca`, and perhaps `serverName: "node"`';
    return harmlessFailure("tls", `no TLS with ${url}: ${cause}; ${remedy}`, "node");
  }
  if (code === "ERR_INVALID_URL") {
    return harmlessFailure("invalid-request", `\`${url}\` is not a URL`, "node");
  }
  const neverConnected =
    code === "ECONNREFUSED" || syscall === "connect" || syscall === "getaddrinfo";
  return timeoutFailure(`${url} does not answer: ${cause}`, { wasSent: !neverConnected });
}

export {
  ADVICE,
  AttemptFailure,
  connectionFailure,
  ForwardedError,
  harmlessFailure,
  queryError,
  readErrorResponse,
  type SplitOffPartition,
  silenceFailure,
  timeoutFailure,
  withRequestId,
};
