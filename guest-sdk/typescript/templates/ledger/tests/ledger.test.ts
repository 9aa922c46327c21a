import assert from "node:assert/strict";
import { test } from "node:test";
import { Refusal } from "quorate";
import { simulate } from "quorate/test";
import {
  InsufficientFunds,
  NoFailedPayout,
  NoSuchAccount,
  NoSuchHold,
  NotThePayoutClient,
  PAYOUT_CLIENT,
} from "../src/errors.ts";
import ledger, { payouts, WELCOME_CENTS } from "../src/module.ts";

const WORKER = { payouts: "v1", "quorate.client": PAYOUT_CLIENT };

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
  await assert.rejects(sim.session({ payouts: "v1" }), NotThePayoutClient);
  const [worker, stranger] = [await sim.session(WORKER), await sim.session()];
  const job = await sim.call.payOut({ account: "ann", amount: 40n, iban: "DE00" });
  const [received] = await worker.receive(payouts);
  assert.equal(received?.payload.amount, 40n);
  await assert.rejects(stranger.call.done({ job, result: "forged" }), { code: Refusal.NOT_ASSIGNED });
  await worker.call.done({ job, result: "ref-1" });
  assert.deepEqual(await sim.query.balance({ account: "ann" }), { available: 60n, held: 0n });
});

test("the money returns after the last attempt of a payout", async () => {
  const sim = await start();
  const worker = await sim.session(WORKER);
  const job = await sim.call.payOut({ account: "ann", amount: 40n, iban: "DE00" });
  for (let attempt = 0; attempt < 10; attempt++) {
    await worker.call.failed({ job, error: "the bank is closed" });
    // The backoff is 1 s, 2 s, 4 s and so on, up to a minute.
    await sim.advance(1000 * Math.min(2 ** attempt, 60));
  }
  assert.deepEqual(await sim.query.balance({ account: "ann" }), { available: 100n, held: 0n });
  await assert.rejects(sim.call.refundPayout({ job }), NoFailedPayout);
});

test("a payout that may be paid stays held until it is settled", async () => {
  const sim = await start();
  const worker = await sim.session(WORKER);
  async function failPayout(amount: bigint) {
    const job = await sim.call.payOut({ account: "ann", amount, iban: "DE00" });
    await assert.rejects(sim.call.refundPayout({ job }), NoFailedPayout);
    // The worker is silent at the first attempt, and reports the other nine as failed.
    await sim.advance(60_000);
    for (let attempt = 1; attempt < 10; attempt++) {
      await worker.call.failed({ job, error: "the bank is closed" });
      await sim.advance(1000 * Math.min(2 ** attempt, 60));
    }
    return job;
  }
  const paid = await failPayout(40n);
  const unpaid = await failPayout(10n);
  assert.deepEqual(await sim.query.balance({ account: "ann" }), { available: 50n, held: 50n });
  await sim.call.confirmPayout({ job: paid, reference: "ref-1" });
  await sim.call.refundPayout({ job: unpaid });
  await assert.rejects(sim.call.refundPayout({ job: paid }), NoFailedPayout);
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
