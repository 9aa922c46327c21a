// Tests the rules of a module, and their models. sim/tests/sim/rules.rs tests the division into steps.

import assert from "node:assert/strict";
import { test } from "node:test";
import { simulate } from "quorate/test";
import locks, { mails } from "./modules/locks.ts";

const start = () => simulate(locks, { module: "locks" });
const except = ["tell", "commit"];

/** Returns these fields of the steps that the rule `observer` has seen since the last time. */
async function seen(sim: Awaited<ReturnType<typeof start>>, ...fields: string[]) {
  const failure = await sim.call.tell().then(() => "", String);
  const steps: Record<string, unknown>[] = JSON.parse(/Error: (\[.*\])/.exec(failure)?.[1] ?? failure);
  return steps.map((step) => fields.map((field) => step[field]));
}

test("a command shows its arguments, result, jobs and both states", async () => {
  const sim = await start();
  const ann = await sim.session({ "quorate.client": "ann" });
  await seen(sim);
  await ann.call.acquire({ lock: 7 });
  const time = sim.time;
  await assert.rejects(ann.call.acquire({ lock: 7 }));
  const later = sim.time;
  const call = { kind: "command", name: "acquire", args: { lock: 7 } };
  assert.deepEqual(await seen(sim, "call", "isTaken", "locks", "mails", "session", "caller", "time"), [
    [{ ...call, response: 7 }, false, { before: [], after: [7] }, [7], ann.id, "ann", time],
    [call, true, { before: [7], after: [7] }, [], ann.id, "ann", later],
  ]);
});

test("each timer of an advance is a step", async () => {
  const sim = await start();
  const ann = await sim.session();
  await ann.call.acquire({ lock: 2 });
  await ann.call.acquire({ lock: 1 });
  await seen(sim);
  await sim.advance(61_000);
  const call = { kind: "timer", name: "leases" };
  assert.deepEqual(await seen(sim, "call", "timer", "requests", "locks"), [
    [call, { key: 2 }, [{ session: ann.id, request: 2 }], { before: [1, 2], after: [1] }],
    [call, { key: 1 }, [{ session: ann.id, request: 1 }], { before: [1], after: [] }],
  ]);
});

test("users and workers take steps too", async () => {
  const sim = await start();
  await (await sim.session()).call.acquire({ lock: 1 });
  await seen(sim);
  await sim.asUser("bob").call.revokeLock(3);
  await sim.work(mails, () => "sent");
  assert.deepEqual(await seen(sim, "call", "user", "ended"), [
    [{ kind: "command", name: "revokeLock", args: 3 }, "bob", undefined],
    [{ kind: "session-created", capabilities: { "work-on": "mails" } }, undefined, undefined],
    [{ kind: "acknowledged", upTo: 1 }, undefined, undefined],
    [{ kind: "job-report", jobs: "mails", job: "1n", outcome: "done", result: "sent" }, undefined, undefined],
    [{ kind: "session-ended", reason: "closed-by-client" }, undefined, 1],
  ]);
});

test("a rule that could never fail, reads too late or cannot keep its model is an error", async () => {
  const sim = await start();
  for (const [mistake, message] of [
    ["async", /the rule careless fails at .*remove `async`/],
    ["result", /returns nothing/],
    ["range", /inside `read`/],
    ["class", /only plain data, and no Date/],
  ] as const) {
    await assert.rejects(sim.call.commit(mistake), message);
  }
});

test("the search shrinks a broken rule to a script", async () => {
  const sim = await start();
  const report = await sim
    .search({ except: [...except, "push", "pop"], values: { lock: [1] } })
    .then(() => "", String);
  assert.match(report, /the rule holder-is-told fails: .*the holder is not told/);
  const script = report.match(/^\{.*/gm) ?? [];
  // A session, `acquire` and `revoke-lock`.
  assert.equal(script.length, 3, report);
  await assert.rejects(sim.runScript(script.join("\n")), /line 3: .*the holder is not told/s);
});

test("a model follows the forks of a search", async () => {
  const sim = await start();
  await sim.call.push({ text: "before the search" });
  const others = [...except, "acquire", "revoke-lock"];
  await sim.search({ except: [...others, "pop"], steps: 100 });
  await assert.rejects(sim.search({ except: others }), /the rule first-in-first-out fails/);
  assert.equal(await sim.call.pop(), "before the search");
});
