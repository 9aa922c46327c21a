// The two JSON functions. Payloads are JSON already, but the HTTP API uses these functions to refuse a bad
// request before the log, and a deployment uses them to find changes that break clients.

import { toText } from "./bytes.ts";
import type { Calls } from "./calls.ts";
import { malformedPayload } from "./errors.ts";
import { registry } from "./registry.ts";
import { type Bytes, host } from "./runtime.ts";
import { BAD, reason } from "./types/mismatch.ts";
import { isObject } from "./types/object.ts";
import { nothing } from "./types/scalars.ts";
import { union } from "./types/union.ts";

/** Parses the input from `offset` on. `what` names the payload in an error. */
export function inputJson(what: string, offset: number): unknown {
  try {
    return host.inputJson(offset);
  } catch (error) {
    throw error instanceof SyntaxError ? malformedPayload(what, error.message) : error;
  }
}

export function convertPayload(
  kind: number,
  direction: "from-json" | "to-json",
  commands: Calls,
  queries: Calls,
): Bytes {
  switch (kind) {
    case 1:
      return commands.normalized();
    case 3:
      return queries.normalized();
    case 2:
    case 4:
      if (direction === "from-json") inputJson(kind === 2 ? "response" : "answer", 0);
      return host.input(0);
    case 5:
      return convertRequest();
    case 6:
      return direction === "from-json" ? errorPayload() : host.toJson(errorMessage());
    default:
      throw new RangeError(`the host asked for a payload of unknown kind ${kind}`);
  }
}

function convertRequest(): Bytes {
  const input = host.input(0);
  if (registry.jobs.some(({ tag }) => input.startsWith(`{"${tag}":`))) return input;
  const types = registry.requests.map(({ payload }) => payload);
  const type = types.length > 1 ? union(types) : (types[0] ?? nothing);
  const request = type.read(inputJson("request", 0));
  if (request === BAD) throw malformedPayload("request", reason());
  return host.toJson(type.write(request));
}

function errorPayload(): Bytes {
  const message = inputJson("error", 0);
  if (typeof message !== "string") throw malformedPayload("error", "expected a string");
  return host.toUtf8(message);
}

function errorMessage(): string {
  const text = toText(host.input(0));
  if (text === undefined) throw malformedPayload("error", "expected UTF-8");
  try {
    const json = text.startsWith("{") && host.inputJson(0);
    if (isObject(json) && "error" in json && "fields" in json && typeof json.message === "string")
      return json.message;
  } catch (error) {
    // The message of an error without a name may begin with a brace too.
    if (!(error instanceof SyntaxError)) throw error;
  }
  return text;
}
