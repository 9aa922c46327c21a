// Tests that no function of the author sees what another has left in memory, even within one call.
//
// In modules/isolation-2.ts, each handler stores a *note* with its `turn`, a random number and a new id. The turn is 1
// unless the handler sees the counter of an earlier one. A handler whose name begins with "bad" then refuses.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Services, simulate } from "quorate/test";
import first from "./modules/isolation-1.ts";
import second from "./modules/isolation-2.ts";

const MODULE = { module: "isolation-2" };
const WORKER = { parcels: "v1", "work-slots": "3" };
/** The answer of the query `indexed` if all indexes have five red cards. */
const ALL_INDEXED = { count: 5, sum: 5, firstTurn: 5, unchanged: 5 };

/** Asserts that exactly these handlers have taken effect, each with the first turn and with its own random numbers. */
function assertIsolated(
  notes: { name: string; turn: number; random: number; id: string }[],
  names: string[],
) {
  assert.deepEqual(
    notes.map(({ name, turn }) => [name, turn]),
    names.map((name) => [name, 1]),
  );
  assert.equal(new Set(notes.map(({ random }) => random)).size, names.length);
  assert.equal(new Set(notes.map(({ id }) => id)).size, names.length);
}

test("a bound method keeps nothing for the next user", async () => {
  const sim = await simulate(second, MODULE);
  for (const user of ["ann", "bob", "ann"])
    assert.equal(await sim.asUser(user).query.greet(), `hello ${user}`);
});

test("each message of a delivery and each refusal is isolated, and a refusal undoes its writes", async () => {
  const services = new Services();
  const post = await services.add("post", second, MODULE);
  await post.call.send(["a", "bad 1", "b", "bad 2", "c"]);
  await services.deliver();
  assertIsolated(await post.query.notes(), ["a", "b", "c", "returned bad 1", "returned bad 2"]);
});

test("the session hook and each onFailed of a dead worker are isolated", async () => {
  const sim = await simulate(second, MODULE);
  const worker = await sim.session(WORKER);
  await sim.call.submit(["a", "b", "c"]);
  await worker.expire();
  assertIsolated(await sim.query.notes(), ["a", "b", "c", "session"]);
});

test("a command can catch the error of an isolated onFailed, whose writes are undone", async () => {
  const sim = await simulate(second, MODULE);
  const worker = await sim.session(WORKER);
  await sim.call.submit(["a", "bad", "b"]);
  assert.deepEqual(await worker.call.fail([1n, 2n, 3n]), ["bad"]);
  assertIsolated(await sim.query.notes(), ["a", "b"]);
  assert.equal(await sim.query.failedParcels(), 2);
});

test("an index function affects neither later rows nor other indexes, even if it throws", async () => {
  const sim = await simulate(second, MODULE);
  const tags = ["red", "red", "bad", "red", "red", "red"];
  // The second round also computes the entries of the old rows.
  for (let round = 0; round < 2; round++) {
    assert.deepEqual(await sim.call.addCards(tags), ["bad"]);
    assert.deepEqual(await sim.query.indexed(), ALL_INDEXED);
  }
});

test("a deployment upgrades and indexes each row by itself", async () => {
  const old = await simulate(first, { module: "isolation-1" });
  const sim = await old.upgrade(second, MODULE);
  assert.deepEqual(await sim.query.indexed(), ALL_INDEXED);
  assert.deepEqual(await sim.query.cardTurns(), [1, 1, 1, 1, 1]);
  // The background work now stores the upgraded rows.
  await sim.advance(100);
  assert.deepEqual(await sim.query.cardTurns(), [1, 1, 1, 1, 1]);
});
