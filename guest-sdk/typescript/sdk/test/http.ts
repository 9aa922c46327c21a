// Calls a test's cluster over HTTP. A call goes from node to node until one has its outcome.

import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { namedRefusal, Refusal } from "../errors.ts";
import type { Module } from "../module.ts";
import { ClusterError } from "./failures.ts";
import { parse, stringify } from "./json.ts";

/** Times in milliseconds. A call may take as long as the cluster waits for a leader. */
const CALL_TIME_MAX = 90_000;
const ATTEMPT_TIME_MAX = 10_000;
const BACKOFF = 50;
/** After these statuses, a repeat may succeed. */
const TEMPORARY = [429, 503, 504];

/** The JSON of an error of the HTTP API. */
interface Problem {
  type: string;
  detail: string;
  code?: number;
  error?: string;
  fields?: unknown;
}

export interface HttpCall {
  /** The part of the path after `/v1/`. */
  path: "call" | "query" | "close";
  body: string;
  /** Value of the header `Quorate-Session`. */
  session: string | undefined;
}

/** Returns the JSON of the result. All attempts have one idempotency key, so a command takes effect once. */
export async function post(urls: readonly string[], module: Module, call: HttpCall): Promise<string> {
  const headers: Record<string, string> = {};
  if (call.path === "call") headers["idempotency-key"] = randomUUID();
  if (call.session !== undefined) headers["quorate-session"] = call.session;
  const deadline = Date.now() + CALL_TIME_MAX;
  for (let attempt = 0; ; attempt++) {
    const url = `${urls[attempt % urls.length]}/v1/${call.path}`;
    const signal = AbortSignal.timeout(ATTEMPT_TIME_MAX);
    const { status, text } = await fetch(url, { method: "POST", headers, body: call.body, signal })
      .then(async (response) => ({ status: response.status, text: await response.text() }))
      .catch((error) => ({ status: 503, text: String(error) }));
    if (status < 300) return text;
    if (!TEMPORARY.includes(status)) throw failureOf(module, parse(text) as Problem);
    if (Date.now() >= deadline) throw new ClusterError("outcome-unknown", `no node answers: ${text}`);
    await sleep(BACKOFF);
  }
}

function failureOf(module: Module, { type, detail, code, error, fields }: Problem): Error {
  if (code === undefined) return new ClusterError(type.replace("urn:quorate:", ""), detail);
  const payload = error === undefined ? detail : stringify({ error, message: detail, fields });
  return namedRefusal(module.errors, code, payload, parse) ?? new Refusal(code, detail);
}
