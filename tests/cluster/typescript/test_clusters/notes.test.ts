// Calls each method of a test's cluster. The modules are copies of notes.ts.

import assert from "node:assert/strict";
import { test } from "node:test";
import { startCluster } from "quorate/test";
import first, { TooLong } from "./modules/notes-1.ts";
import second from "./modules/notes-2.ts";

test("calls go on while nodes fail and the module changes", async (t) => {
  const cluster = await startCluster(t, first, { module: "notes-1" });
  assert.equal(cluster.urls.length, 3);
  const old = await cluster.waitForLeader();
  await cluster.cutOff(old);
  await cluster.call.write("a");
  assert.notEqual(await cluster.waitForLeader(), old);
  await assert.rejects(cluster.hash(), { name: "ClusterError", code: "hash-incomplete" });
  await cluster.rejoin(old);

  await cluster.kill(1);
  const upgraded = await cluster.upgrade(second, { module: "notes-2", accept: ["note"], breakClients: true });
  assert.equal(await upgraded.query.read(), "2: a");
  await cluster.stop(2);
  await assert.rejects(cluster.waitForLeader(), { code: "no-leader" });
  await cluster.start(1);
  await cluster.start(2);
  await cluster.rollback();
  assert.equal(await cluster.query.read(), "1: a");
  assert.match(await cluster.hash(), /^[0-9a-f]{64}$/);
});

test("errors and the ends of sessions reach the test", async (t) => {
  await assert.rejects(startCluster(t, first, { module: "missing" }), /cannot read .*missing.wasm/);
  const cluster = await startCluster(t, first, { module: "notes-1", nodes: 1 });
  await assert.rejects(cluster.call.write("x".repeat(31)), TooLong);
  await assert.rejects(cluster.call.write(""), { code: "module-trapped" });

  const ann = await cluster.session({ role: "ann" });
  assert.equal(await ann.call.sender(), ann.id);
  await ann.expire();
  assert.equal(await cluster.query.read(), "1: ann expired");
  await assert.rejects(ann.call.sender(), { code: "session-ended" });
  const bob = await cluster.session({ role: "bob" });
  await bob.close();
  assert.equal(await cluster.query.read(), "1: bob closed-by-client");

  await cluster.checkInvariants();
  await cluster.call.write("rude");
  await assert.rejects(cluster.checkInvariants(), { code: "invariant-broken", message: /the note is rude/ });

  assert.deepEqual(await cluster.failedHooks(), []);
  await cluster.expire((await cluster.session({ role: "fragile" })).id);
  assert.match((await cluster.failedHooks())[0] ?? "", /the end of a session failed/);
});
