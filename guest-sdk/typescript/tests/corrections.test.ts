// *Corrections*: an operator changes one row, or has a failed job tried again. The collections are in
// modules/corrections.ts. `guest-sdk/tests/collections/corrections.rs` has the same cases for Rust.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Refusal } from "quorate";
import { simulate } from "quorate/test";
import clinic, { mails, notices, payouts } from "./modules/corrections.ts";
import depot from "./modules/depot.ts";

const ANN = '{"phone":"+1","cents":100}';

const start = () => simulate(clinic, { module: "corrections" });

test("a correction keeps the index and all digits", async () => {
  const sim = await start();
  await sim.operator.set("visits", "1", ANN);
  await sim.operator.patch("visits", "1", '{"cents":18446744073709551615}');
  await sim.operator.patch("visits", "1", '{"phone":"+2"}');
  // The stored key is the name of the table, a zero byte, and the id 1 in eight bytes.
  const stored = new Map(await sim.data()).get("visits\0\0\0\0\0\0\0\0\x01");
  assert.equal(stored, '{"phone":"+2","cents":18446744073709551615,"room":null}');
  assert.deepEqual(await sim.query.visitOf("+1"), []);
  assert.deepEqual(await sim.query.visitOf("+2"), [1]);

  await sim.operator.delete("visits", "1");
  assert.deepEqual(await sim.data(), []);
  await assert.rejects(sim.operator.delete("visits", "1"), { code: Refusal.NO_ROW });
});

test("a wrong correction is refused with its cause", async () => {
  const sim = await start();
  await sim.operator.set("visits", "1", ANN);
  const before = await sim.data();
  const patches: [patch: string, message: RegExp][] = [
    ['{"phone":7}', /expected a string.*`phone`/],
    ['{"room":256}', /from 0 to 255/],
    ['{"cents":18446744073709551616}', /but got 18446744073709551616, in the field `cents`/],
    ['{"cents":4500.0000000000001}', /got a fraction, in the field `cents`/],
    ['{"room":1e-400}', /got a fraction, in the field `room`/],
    ['{"rom":null}', /unknown field `rom`/],
    ["[1]", /expected a JSON object/],
  ];
  for (const [patch, message] of patches) {
    await assert.rejects(sim.operator.patch("visits", "1", patch), {
      code: Refusal.MALFORMED_PAYLOAD,
      message,
    });
  }
  await assert.rejects(sim.operator.set("visits", "2", ANN), {
    code: Refusal.NOT_UNIQUE,
    message: /the row 1 has the same field in visits-by-phone/,
  });
  await assert.rejects(sim.operator.set("visits", "bob", ANN), /type of the keys/);
  await assert.rejects(sim.operator.set("names", undefined, "1"), /needs a key/);
  assert.deepEqual(await sim.data(), before);
});

test("a long fraction is accepted as a float, and inside a string", async () => {
  const sim = await start();
  await sim.operator.set("weights", "ann", "70.00000000000000001");
  await sim.operator.set("visits", "1", '{"phone":"\\"1e-400","cents":1.50e1}');
  // The filter drops the entry of the index, whose value is empty.
  const values = (await sim.data()).map(([, value]) => value).filter((value) => value !== "");
  assert.deepEqual(values, ['{"phone":"\\"1e-400","cents":15,"room":null}', "70.0"]);
});

test("the key of a new row gets the type of its collection", async () => {
  const sim = await start();
  // The keys of `offsets` are signed integers, and those of `names` are strings. `is-open` is an item, and `blocked` a
  // set.
  await sim.operator.set("offsets", "17", "1");
  await sim.operator.set("names", "17", "2");
  await sim.operator.set("is-open", undefined, "true");
  await sim.operator.set("blocked", "bob", "null");
  // After the name of the collection and a zero byte comes the key. A string ends with the bytes 0 and 1. A signed
  // integer is big-endian with its sign bit flipped, so 17 begins with 0x80, and ends with 0x11.
  assert.deepEqual(await sim.data(), [
    ["blocked\0bob\0\x01", ""],
    ["is-open\0", "true"],
    ["names\x0017\0\x01", "2"],
    ["offsets\0\x80\0\0\0\0\0\0\x11", "1"],
  ]);
});

test("only the collections that the author allows can be corrected", async () => {
  const sim = await start();
  // These are a map with `edits: false`, a sequence, an index, jobs, a record of the library, and an unknown name.
  for (const name of ["balances", "ids", "visits-by-phone", "mails", "quorate.tables", "misspelt"]) {
    await assert.rejects(sim.operator.set(name, "1", "5"), { code: Refusal.FORBIDDEN }, name);
  }
});

function failAttempt(): never {
  throw new Error("down");
}

test("a job whose failure was handled is retried only if the module allows it", async () => {
  const sim = await start();
  await sim.call.submitOthers();
  await sim.work(payouts, failAttempt);
  await sim.work(notices, failAttempt);
  await assert.rejects(sim.operator.retry("payouts", 1n), { code: Refusal.FORBIDDEN, message: /allowRetry/ });
  assert.deepEqual(await sim.work(payouts, () => {}), []);
  await sim.operator.retry("notices", 1n);
  assert.deepEqual(await sim.work(notices, () => {}), [0]);
});

test("an operator discards only a failed job", async () => {
  const sim = await start();
  const id = await sim.call.sendMail();
  await assert.rejects(sim.operator.discard("mails", id), { code: Refusal.VALUE_CHANGED });
  await sim.work(mails, failAttempt);
  await assert.rejects(sim.operator.delete("mails", "first"), { code: Refusal.NO_ROW });
  await sim.operator.discard("mails", id);
  assert.equal(await sim.query.failedMails(), 0);
  // Only the record that counts the jobs is left.
  assert.equal((await sim.data()).length, 1);
});

test("a failed job gets one more attempt, with the same key", async () => {
  const sim = await start();
  const id = await sim.call.sendMail();
  const keys: string[] = [];
  for (let round = 0; round < 2; round++) {
    // The job is waiting, so it cannot be retried yet. It has one attempt, which then fails.
    await assert.rejects(sim.operator.retry("mails", id), { code: Refusal.VALUE_CHANGED });
    await sim.work(mails, (_, job) => {
      keys.push(job.key);
      throw new Error("no such address");
    });
    assert.equal(await sim.query.failedMails(), 1);
    await sim.operator.retry("mails", id);
    assert.equal(await sim.query.failedMails(), 0);
  }
  assert.deepEqual(keys, [keys[0], keys[0]]);
  assert.deepEqual(await sim.work(mails, () => {}), ["hello"]);
  await assert.rejects(sim.operator.retry("mails", id), { code: Refusal.NO_ROW });
  // Only the record that counts the jobs in each state is left, so the list of failed jobs is empty too.
  assert.equal((await sim.data()).length, 1);
});

test("an unreadable row is replaced or deleted with its index entries", async () => {
  const sim = await simulate(depot, { module: "depot" });
  const box = (label: string) => JSON.stringify({ label, price: 5 });
  // The entries of this row also end with the key `ann`.
  await sim.operator.set("boxes", "joann", box("a"));
  const without = await sim.data();
  await sim.operator.set("boxes", "ann", box("b"));
  const replaced = await sim.data();
  for (const stored of ["v2 true", box("upgrade throws"), `v2 ${box("index throws")}`]) {
    await sim.operator.set("boxes", "ann", box("a"));
    await sim.call.overwrite(stored);
    const damaged = await sim.data();
    await assert.rejects(sim.operator.set("boxes", "ann", "7"), { code: Refusal.MALFORMED_PAYLOAD });
    assert.deepEqual(await sim.data(), damaged);
    await sim.operator.set("boxes", "ann", box("b"));
    assert.deepEqual(await sim.data(), replaced);
    await sim.call.overwrite(stored);
    await sim.operator.delete("boxes", "ann");
    assert.deepEqual(await sim.data(), without);
  }
});
