// Errors of calls, and failures of single attempts.

import { decode, parse, shapeOf } from "./shapes.ts";

const ADVICE = "; if the module has changed, run `quorate generate` again";

/** A call that failed. */
export class QuorateError extends Error {
  /** Stable name of the error, such as `application-error`. */
  readonly type: string;
  /** Tells if the command took effect. Means nothing after a query. */
  readonly applied: "yes" | "no" | "unknown";
  /** Error code of the module, if the module refused the call. */
  readonly code: number | undefined;
  /** Milliseconds to wait, if the user was at a limit until the call's time ended. */
  readonly retryAfter?: number;

  constructor(type: string, message: string, applied: "yes" | "no" | "unknown", code?: number) {
    super(message);
    this.name = "QuorateError";
    this.type = type;
    this.applied = applied;
    this.code = code;
  }
}

/** The classes of the module's named errors, by code. */
const ERRORS = new Map<number | undefined, typeof QuorateError>();

/** Returns the error with which a query fails. */
function finalError(error: QuorateError | AttemptFailure): QuorateError {
  return error instanceof QuorateError ? error : new QuorateError(error.type, error.message, "no");
}

/** A failed attempt that does not tell the outcome of the command. */
class AttemptFailure {
  readonly type: string;
  readonly message: string;
  /** Tells if the failure ends only this attempt, all attempts at this node, or the call. */
  readonly scope: "attempt" | "node" | "call";
  readonly hadNoEffect: boolean;
  /** Milliseconds after which the same node may succeed. */
  retryAfter: number | undefined;
  /** True if another token may succeed. */
  needsToken = false;
  /** True if the client has waited long enough for this node. */
  isSilence = false;

  constructor(type: string, message: string, scope: AttemptFailure["scope"], hadNoEffect: boolean) {
    this.type = type;
    this.message = message;
    this.scope = scope;
    this.hadNoEffect = hadNoEffect;
  }
}

/** Reads an error. Returns a `QuorateError` if it is the outcome of the command. */
function problem(status: number, text: string, retryAfter?: string | null) {
  const failure = readProblem(status, text);
  if (failure instanceof QuorateError) return failure;
  failure.needsToken = status === 401;
  if (status === 429) failure.retryAfter = 1000 * (Number(retryAfter) || 1);
  if (status === 409) failure.retryAfter = 0;
  return failure;
}

function readProblem(status: number, text: string): QuorateError | AttemptFailure {
  const scope = [429, 502, 503, 504].includes(status) ? "attempt" : "call";
  let body: Partial<Record<"type" | "title" | "detail" | "applied" | "attempt" | "code", unknown>>;
  try {
    body = JSON.parse(text) ?? {};
  } catch {
    body = {};
  }
  const { type, title, detail, applied, attempt, code } = body;
  // A proxy may answer with any body.
  if (typeof type !== "string" || !type.startsWith("urn:quorate:")) {
    const isTooLarge = status === 413;
    const message = `status ${status}: ${text}`;
    return new AttemptFailure(isTooLarge ? "too-large" : "http", message, scope, isTooLarge);
  }
  const slug = type.slice("urn:quorate:".length);
  const message = `${title}: ${detail}${/^(invalid-payload|unknown-)/.test(slug) ? ADVICE : ""}`;
  // Only the module's own errors have a code.
  const isRefused =
    ["application-error", "module-trapped", "key-used"].includes(slug) || typeof code === "number";
  if (applied === "yes" || (applied === "no" && isRefused)) {
    const number = typeof code === "number" ? code : undefined;
    const Named = ERRORS.get(number);
    if (Named === undefined) return new QuorateError(slug, message, applied, number);
    // Old nodes send no fields.
    const { fields = {} } = parse(text) as { fields?: unknown };
    return Object.assign(new Named(slug, message, applied, number), {
      fields: decode(fields, shapeOf(`error/${number}`), applied),
    });
  }
  // A browser or proxy may have sent the request before, and then a passing refusal proves nothing.
  const isPassing = [409, 429, 503].includes(status);
  const hadNoEffect = !isPassing && (applied === "no" || attempt === "not-applied");
  return new AttemptFailure(
    slug,
    message,
    slug === "out-of-order" ? "attempt" : scope,
    hadNoEffect,
  );
}

/** Reads an error of `fetch`. Only Node.js names its cause. */
function connectionFailure(url: string, error: unknown): AttemptFailure {
  const cause = (error as { cause?: unknown } | undefined)?.cause ?? error;
  const { code, syscall } = (cause ?? {}) as { code?: unknown; syscall?: unknown };
  if (/CERT|UNABLE_TO_VERIFY|WRONG_VERSION_NUMBER/.test(String(code))) {
    const remedy = 'for the TLS of a node, pass `ca`, and perhaps `serverName: "node"`';
    return new AttemptFailure("tls", `no TLS with ${url}: ${cause}; ${remedy}`, "node", true);
  }
  if (code === "ERR_INVALID_URL") {
    return new AttemptFailure("invalid-request", `\`${url}\` is not a URL`, "node", true);
  }
  const isUnsent = code === "ECONNREFUSED" || syscall === "connect" || syscall === "getaddrinfo";
  return new AttemptFailure("timeout", `${url} does not answer: ${cause}`, "attempt", isUnsent);
}

function silenceFailure(url: string): AttemptFailure {
  const failure = new AttemptFailure("timeout", `${url} does not answer`, "attempt", false);
  failure.isSilence = true;
  return failure;
}

export { ADVICE, AttemptFailure, connectionFailure, finalError, problem, silenceFailure };
