// Sends many calls at once, which the generated client batches into few requests. connections.rs counts those.
//
// The argument is the URL of a node with the module `counter`, whose command `add` returns the new total, and
// refuses a negative number as an invalid payload.

import { deepStrictEqual as same } from "node:assert";
import { Counter, type QuorateError } from "./client";

const CALLS = 300;

async function main(): Promise<void> {
  const counter = new Counter(process.argv.slice(2));
  // Describes an error by its type, and by whether the command took effect: "yes", "no" or "unknown".
  const failure = ({ type, applied }: QuorateError) => `${type} ${applied}`;
  const before = await counter.query();

  // An invalid call and a cancelled one share a request with many others, and must not disturb them.
  const cancel = new AbortController();
  const wrong = counter.add(-1n).catch(failure);
  counter.add(0n, { signal: cancel.signal }).catch(failure);
  cancel.abort();
  const add = (key: number) => counter.add(1n, { key: `ts-${key}` });
  const keys = Array.from({ length: CALLS }, (_, key) => key);
  const totals = await Promise.all(keys.map(add));
  same(await wrong, "invalid-payload no");

  // The commands take effect in the order of their calls.
  same(
    totals,
    keys.map((key) => before + BigInt(key + 1)),
  );

  // A repeat gets its own response, alone or with others.
  same(await add(7), totals[7]);
  same(await Promise.all(keys.map(add)), totals);
  same(new Set(await Promise.all(keys.map(() => counter.query()))), new Set([before + BigInt(CALLS)]));

  // Every hundredth command fails, three in all. That does not disturb the order of the others.
  const mixed = await Promise.all(keys.map((key) => counter.add(key % 100 ? 1n : -1n).catch(failure)));
  // The totals of the successful commands continue without a gap.
  const added = mixed.filter((total) => total !== "invalid-payload no");
  same(
    added,
    Array.from({ length: CALLS - 3 }, (_, index) => before + BigInt(CALLS + 1 + index)),
  );

  // Every second command reuses the idempotency key of a different command. It fails without delaying the others.
  const reused = keys.map((key) => counter.add(2n, key % 2 ? { key: `ts-${key}` } : {}).catch(failure));
  const failures = (await Promise.all(reused)).filter((total) => typeof total === "string");
  same(failures, Array(CALLS / 2).fill("key-used no"));

  // With `ordered: false`, commands may overtake each other. Each still gets a total of its own.
  const unordered = await Promise.all(keys.map(() => counter.add(1n, { ordered: false })));
  same(new Set(unordered).size, CALLS);
}
main();
