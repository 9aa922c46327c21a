// Tests writes that are right on one cluster, and would be lost or repeat a number on several partitions.
// sim/tests/sim/splits/writes.rs does the same in Rust.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Refusal } from "quorate";
import { partitionOf, Services, simulate } from "quorate/test";
import careless, { writes } from "./modules/writes.ts";
import confirmed from "./modules/writes-confirmed.ts";

const numbers = Array.from({ length: 20 }, (_, at) => 1_000_000 + at);
const numberIn = (partition: number) =>
  numbers.find((number) => partitionOf(`${number}`, 2) === partition) ?? 0;
const accountIn = (partition: number) => `${numberIn(partition)}`;
const target = (partition: number) => ({
  from: accountIn(1),
  to: accountIn(partition),
  number: numberIn(partition),
});
const wrongPartition = (message: RegExp) => ({ code: Refusal.WRONG_PARTITION, message });

test("a write for an owner in another partition is refused", async () => {
  const services = new Services();
  const bank = await services.add("bank", careless, { module: "writes" });
  for (const how of Object.keys(writes)) await bank.call.write({ ...target(2), how });
  await services.split(bank);
  for (const how of Object.keys(writes)) {
    const refusal = wrongPartition(/owner belongs to partition 2 of 2/);
    await assert.rejects(bank.call.write({ ...target(2), how }), refusal, how);
    await bank.call.write({ ...target(1), how });
  }
});

test("chosen numbers refuse a split", async () => {
  const services = new Services();
  const bank = await services.add("bank", careless, { module: "writes" });
  await bank.call.bill(accountIn(1));
  await assert.rejects(services.split(bank), /`perPartition`: numbers invoices/);
});

test("only one partition can choose a number", async () => {
  const bank = await new Services().add("bank", careless, { module: "writes", partitions: 2 });
  const owner = partitionOf("1", 2);
  await bank.call.bill(accountIn(owner));
  await assert.rejects(bank.call.bill(accountIn(3 - owner)), wrongPartition(/name "numbers invoices"/));
});

test("confirmed numbers pass a split and later writes", async () => {
  const services = new Services();
  const bank = await services.add("bank", confirmed, { module: "writes-confirmed" });
  await bank.call.bill(accountIn(1));
  await services.split(bank);
  for (let count = 0; count < 8; count++) await bank.call.bill(accountIn(1));
  await assert.rejects(bank.partition(1).upgrade(careless, { module: "writes" }), /numbers invoices/);
});

test("a sum follows the corrections of its rows", async () => {
  const sim = await simulate(careless, { module: "writes" });
  await sim.operator.set("balances", "ann", "100");
  await sim.operator.set("balances", "bob", "5");
  await sim.operator.set("balances", "ann", "70");
  assert.equal(await sim.query.total(), 75);
  await sim.operator.delete("balances", "ann");
  assert.equal(await sim.query.total(), 5);

  await assert.rejects(sim.operator.set("total", undefined, "6"), /which is 5/);
  await assert.rejects(sim.operator.delete("total"), /which is 5/);
  // A command that forgets the sum leaves it wrong, and the operator can repair it.
  await sim.call.write({ from: "bob", to: "bob", number: 0, how: "set" });
  await sim.operator.set("total", undefined, "0");
  assert.equal(await sim.query.total(), 0);
});
