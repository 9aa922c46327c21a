// Answers the queries that list and run a module's invariants (specified in host/upgrade/src/invariants.rs).

import { type ReadContext, synchronous } from "./context.ts";
import { malformedPayload, refused } from "./errors.ts";
import type { NoResult } from "./functions.ts";
import { inputJson } from "./payloads.ts";
import { type Bytes, host } from "./runtime.ts";
import { kebabCase } from "./types/object.ts";

/** The function throws if the data is wrong. */
export type Invariant = (cx: ReadContext) => NoResult;

const QUERY_NAME = "quorate.invariants";
const QUERY_START = `{"${QUERY_NAME}":`;

/** Returns the handler of `quorate_query`, which passes all other queries to `runQuery`. */
export function withInvariants(
  declared: Record<string, Invariant> | undefined,
  cx: ReadContext,
  runQuery: () => Bytes,
): () => Bytes {
  const invariants = byKebabName("invariant", declared);
  if (invariants.size === 0) return runQuery;
  return () => {
    if (!host.input(0).startsWith(QUERY_START)) return runQuery();
    try {
      const name = (inputJson("query", 0) as Record<string, unknown>)[QUERY_NAME];
      if (name === null) return `\0${host.toJson({ [QUERY_NAME]: [...invariants.keys()] })}`;
      const invariant = invariants.get(String(name));
      if (!invariant) throw malformedPayload("query", `there is no invariant ${name}`);
      // Without this check, `return sum === total` would always pass.
      if (synchronous(invariant(cx)) !== undefined) {
        throw new TypeError("an invariant returns nothing, and throws an error to fail");
      }
      return "\0null";
    } catch (error) {
      return refused(error, false);
    }
  };
}

/** Returns the invariants or rules by their names in reports. */
export function byKebabName<F>(kind: "invariant" | "rule", declared: Record<string, F> = {}): Map<string, F> {
  const checks = new Map<string, F>();
  for (const [key, check] of Object.entries(declared)) {
    const name = kebabCase(key);
    if (typeof check !== "function") throw new TypeError(`the ${kind} ${key} must be a function`);
    if (checks.has(name)) throw new TypeError(`more than one ${kind} has the name ${name}`);
    checks.set(name, check);
  }
  return checks;
}
