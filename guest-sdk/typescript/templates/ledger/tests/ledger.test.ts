import assert from "node:assert/strict";
import { test } from "node:test";
import { Refusal } from "quorate";
import { simulate } from "quorate/test";
import { InsufficientFunds, NoDoubtfulPayout, NoSuchAccount, NoSuchHold } from "../src/errors.ts";
import ledger, { payouts, WELCOME_CENTS } from "../src/module.ts";

/** Starts a ledger in which Ann has 100, and Bob nothing. */
async function start() {
  const sim = await simulate(ledger);
  await sim.call.open({ account: "ann" });
  await sim.call.open({ account: "bob" });
  await sim.call.deposit({ account: "ann", amount: 100n });
  return sim;
}

test("a transfer moves all or nothing", async () => {
  const sim = await start();
  assert.equal(await sim.call.transfer({ from: "ann", to: "bob", amount: 30n }), 70n);
  const tooMuch = sim.call.transfer({ from: "ann", to: "bob", amount: 71n });
  await assert.rejects(tooMuch, new InsufficientFunds({ available: 70n }));
  await assert.rejects(sim.call.transfer({ from: "ann", to: "eve", amount: 1n }), NoSuchAccount);
  assert.deepEqual(await sim.query.balance({ account: "ann" }), { available: 70n, held: 0n });
});

test("a hold is captured once, or expires", async () => {
  const sim = await start();
  const captured = await sim.call.hold({ account: "ann", amount: 10n });
  const expired = await sim.call.hold({ account: "ann", amount: 20n, seconds: 60 });
  await sim.call.capture({ hold: captured, to: "bob" });
  await sim.advance(60_000);
  for (const hold of [captured, expired]) {
    await assert.rejects(sim.call.capture({ hold, to: "bob" }), NoSuchHold);
  }
  assert.deepEqual(await sim.query.balance({ account: "ann" }), { available: 90n, held: 0n });
});

test("a statement has pages, with the newest entry first", async () => {
  const sim = await start();
  await sim.call.transfer({ from: "ann", to: "bob", amount: 1n });
  const first = await sim.query.statement({ account: "ann", limit: 1 });
  assert.deepEqual(first.items[0]?.movement, { "sent-to": "bob" });
  const last = await sim.query.statement({ account: "ann", after: first.next ?? undefined });
  assert.deepEqual([last.items.map((entry) => entry.movement), last.next], [["deposit"], null]);
});

test("users reach only their own accounts", async () => {
  const sim = await start();
  const eve = sim.asUser("eve");
  await eve.call.open({ account: "@eve" });
  await eve.call.transfer({ from: "@eve", to: "ann", amount: 1n });
  assert.deepEqual(await eve.query.accounts(), { "@eve": { available: WELCOME_CENTS - 1n, held: 0n } });
  const forbidden = { code: Refusal.FORBIDDEN };
  await assert.rejects(eve.call.transfer({ from: "ann", to: "@eve", amount: 1n }), forbidden);
  await assert.rejects(eve.call.deposit({ account: "@eve", amount: 1n }), forbidden);
  await assert.rejects(eve.query.statement({ account: "ann" }), forbidden);
});

test("only the payout client does payouts", async () => {
  const sim = await start();
  // In a secure cluster, the nodes set `quorate.client`.
  const stranger = sim.session({ "work-on": "payouts", "quorate.client": "shop" });
  await assert.rejects(stranger, { code: Refusal.FORBIDDEN });
  await sim.call.payOut({ account: "ann", amount: 40n, iban: "DE00" });
  await sim.work(payouts, () => ({ paid: "ref-1" }));
  assert.deepEqual(await sim.query.balance({ account: "ann" }), { available: 60n, held: 0n });
});

test("the money returns if the bank declines the first attempt", async () => {
  const sim = await start();
  const job = await sim.call.payOut({ account: "ann", amount: 40n, iban: "DE00" });
  await sim.work(payouts, () => ({ declined: "no such IBAN" }));
  assert.deepEqual(await sim.query.balance({ account: "ann" }), { available: 100n, held: 0n });
  await assert.rejects(sim.call.refundPayout({ job }), NoDoubtfulPayout);
});

/** Fails an attempt at each waiting payout, and waits for the longest backoff. */
async function timeOut(sim: Awaited<ReturnType<typeof start>>): Promise<number> {
  const attempted = await sim.work(payouts, () => {
    throw new Error("the bank does not answer");
  });
  await sim.advance(60_000);
  return attempted.length;
}

test("a failed payout stays held until a person decides", async () => {
  const sim = await start();
  const paid = await sim.call.payOut({ account: "ann", amount: 40n, iban: "DE00" });
  const unpaid = await sim.call.payOut({ account: "ann", amount: 10n, iban: "DE00" });
  // A job has ten attempts by default. Nobody can refund it while one is left.
  for (let attempt = 0; attempt < 10; attempt++) {
    await assert.rejects(sim.call.refundPayout({ job: paid }), NoDoubtfulPayout);
    assert.equal(await timeOut(sim), 2);
  }
  assert.deepEqual(await sim.query.balance({ account: "ann" }), { available: 50n, held: 50n });
  await assert.rejects(sim.operator.retry("payouts", unpaid), { code: Refusal.FORBIDDEN });
  await sim.call.confirmPayout({ job: paid, reference: "ref-1" });
  await sim.call.refundPayout({ job: unpaid });
  await assert.rejects(sim.call.refundPayout({ job: paid }), NoDoubtfulPayout);
  assert.deepEqual(await sim.query.balance({ account: "ann" }), { available: 60n, held: 0n });
});

test("a payout that is declined after a timeout stays held", async () => {
  const sim = await start();
  const job = await sim.call.payOut({ account: "ann", amount: 40n, iban: "DE00" });
  await timeOut(sim);
  await sim.work(payouts, () => ({ declined: "over the daily limit" }));
  assert.deepEqual(await sim.query.balance({ account: "ann" }), { available: 60n, held: 40n });
  await sim.call.confirmPayout({ job, reference: "ref-1" });
  await assert.rejects(sim.call.refundPayout({ job }), NoDoubtfulPayout);
  assert.deepEqual(await sim.query.balance({ account: "ann" }), { available: 60n, held: 0n });
});

test("an operator cannot correct a balance", async () => {
  const sim = await start();
  await assert.rejects(sim.operator.patch("accounts", "ann", '{"available":70}'), {
    code: Refusal.FORBIDDEN,
  });
});

test("the search finds no bug", async () => {
  const sim = await simulate(ledger);
  // Takes random steps, and fails if one breaks an invariant, throws an exception, or makes a hook fail.
  await sim.search({ steps: 2000 });
});
