// Tests deployments over existing data and sessions. The modules are versions of a shop, whose articles are "lots".
//
// shop-1 has plain maps. shop-2 has the same state version, and adds indexes and jobs. shop-3 migrates the prices from
// euros to cents.
//
// shop-2 also has mails, which sessions with the capability `mailer=v1` send. It refuses a session with `mailer=v0`.
// Its hooks add `[name, 1]` to the set `visits`: the name is "session" for a new session, and the reason for an ended
// one. `sim.query.visits(name)` returns the elements with this name.

import assert from "node:assert/strict";
import { test } from "node:test";
import { simulate } from "quorate/test";
import shop1 from "./modules/shop-1.ts";
import shop2, { mails } from "./modules/shop-2.ts";
import shop3 from "./modules/shop-3.ts";
import shop4 from "./modules/shop-4.ts";
import fragile from "./modules/shop-fragile.ts";
import picky from "./modules/shop-picky.ts";
import reading from "./modules/shop-reading.ts";
import unmigrated from "./modules/shop-unmigrated.ts";
import withUpgrade from "./modules/shop-upgraded.ts";

// The options that name the compiled module of each version.
const [FIRST, SECOND] = [{ module: "shop-1" }, { module: "shop-2" }];
const THIRD = { module: "shop-3" };

/** Starts shop-1 with this many lots. Lot n has the title "lot n", and costs n euros. */
async function start(lots: number) {
  const sim = await simulate(shop1, FIRST);
  await sim.call.fill({ from: 1, to: lots });
  return sim;
}

test("a deployment fills new indexes, and rebuilds them after a rollback", async () => {
  const sim = await (await start(3)).upgrade(shop2, SECOND);
  assert.equal(await sim.query.find("lot 2"), 2);
  // shop-1 knows no index, so its change of a title leaves the index out of date.
  await (await sim.upgrade(shop1, FIRST)).call.fill({ from: 2, to: 2, title: "lamp" });
  await sim.upgrade(shop2, SECOND);
  assert.deepEqual([await sim.query.find("lamp"), await sim.query.find("lot 2")], [2, undefined]);
});

test("a large table is filled in steps, and an unchanged index causes no further work", async () => {
  const sim = await (await start(3500)).upgrade(shop2, SECOND);
  assert.deepEqual([await sim.query.find("lot 3500"), await sim.timers()], [3500, []]);
  // This is another build with the same collections.
  await sim.upgrade(shop2, { module: "shop-2-again" });
  assert.deepEqual([await sim.query.find("lot 3500"), await sim.timers()], [3500, []]);
});

test("a possible loss stops an upgrade, until the test accepts it", async () => {
  const sim = await (await start(3)).upgrade(shop2, SECOND);
  assert.equal(sim.upgradeWarnings.length, 0);
  // The way back fails at the 999 cents that this migration stores.
  const bypassing = { ...THIRD, argument: "bypass" };
  await assert.rejects(sim.upgrade(shop3, bypassing), /lots: .* the opposite conversion fails/);
  await sim.upgrade(shop3, { ...bypassing, accept: ["fee", "lots"] });
  assert.deepEqual(sim.upgradeWarnings.map((line) => line.split(":")[0]).sort(), ["fee", "lots"]);
});

test("a removed index is cleared in the background, and can come back before the end", async () => {
  const sim = await (await start(1500)).upgrade(shop2, SECOND);
  const countEntries = async () => (await sim.data()).filter(([key]) => key.startsWith("lots-by-")).length;
  await sim.upgrade(shop1, FIRST);
  await sim.advance(1);
  const left = await countEntries();
  assert.ok(left > 0 && left < 3000, `${left} entries are left`);
  await sim.upgrade(shop2, SECOND);
  await sim.advance(1000);
  assert.equal(await countEntries(), 3000);
  await sim.upgrade(shop1, FIRST);
  await sim.advance(1000);
  assert.deepEqual([await countEntries(), await sim.timers()], [0, []]);
});

test("rows that do not fit into a unique index stop the deployment", async () => {
  const sim = await start(0);
  await sim.call.fill({ from: 1, to: 2, title: "lamp" });
  await assert.rejects(
    sim.upgrade(shop2, SECOND),
    /cannot fill the index lots-by-title: two rows.* 1 or 2 of lots/,
  );
  assert.deepEqual(await sim.query.lot(2), { title: "lamp", euros: 2 });
});

test("an exception of an index function is reported with its row, even if the index is staged", async () => {
  const sim = await start(3);
  await sim.call.fill({ from: 2, to: 2, title: "lamp" });
  const cause = /lots-by-title: for the row 2 of lots, its function fails with RangeError: no lamps/;
  await assert.rejects(sim.upgrade(picky, { module: "shop-picky" }), cause);
});

test("a function that throws in the check gets no advice about types", async () => {
  const sim = await start(0);
  await sim.call.fill({ from: 2, to: 2, title: "lamp" });
  await assert.rejects(sim.upgrade(picky, { module: "shop-picky" }), /correct the index or upgrade/);
  await assert.rejects(sim.upgrade(fragile, { module: "shop-fragile" }), /correct the index or upgrade/);
});

test("an exception of a way back is reported with its row", async () => {
  const sim = await (await start(3)).upgrade(fragile, { module: "shop-fragile" });
  await sim.advance(100);
  await assert.rejects(sim.upgrade(shop1, FIRST), /lots.*`back` fails with RangeError.*at the key 2/);
});

test("a deployment continues the filling of an unchanged staged index", async () => {
  const sim = await (await start(9)).upgrade(picky, { module: "shop-picky" });
  await sim.advance(3);
  const begun = await sim.data();
  await sim.upgrade(picky, { module: "shop-picky-again" });
  assert.deepEqual(await sim.data(), begun);
  await sim.advance(100);
  const entries = (await sim.data()).filter(([key]) => key.startsWith("lots-by-"));
  assert.deepEqual([entries.length, await sim.timers()], [9, []]);
});

test("a migration reads a new index only after converting its table", async () => {
  const sim = await (await start(3)).upgrade(picky, { module: "shop-picky" });
  await sim.advance(100);
  await assert.rejects(sim.upgrade(reading, { module: "shop-reading" }), /lots-by-euros is not rebuilt yet/);
  const bypassing = sim.upgrade(reading, { module: "shop-reading", argument: "bypass" });
  await assert.rejects(bypassing, /lots-by-title is not rebuilt yet/);
  await sim.upgrade(reading, { module: "shop-reading", argument: "convert" });
});

test("a changed type without a migration is found", async () => {
  const upgraded = (await start(1)).upgrade(unmigrated, { module: "shop-unmigrated" });
  await assert.rejects(upgraded, /malformed state in .*lots.*missing field `cents`/s);
});

test("a migration converts each value once, in steps, and a rollback converts it back", async () => {
  const old = await start(1200);
  const sim = await old.upgrade(shop3, THIRD);
  assert.deepEqual(await sim.query.summary(), {
    dearest: { title: "lot 1200", cents: 120_000 },
    // `fill` has stored a note under the id of each lot, and has set a fee of 2 euros.
    lastNote: 1200,
    fee: 200,
    // The sum of 1 to 1200 euros, in cents.
    total: 100 * 600 * 1201,
    // `steps` counts how often the migration has run to its end. The first time, it asks for one more step.
    steps: 2,
  });
  await sim.upgrade(shop1, FIRST);
  // `old` and `sim` are the same simulation. `old` has the types of shop-1, which is active again.
  assert.deepEqual(await old.query.lot(1200), { title: "lot 1200", euros: 1200 });
});

test("a migration that bypasses the indexes after their conversion has them rebuilt", async () => {
  const accept = ["fee", "lots"];
  const sim = await (await start(3)).upgrade(shop3, { ...THIRD, accept, argument: "bypass" });
  const { dearest } = (await sim.query.summary()) as { dearest: unknown };
  assert.deepEqual(dearest, { title: "gold", cents: 999 });
});

test("a migration that would repeat or skip changes is refused", async () => {
  const sim = await start(1200);
  // The argument selects a mistake: a write before the conversions, or catching the exception that ends a step.
  await assert.rejects(sim.upgrade(shop3, { ...THIRD, argument: "early write" }), /before all other changes/);
  await assert.rejects(sim.upgrade(shop3, { ...THIRD, argument: "catch" }), /must not catch/);
});

test("new jobs learn the existing sessions, and the end of those that they missed", async () => {
  const old = await start(0);
  const [worker, outdated] = [await old.session({ mailer: "v1" }), await old.session({ mailer: "v0" })];
  const sim = await old.upgrade(shop2, SECOND);
  await sim.call.mail("hello");
  assert.equal((await worker.receive(mails)).length, 1);
  // The deployment has run `sessionCreated` for both existing sessions, only to check them. The refused session
  // stays, and the hook's writes are dropped.
  await outdated.close();
  assert.deepEqual(await sim.query.visits("closed-by-module"), []);
  assert.deepEqual(await sim.query.visits("session"), []);

  // The session ends while the active version has no jobs. Afterwards its job waits again, and still has both of its
  // attempts.
  await sim.upgrade(shop1, FIRST);
  await worker.expire();
  await sim.upgrade(shop2, SECOND);
  assert.deepEqual(
    (await sim.query.mails()).map((job) => [job.state, job.attemptsLeft]),
    [["waiting", 2]],
  );
});

test("a session at which the hook traps stays, and gets none of the new jobs", async () => {
  const old = await start(0);
  const broken = await old.session({ mailer: "v1", broken: "yes" });
  const sim = await old.upgrade(shop2, SECOND);
  await sim.call.mail("hello");
  assert.deepEqual(await broken.receive(mails), []);
  assert.ok(sim.logs.some(({ text }) => text.includes(`${broken.id} gets none of the new jobs`)));
  await broken.close();
});

test("an ended worker gets no job while its hook fails", async () => {
  const sim = await (await start(0)).upgrade(shop2, SECOND);
  const ended = await sim.session({ mailer: "v1", stuck: "yes" });
  await assert.rejects(ended.expire(), /not yet/);
  await sim.call.mail("hello");
  const worker = await sim.session({ mailer: "v1" });
  assert.equal((await worker.receive(mails)).length, 1);
});

// shop-1, shop-3 and shop-4 have the state versions 1, 2 and 4. shop-4 has migrations from 1 and from 2, but only the
// one from 2 declares that it leads all the way to version 4.
test("a migration that would skip another one is refused, unless it goes all the way", async () => {
  const sim = await start(1);
  const skipping = sim.upgrade(shop4, { module: "shop-4" });
  await assert.rejects(
    skipping,
    /the migration from 1 would skip the one from 2: deploy state version 2 first/,
  );
  const second = await sim.upgrade(shop3, THIRD);
  await second.upgrade(shop4, { module: "shop-4", accept: ["unrun-migration-1"] });
});

// In shop-upgraded, a migration leads from state version 1 to 2, and an upgrade of the rows from 2 to 3.
test("a migration that would skip an upgrade is refused", async () => {
  const skipping = (await start(1)).upgrade(withUpgrade, { module: "shop-upgraded" });
  await assert.rejects(skipping, /the migration from 1 would skip the upgrade to version 3/);
});
