// Checks the field `applied` of errors, which may be "no" only if the command has certainly not taken effect.
//
// The arguments are the URLs of five mock servers, which connections.rs starts:
// - `closed` refuses the connection, and `silent` never answers.
// - `proxy` answers like a proxy that has timed out.
// - `busy` answers like a node that has not applied this request, but cannot say so of an earlier copy of it.
// - `refusing` answers like a node that refuses the payload.

import { deepStrictEqual as same } from "node:assert";
import { Counter, type Options } from "./client";

const [closed = "", proxy = "", busy = "", refusing = "", silent = ""] = process.argv.slice(2);

/** Sends a command that fails, trying `urls` in turn, and returns the error's `type` and `applied`. */
function failure(urls: string[], options: Options = {}, amount = 1): Promise<unknown> {
  // Plain JavaScript can pass a `number` for a `bigint`.
  const call = new Counter(urls).add(amount as unknown as bigint, { timeout: 1000, ...options });
  return call.catch(({ type, applied }) => `${type} ${applied}`);
}

async function main(): Promise<void> {
  const patient = { timeout: 60_000 };
  const cases: [Promise<unknown>, string][] = [
    [failure([closed, refusing], patient), "invalid-payload no"],
    // An earlier call with the caller's own idempotency key may have taken effect.
    [failure([closed], { key: "used-before" }), "timeout unknown"],
    [failure([proxy]), "timeout unknown"],
    // A browser or proxy can repeat a request by itself. `busy` may have refused only that repeat.
    [failure([busy, refusing], patient), "invalid-payload unknown"],
    // `proxy` may have passed the request on before it timed out.
    [failure([proxy, refusing], patient), "invalid-payload unknown"],
    [failure([refusing], { key: "used-before", ...patient }), "invalid-payload unknown"],
    // This call is cancelled after it was sent. The next three fail before the client sends anything.
    [failure([silent], { signal: AbortSignal.timeout(100), ...patient }), "aborted unknown"],
    [failure([silent], { signal: AbortSignal.abort() }), "aborted no"],
    // 2 ** 53 is the first integer above `Number.MAX_SAFE_INTEGER`.
    [failure([silent], {}, 2 ** 53), "large-number no"],
    [failure([silent], {}, Number.NaN), "invalid-payload no"],
  ];
  same(
    await Promise.all(cases.map(([actual]) => actual)),
    cases.map(([, expected]) => expected),
  );
}
main();
