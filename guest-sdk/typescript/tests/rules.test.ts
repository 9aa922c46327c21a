// Tests rules about a step, and reference models. sim/tests/sim/rules.rs tests the division into steps.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { type Step, simulate } from "quorate/test";
import { inRepository } from "./cli.ts";
import locks, { ended, holders, leases, losses, mails, marks, queue, Taken } from "./modules/locks.ts";

type LockStep = Step<NonNullable<typeof locks.commands>>;

const start = () => simulate(locks, { module: "locks" });

/** Returns a function that takes the results of `observe` for the steps so far. */
async function observer<T>(sim: Awaited<ReturnType<typeof start>>, observe: (step: LockStep) => T) {
  const seen: T[] = [];
  await sim.rule("observer", (step) => void seen.push(observe(step)));
  return () => seen.splice(0);
}

function holderIsTold(step: LockStep) {
  for (const [lock, holder] of step.before.entries(holders)) {
    if (step.after.has(holders, lock) || !step.after.hasSession(holder)) continue;
    assert.deepEqual(step.requests(losses), [{ session: holder, request: lock }], "the holder is not told");
  }
}

test("a command shows its arguments, result, jobs and both states", async () => {
  const sim = await start();
  const ann = await sim.session({ "quorate.client": "ann" });
  const seen = await observer(sim, (step) => {
    assert.deepEqual([step.session, step.caller], [ann.id, "ann"]);
    const payloads = step.jobs(mails).map(({ payload }) => payload);
    const states = [step.before.get(holders, 7), step.after.get(holders, 7)];
    return [{ ...step.call }, step.error instanceof Taken, ...states, payloads, step.time];
  });
  const call = { kind: "command", name: "acquire", args: { lock: 7 } };
  await ann.call.acquire({ lock: 7 });
  assert.deepEqual(seen(), [[{ ...call, response: 7 }, false, undefined, ann.id, [7], sim.time]]);
  await assert.rejects(ann.call.acquire({ lock: 7 }), Taken);
  assert.deepEqual(seen(), [[{ ...call, response: undefined }, true, ann.id, ann.id, [], sim.time]]);
});

test("each timer of an advance is a step", async () => {
  const sim = await start();
  const ann = await sim.session();
  await ann.call.acquire({ lock: 2 });
  await ann.call.acquire({ lock: 1 });
  const seen = await observer(sim, (step) => [
    step.timer(leases),
    step.requests(losses),
    step.after.keys(holders),
  ]);
  await sim.advance(61_000);
  assert.deepEqual(seen(), [
    [{ key: 2 }, [{ session: ann.id, request: 2 }], [1]],
    [{ key: 1 }, [{ session: ann.id, request: 1 }], []],
  ]);
});

test("users and workers take steps too", async () => {
  const sim = await start();
  await (await sim.session()).call.acquire({ lock: 1 });
  const seen = await observer(sim, ({ call, user, after }) => ({
    ...call,
    user: user?.id,
    ended: after.get(ended),
  }));
  await sim.asUser("bob").call.revokeLock(3);
  await sim.work(mails, () => "sent");
  const expected = [
    { kind: "command", name: "revokeLock", args: 3, response: undefined, user: "bob" },
    { kind: "session-created", capabilities: { "work-on": "mails" } },
    { kind: "acknowledged", upTo: 1 },
    { kind: "job-report", jobs: "mails", job: 1n, outcome: "done", result: "sent" },
    { kind: "session-ended", reason: "closed-by-client", ended: 1 },
  ];
  assert.deepEqual(
    seen(),
    expected.map((step) => ({ user: undefined, ended: undefined, ...step })),
  );
});

test("a rule reads each kind of key, in the order of the store", async () => {
  const sim = await start();
  const seen = await observer(sim, ({ before, after }) =>
    after.keys(marks).map((key) => [key, before.has(marks, key)]),
  );
  await sim.call.mark({ id: 5, text: "\u{feff}ä\0😀" });
  await sim.call.mark({ id: -5, text: "" });
  const rest = [
    2n ** 63n,
    "00112233-4455-6677-8899-aabbccddeeff",
    "1969-07-20",
    1.5,
    true,
    Uint8Array.of(0, 255),
  ];
  assert.deepEqual(seen()[1], [
    [[-5, "", ...rest], false],
    [[5, "\u{feff}ä\0😀", ...rest], true],
  ]);
});

test("overlapping calls of two simulations each see their own data", async () => {
  const sims = [await start(), await start()];
  const observers = await Promise.all(sims.map((sim) => observer(sim, ({ after }) => after.values(queue))));
  await Promise.all(["a", "b"].flatMap((text) => sims.map((sim, at) => sim.call.push({ text: text + at }))));
  assert.deepEqual(
    observers.map((seen) => seen()[1]),
    [0, 1].map((at) => [{ text: `a${at}` }, { text: `b${at}` }]),
  );
});

test("a rule that could never fail, or reads a state too late, is an error", async () => {
  const sim = await start();
  for (const rule of [async () => assert.fail(), () => false]) {
    await sim.rule("careless", rule as () => never);
    await assert.rejects(sim.call.pop(), /the rule careless fails at .*returns nothing/);
  }
  const other = await start();
  const seen = await observer(other, (step) => step.after);
  await other.call.pop();
  assert.throws(() => seen()[0]?.get(ended), /inside its rule/);
});

test("a rule that a report breaks fails the work", async () => {
  const sim = await start();
  await (await sim.session()).call.acquire({ lock: 1 });
  await sim.rule("no success", ({ call, error }) => assert.ok(call.kind !== "job-report" || error));
  await assert.rejects(
    sim.work(mails, () => "sent"),
    /the rule no success fails/,
  );
});

test("the search shrinks a broken rule to a script that needs the rule", async () => {
  const sim = await start();
  await sim.rule("holder is told", holderIsTold);
  const report = await sim
    .search({ except: ["mark", "push", "pop"], values: { lock: [1] } })
    .then(() => "", String);
  assert.match(report, /the rule holder is told fails: the holder is not told/);
  const script = report.match(/^\{.*/gm) ?? [];
  // The rule, a session, `acquire` and `revoke-lock`.
  assert.equal(script.length, 4, report);
  await assert.rejects(sim.runScript(script.join("\n")), /line 4: .*the holder is not told/s);
  await assert.rejects((await start()).runScript(script.join("\n")), /which this simulation lacks/);
});

test("a model follows the forks of a search", async () => {
  const sim = await start();
  await sim.model("count", { rows: 0 }, (model, { call, after }) => {
    if (call.kind === "command" && call.name === "push") model.rows++;
    if (call.kind === "command" && call.name === "pop") model.rows = Math.max(model.rows - 1, 0);
    assert.equal(after.keys(queue).length, model.rows);
  });
  await sim.call.push({ text: "before the search" });
  await sim.search({ steps: 1000 });
  assert.equal(await sim.call.pop(), "before the search");
});

test("the model of the manual finds the bug in the queue", async () => {
  const page = readFileSync(inRepository("docs/build/invariants.md"), "utf8");
  const example = page.match(/^```ts\n(await sim\.model.*?)^```/ms)?.[1];
  const run = new Function(
    "sim",
    "assert",
    `return (async () => { ${example?.replace(" as string[]", "")} })()`,
  );
  await assert.rejects(run(await start(), assert), /the rule first in, first out fails/);
});
