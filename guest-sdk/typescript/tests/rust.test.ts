// The templates in TypeScript behave like those in Rust, and store the same bytes. Most tests use the ledger, which has
// accounts, holds on money that expire, and payouts that workers carry out.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Refusal, t } from "quorate";
import { simulate } from "quorate/test";
import { Requests } from "../sdk/requests.ts";
import ledger, { payouts } from "../templates/ledger/src/module.ts";
import { inRepository, quorate } from "./cli.ts";

/** The capabilities of a session that takes payouts. */
const WORKER = { "work-on": "payouts", "quorate.client": "payouts" };
/** The requests with which a worker receives payouts. */
const ATTEMPTS = new Requests(t.object({ id: t.u64() }), { variant: payouts.interface.tag });
// Options of `simulate` and `upgrade`, which select the build of the ledger. The default is the one in TypeScript.
const RUST = {
  module: JSON.parse(quorate("module", "build", inRepository("modules/templates/ledger"), "-o", "json")).path,
};
const TYPESCRIPT = {};

test("the counter passes the script of the one in Rust", () => {
  const script = inRepository("modules/built-in/counter/behaviour.jsonl");
  const lines = quorate(
    "module",
    "run",
    "target/tests/counter.wasm",
    "--script",
    script,
    "-o",
    "json",
  ).trim();
  const outcomes = lines.split("\n").map((line) => JSON.parse(line).outcome);
  const largest = `${2n ** 64n - 1n}`;
  // The script reads, opens a session, adds 5 and 37, reads, adds too much, reads, resets, and reads.
  // Adding too much leaves the counter at its largest value.
  assert.deepEqual(outcomes.slice(0, 9), ["0", "", "5", "42", "42", largest, largest, "0", "0"]);
});

/** Returns the result, or what a client sees of a refusal. */
async function outcome(step: Promise<unknown>): Promise<unknown> {
  try {
    return await step;
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    return { ...error, message: error.message };
  }
}

/** Returns the command with which a worker reports on a payout. */
function reportOn(job: bigint, report: object): string {
  return JSON.stringify({ [payouts.interface.tag]: { job: Number(job), ...report } });
}

/** The Park-Miller generator, with a fixed seed. */
function seededRandom() {
  let state = 7;
  const below = (bound: number) => {
    state = (state * 48_271) % 0x7fff_ffff;
    return state % bound;
  };
  const pick = <T>(items: readonly T[]) => items[below(items.length)] as T;
  return { below, pick };
}

/**
 * Runs 300 pseudo-random steps, which are the same in each run. If `first` and `second` differ, it switches between
 * them every 60 steps. Returns the outcome, the data and the timers after each step.
 */
async function runSteps(first: typeof TYPESCRIPT, second: typeof TYPESCRIPT) {
  const sim = await simulate(ledger, { ...first, time: 1000 });
  // Both builds must see the same times. But each log entry advances the clock by a microsecond, and the larger module
  // needs more entries to deploy. So pad each deployment to 40 microseconds, with commands that are refused. `sim.time`
  // is in milliseconds.
  const padDeployment = async (since: number) => {
    while (Math.round(1000 * (sim.time - since)) < 40) await outcome(sim.call.release({ hold: 0n }));
    await sim.advance(1);
  };
  await padDeployment(1000);
  const { below, pick } = seededRandom();
  const name = () => pick(["ann", "zoë\0😀", "__proto__", "@ann", "@7", "é".repeat(33)]);
  const amount = () => pick([0n, 1n, 5n, 40n, 40n, 2n ** 53n + 1n, 2n ** 63n]);
  const openWorker = () => sim.session({ ...WORKER, "work-slots": `${1 + below(3)}` });
  const workers = [await openWorker(), await openWorker()];
  // The ids so far. No hold or job has the id 0, which only keeps the lists from being empty.
  const holds = [0n];
  const jobs = [{ job: 0n, worker: workers[0] }];
  const user = () => sim.asUser(pick(["ann", "bob"]));
  // Collects the jobs that the workers have received, and reports on one of the three newest.
  const report = async (content: object) => {
    for (const worker of workers) {
      for (const { id } of await worker.receive(ATTEMPTS)) jobs.push({ job: id, worker });
    }
    const { job, worker } = pick(jobs.slice(-3));
    // If the worker's session has ended, the report comes from a client without a session.
    const sender = worker && workers.includes(worker) ? worker : sim;
    return sender.send("call", reportOn(job, content));
  };
  const replaceOldestWorker = async () => {
    const oldest = workers.shift();
    const ending = pick(["close", "expire"]);
    if (ending === "close") await oldest?.close();
    else await oldest?.expire();
    workers.push(await openWorker());
  };
  const steps = [
    () => pick([sim, user()]).call.open({ account: name() }),
    () => sim.call.deposit({ account: name(), amount: amount() }),
    () => pick([sim, user()]).call.transfer({ from: name(), to: name(), amount: amount() }),
    async () => holds.push(await sim.call.hold({ account: name(), amount: amount(), seconds: below(200) })),
    () => sim.call.capture({ hold: pick(holds.slice(-2)), to: name() }),
    () => sim.call.release({ hold: pick(holds.slice(-2)) }),
    () => sim.call.payOut({ account: name(), amount: amount(), iban: "DE00" }),
    () => sim.call.payOut({ account: name(), amount: 1n, iban: "DE00" }),
    () => report({ outcome: "done", result: pick([{ paid: "ref" }, { declined: "no" }]) }),
    () => report({ outcome: "failed", error: "€".repeat(400) }),
    () => report({ outcome: pick(["running", "given-up"]) }),
    () => sim.call.refundPayout({ job: pick(jobs.slice(-3)).job }),
    () => sim.advance(pick([1000, 30_000, 200_000])),
    replaceOldestWorker,
    () => pick([sim, user()]).send("query", '"accounts"'),
    () => sim.send("query", JSON.stringify({ statement: { account: name(), limit: 2 } })),
  ];
  const history = [];
  for (let number = 1; number <= 300; number++) {
    const step = pick(steps);
    history.push([await outcome(step()), await sim.data(), await sim.timers()]);
    if (first !== second && number % 60 === 0) {
      const since = sim.time;
      await sim.upgrade(ledger, number % 120 === 0 ? first : second);
      await padDeployment(since);
    }
  }
  return history;
}

function assertSameHistory(actual: unknown[], expected: unknown[]) {
  for (const [at, step] of expected.entries()) assert.deepEqual(actual[at], step);
}

test("both ledgers have the same outcomes, data and timers after each step", async () => {
  const history = await runSteps(RUST, RUST);
  assertSameHistory(await runSteps(TYPESCRIPT, TYPESCRIPT), history);
  // The random steps must have stored each state of a job, and these two kinds of entries in a statement.
  const stored = JSON.stringify(history.map(([, data]) => data));
  for (const reached of ["waiting", "pausing", "running", "failed", "paid-out", "sent-to"]) {
    assert.ok(stored.includes(`\\"${reached}\\"`), `the steps never reach ${reached}`);
  }
});

test("the ledgers can take turns, whichever begins", async () => {
  assertSameHistory(await runSteps(TYPESCRIPT, RUST), await runSteps(RUST, TYPESCRIPT));
});

test("each ledger finishes the holds and payouts of the other", async () => {
  for (const [first, second] of [
    [RUST, TYPESCRIPT],
    [TYPESCRIPT, RUST],
  ]) {
    const sim = await simulate(ledger, first);
    const worker = await sim.session(WORKER);
    await sim.call.open({ account: "ann" });
    await sim.call.deposit({ account: "ann", amount: 100n });
    await sim.call.hold({ account: "ann", amount: 10n, seconds: 30 });
    // The worker has one slot, so the second payout waits.
    const running = await sim.call.payOut({ account: "ann", amount: 20n, iban: "DE00" });
    const waiting = await sim.call.payOut({ account: "ann", amount: 30n, iban: "DE00" });
    await sim.upgrade(ledger, second);
    await sim.advance(30_000);
    for (const job of [running, waiting]) {
      await worker.send("call", reportOn(job, { outcome: "done", result: { paid: "ref" } }));
    }
    assert.deepEqual(await sim.query.balance({ account: "ann" }), { available: 50n, held: 0n });
    // The statement has the deposit and the two payouts. The hold has expired, and has left no entry.
    assert.equal((await sim.query.statement({ account: "ann" })).items.length, 3);
    assert.deepEqual(await sim.timers(), []);
  }
});
