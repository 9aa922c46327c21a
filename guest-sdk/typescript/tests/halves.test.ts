// Tests the data in the two halves of a split. The module, in modules/halves.ts, is a shop with a table of sales.
// `guest-sdk/tests/collections/halves.rs` has the cases for Rust.
//
// A split puts each sale into the partition of its customer, but a call finds a sale by its id. The id may select the
// other half. Both halves then store a *forward*, which maps the id to the hash of the customer.
//
// With two partitions, the keys alice, 10 and 12 select the first. The keys carol, erin, and 1 to 9 select the second.

import assert from "node:assert/strict";
import { test } from "node:test";
import { item, query, Refusal, t } from "quorate";
import { partitionOf, Services } from "quorate/test";
import shop from "./modules/halves.ts";
import unowned from "./modules/halves-unowned.ts";

const CUSTOMERS = ["alice", "carol", "erin"];
const IDS = Array.from({ length: 12 }, (_, at) => at + 1);
const customerOf = (id: number) => CUSTOMERS[id % CUSTOMERS.length] as string;

async function start(seed = 0) {
  const services = new Services(seed);
  const service = await services.add("shop", shop, { module: "halves" });
  for (const id of IDS) await service.call.sell({ id, customer: customerOf(id) });
  return { services, service };
}

test("halves have the bytes of partitions that never had other data", async () => {
  const services = new Services();
  const service = await services.add("shop", shop, { module: "halves" });
  const expected = await new Services().add("shop", shop, { module: "halves", partitions: 2 });
  for (const id of IDS) {
    // A partition takes a new sale only if its id leads there.
    const partition = partitionOf(`${id}`, 2);
    const customer = partition === 1 ? "alice" : id % 2 === 0 ? "carol" : "erin";
    await service.call.sell({ id, customer });
    await expected.partition(partition).call.sell({ id, customer });
  }
  await services.split(service);
  for (const partition of [1, 2]) {
    const data = await service.partition(partition).data();
    // Leave out the marker that the partition comes from a split.
    const ownData = data.filter(([key]) => key !== "quorate.halved\0");
    assert.deepEqual(ownData, await expected.partition(partition).data());
  }
});

test("an old id leads to its row after two doublings", async () => {
  const { services, service } = await start();
  await services.split(service);
  // The sale 3 belongs to alice, so its forward has her hash.
  for (const partition of service.partitions) {
    assert.equal(new Map(await partition.data()).get("quorate.moved\0sales\x003"), "3927234078");
  }
  await services.split(service);
  // Of the four partitions, the third has alice and her sale. The second answers that the sale has moved.
  await assert.rejects(service.partition(2).query.remarks(3), { code: Refusal.MOVED });
  assert.deepEqual(await service.partition(3).query.remarks(3), []);
});

test("timers and jobs go with their owner", async () => {
  const { services, service } = await start();
  // The timer follows the sale 3, and so goes with alice. Each mail goes with its customer.
  await service.call.remind(3);
  for (const customer of CUSTOMERS) await service.call.mail(customer);
  await services.split(service);
  assert.equal((await service.partition(1).timers()).length, 1);
  assert.equal((await service.partition(2).timers()).length, 0);
  assert.equal(await service.partition(1).query.waitingMails(), 1);
  assert.equal(await service.partition(2).query.waitingMails(), 2);
});

test("the messages of a key arrive once and in order over two doublings", async () => {
  const { services, service } = await start(1);
  // The service `till` sends numbered remarks on each sale to the shop, as messages. The query `remarks`
  // lists the numbers of a sale in the order of their arrival.
  const till = await services.add("till", shop, { module: "halves" });
  for (let number = 0; number < 5; number++) {
    // Split before the remarks 1 and 3. The second split comes while earlier remarks still wait.
    if (number % 2 === 1) await services.split(service);
    for (const id of IDS) await till.call.sendRemark({ id, number });
    // `deliver` carries all messages. `run(4)` lets the relays send only four requests, so messages remain.
    if (number === 0) await services.deliver();
    else await services.run(4);
  }
  await services.deliver();
  for (const id of IDS) assert.deepEqual(await service.query.remarks(id), [0, 1, 2, 3, 4], `sale ${id}`);
});

test("a row whose owner belongs to another partition is refused", async () => {
  const services = new Services();
  const service = await services.add("shop", shop, { module: "halves", partitions: 2 });
  const first = service.partition(1);
  await first.upgrade(unowned, { module: "halves-unowned" });
  await first.call.sell({ id: 10, customer: "carol" });
  await first.upgrade(shop, { module: "halves" });
  await assert.rejects(
    services.split(service),
    /cannot split sales at the key 10: .* belongs to partition 2/,
  );
});

test("a new row is refused if its timer has gone to the other half", async () => {
  const services = new Services();
  const service = await services.add("shop", shop, { module: "halves" });
  // These rows only make the split take longer, so that the test can create a sale in the middle of it.
  for (let id = 100; id < 400; id++) await service.call.sell({ id, customer: "erin" });
  // The sale 3 does not exist yet, so its timer goes to the partition that the id selects, the second.
  await service.call.remind(3);
  await services.beginSplit(service);
  // Run only 60 operations of the split. Timers are copied first, so they include the timer of the sale 3.
  await services.continueSplit(service, 60);
  // The new sale belongs to alice, and so to the first partition, which does not have its timer.
  await service.call.sell({ id: 3, customer: "alice" });
  await assert.rejects(services.continueSplit(service, 10_000), /a row of sales was created/);
});

test("a summed item that differs from its rows is refused", async () => {
  const { services, service } = await start();
  // The item `total` must be the sum of all sales. Each costs 100 times its id, which makes 7800.
  await service.call.setTotal(1);
  await assert.rejects(services.split(service), /the summed item total is 1 .* its rows add 7800 to it/);
  await service.call.setTotal(7800);
  await services.split(service);
});

test("a wrong declaration is refused at once", () => {
  assert.throws(() => item("name", t.string(), { owner: "summed" }), /must be an integer/);
  assert.throws(() => item("name", t.string(), { owner: "key" as never }), /must be one of/);
  assert.throws(() => query({ idOf: null, handler() {} }), /`idOf` needs a `key`/);
});
