import assert from "node:assert/strict";
import { test } from "node:test";
import { Refusal } from "quorate";
import { simulate } from "quorate/test";
import shop, { charges, HOLD_TIME, mails, NotHeld, SeatTaken } from "../src/module.ts";

/** Starts a shop in which Ann holds the seat A1. `state` returns the state of that seat. */
async function start() {
  const sim = await simulate(shop);
  const ann = sim.asUser("ann");
  const bob = sim.asUser("bob");
  await ann.call.hold({ seat: "A1" });
  return { sim, ann, bob, state: async () => (await sim.asVisitor().query.seats())[0]?.state };
}

test("a hold keeps others from the seat, until it expires", async () => {
  const { sim, ann, bob } = await start();
  await assert.rejects(bob.call.hold({ seat: "A1" }), SeatTaken);
  await assert.rejects(bob.call.buy({ seats: ["A1"], card: "valid" }), NotHeld);
  await sim.advance(HOLD_TIME);
  await bob.call.hold({ seat: "A1" });
  await assert.rejects(ann.call.buy({ seats: ["A1"], card: "valid" }), NotHeld);
});

test("a payment sells the seat, and the buyer and the office get a mail", async () => {
  const { sim, ann, state } = await start();
  await ann.call.buy({ seats: ["A1"], card: "valid" });
  // A user cannot settle the payment.
  await assert.rejects(ann.call.settle({ order: 1, isPaid: true }), { code: Refusal.FORBIDDEN });
  // `work` plays the worker: it does all waiting jobs with this function, and returns their payloads.
  await sim.work(charges, () => ({ isPaid: true }));
  // A second outcome for the same order changes nothing, so the buyer gets only one mail.
  await sim.call.settle({ order: 1, isPaid: true });
  // Within a day, the daily report goes to the office.
  await sim.advance(24 * 3600_000);
  assert.equal(await state(), "sold");
  const texts = (await sim.work(mails, () => {})).map((mail) => mail.text);
  assert.deepEqual(texts, ["Your seats are A1.", "Sold since the last report: 38 euros."]);
});

test("only a declined payment frees the seat", async () => {
  const { sim, ann, state } = await start();
  await ann.call.buy({ seats: ["A1"], card: "declined" });
  // The job fails for good. Nobody knows whether the card was charged, so the seat stays held.
  await sim.work(charges, (_, job) => job.giveUp("the provider does not answer"));
  assert.equal(await state(), "held");
  await sim.call.settle({ order: 1, isPaid: false });
  assert.equal(await state(), "free");
});

test("the office hears of a payment for an order that was given up", async () => {
  const { sim, ann, state } = await start();
  await ann.call.buy({ seats: ["A1"], card: "valid" });
  await sim.call.settle({ order: 1, isPaid: false });
  await sim.work(charges, () => ({ isPaid: true }));
  assert.equal(await state(), "free");
  const texts = (await sim.work(mails, () => {})).map((mail) => mail.text);
  assert.deepEqual(texts, ["Order 1 is declined, but its payment is paid."]);
});

test("the staff sees the sum of the paid orders", async () => {
  const { sim, ann, bob } = await start();
  const staff = sim.asUser("sam", { role: "staff" });
  await ann.call.buy({ seats: ["A1"], card: "valid" });
  await bob.call.hold({ seat: "C1" });
  await bob.call.buy({ seats: ["C1"], card: "valid" });
  assert.deepEqual(await staff.query.sales(), { orders: 0, cents: 0 });
  await sim.work(charges, () => ({ isPaid: true }));
  // A seat costs 3800 cents in the rows A and B, and 2400 in the others.
  assert.deepEqual(await staff.query.sales(), { orders: 2, cents: 3800 + 2400 });
  await assert.rejects(ann.query.sales(), { code: Refusal.FORBIDDEN });
});

test("the staff finds an order by the beginnings of its words", async () => {
  const { sim, ann } = await start();
  const staff = sim.asUser("sam", { role: "staff" });
  const mia = sim.asUser("mia", { email: "Mia.Müller@example.org" });
  await ann.call.buy({ seats: ["A1"], card: "valid" });
  await mia.call.hold({ seat: "A2" });
  await mia.call.buy({ seats: ["A2"], card: "valid" });
  const buyers = async (text: string) => (await staff.query.search({ text })).items.map(({ buyer }) => buyer);
  assert.deepEqual(await buyers("mul"), ["mia"]);
  // "a" begins the seat of each order.
  assert.deepEqual(await buyers("a"), ["ann", "mia"]);
  assert.deepEqual(await buyers("A2 mia.mül"), ["mia"]);
  assert.deepEqual(await buyers("bob"), []);
  await assert.rejects(ann.query.search({ text: "mia" }), { code: Refusal.FORBIDDEN });
});

test("the search finds no bug", async () => {
  const sim = await simulate(shop);
  // Takes random steps, and fails if one breaks an invariant, throws an exception, or makes a hook fail.
  await sim.search({ steps: 2000 });
});
