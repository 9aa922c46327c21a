// Checks the field `applied` of errors, which may be "no" only if the command has certainly not taken effect.
//
// The arguments are the URLs of five servers in connections.rs: a closed port, a proxy that times out, a node that has
// not applied this attempt, one that refuses the payload, and one that never answers.

import { deepStrictEqual as same } from "node:assert";
import { Counter, type Options } from "./client";

const [closed = "", proxy = "", busy = "", refusing = "", silent = ""] = process.argv.slice(2);

/** Sends a command that fails, and returns the error's `type` and `applied`. */
function failure(urls: string[], options: Options = {}, amount = 1): Promise<unknown> {
  const call = new Counter(urls).add(amount, { timeout: 1000, ...options });
  return call.catch(({ type, applied }) => `${type} ${applied}`);
}

async function main(): Promise<void> {
  const patient = { timeout: 60_000 };
  const cases: [Promise<unknown>, string][] = [
    [failure([closed, refusing], patient), "invalid-payload no"],
    // An earlier call with the caller's own idempotency key may have taken effect.
    [failure([closed], { key: "used-before" }), "timeout unknown"],
    [failure([proxy]), "timeout unknown"],
    // Neither first answer proves that the command had no effect. A browser or proxy may have repeated the request,
    // so that `busy` has refused only the second copy. And `proxy` may have passed it on before it timed out.
    [failure([busy, refusing], patient), "invalid-payload unknown"],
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
