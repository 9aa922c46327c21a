// Tests partitions, and messages between services.
//
// Most tests use modules/orders.ts. Its command `buy` puts a charge into an outbox, which has room for three messages.
// The service `billing` receives the charge, and the amount decides what happens:
//
// - 0 cents: the handler traps.
// - 2,000 cents: the handler writes 2,000 rows.
// - More than 5,000 cents: the handler refuses with the code 1 and the message "above the limit".
// - 10,000 cents: after that refusal, the sender's `onRefused` sends the charge again, with 1 cent.
//
// The query `state` then shows "paid for SENDER" at the receiver, or "CODE: MESSAGE" of a refusal at the sender.
//
// The queue from one partition to another is a *pair*. If its next message cannot be delivered, as with 0 cents, the
// pair *stops*. An operator can then *return* that message, which the sender handles like a refusal.
//
// The *relay* is the process that carries messages, and `services.deliver()` runs it. Some tests send its calls by
// hand. `quorate.route` tells the sender how many partitions the receiver has, and `quorate.batch` reads the waiting
// messages. `quorate.deliver` gives them to the receiver, and `quorate.acknowledge` takes the result to the sender.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { command, Refusal, t } from "quorate";
import { partitionOf, Services, simulate } from "quorate/test";
import { inRepository } from "./cli.ts";
import orders from "./modules/orders.ts";
import bank from "./modules/partitioned.ts";
import pings from "./modules/pings.ts";

/** The largest id of an order, which a `number` could not hold. */
const LARGE = 2n ** 64n - 1n;

/** Starts a sender with this name, and the receiver `billing`. Both run the same module. */
async function start(sender = "orders") {
  const services = new Services();
  const shop = await services.add(sender, orders, { module: "orders", partitions: 2 });
  const billing = await services.add("billing", orders, { module: "orders", partitions: 3 });
  return { services, shop, billing };
}

// Replays tests/messages.json. sim/tests/sim/partitions.rs runs the same steps with the template in Rust.
test("calls give the same answers and stored bytes as in Rust", async () => {
  const sims = [
    await simulate(bank, { module: "partitioned" }),
    await simulate(bank, { module: "partitioned" }),
  ];
  const steps = JSON.parse(readFileSync("tests/messages.json", "utf8"));
  // Marks (the random ids of messages) and times have 16 digits. They depend on the position in the log, so they
  // differ from those in the file.
  const VARYING = /[0-9a-f]{16}/g;
  // Maps each such value of the file to the one of this run. `translate` applies that to the file's JSON.
  const ourValues = new Map<string, string>();
  const translate = (json: unknown) =>
    JSON.stringify(json).replace(VARYING, (theirs) => ourValues.get(theirs) ?? theirs);
  // Learns the values that appear for the first time. They come in the same order in both results.
  const learnValues = (ourResult: string, resultInFile: unknown) => {
    const ours = ourResult.match(VARYING) ?? [];
    const inFile = JSON.stringify(resultInFile).match(VARYING) ?? [];
    for (const [at, theirs] of inFile.entries()) {
      if (!ourValues.has(theirs)) ourValues.set(theirs, ours[at] ?? "");
    }
  };
  const decodeUtf8 = (bytes: string) => Buffer.from(bytes, "latin1").toString();
  const storedJson = async (sim: (typeof sims)[0]) => {
    const entries = await sim.data();
    return JSON.stringify(entries.map((entry) => entry.map(decodeUtf8)));
  };
  // A step is a `call` or a `query` with its result `ok` or its error, or it lists the stored `data`.
  for (const { partition, call, query, data, ok, code, error } of steps) {
    const sim = sims[partition - 1] as (typeof sims)[0];
    const kind = call ? "call" : "query";
    const result = data ? storedJson(sim) : sim.send(kind, translate(call ?? query));
    if (code !== undefined) {
      await assert.rejects(result, { code, message: error });
      continue;
    }
    const expected = data ?? ok;
    learnValues(await result, expected);
    assert.equal(await result, translate(expected));
  }
});

test("keys have the partitions of the golden cases", () => {
  const golden = JSON.parse(readFileSync(inRepository("guest-sdk/tests/golden/partitions.json"), "utf8"));
  for (const { key, partitions } of golden) {
    for (const [count, partition] of Object.entries(partitions))
      assert.equal(partitionOf(key, Number(count)), partition);
  }
});

test("a refusal undoes the handler, and comes back to the sender", async () => {
  const { services, shop, billing } = await start();
  await shop.call.buy({ order: LARGE, cents: 10 });
  await shop.call.buy({ order: 7n, cents: 9000 });
  assert.equal(await services.waiting(), 2);
  await services.deliver();
  assert.equal(await billing.query.state(LARGE), "paid for orders");
  assert.equal(await billing.query.state(7n), undefined);
  assert.equal(await shop.query.state(7n), "1: above the limit");
});

test("each handler of a batch has a time of its own", async () => {
  const services = new Services();
  const pinger = await services.add("pinger", pings, { module: "pings" });
  for (let round = 0; round < 2; round++) {
    await pinger.call.send(Array.from({ length: 40 }, (_, at) => at % 2 === 0));
    await services.deliver();
  }
  assert.equal(await pinger.query.times(), 2 * 41);
});

test("a trap stops the pair after the messages before it, and a full outbox refuses", async () => {
  const { services, shop, billing } = await start();
  // The three messages fill the outbox. The second one traps, so it stays there, and the third waits behind it.
  for (const cents of [1, 0, 1]) await shop.call.buy({ order: 7n, cents });
  await assert.rejects(shop.call.buy({ order: 7n, cents: 1 }), { code: Refusal.OUTBOX_FULL });
  await assert.rejects(
    services.deliver(),
    /have stopped: billing \d of 3 traps at message 2 \(charge\): .*panicked/,
  );
  // The log lines of the receiver are there before any further call.
  assert.equal(billing.partitions.flatMap(({ logs }) => logs)[0]?.text, "charging 1");
  assert.equal(await billing.query.state(7n), "paid for orders");
  assert.equal(await services.waiting(), 2);
});

test("a message for an unknown service stops its pair, until the test adds that service", async () => {
  const services = new Services();
  const shop = await services.add("orders", orders, { module: "orders" });
  await shop.call.buy({ order: 7n, cents: 1 });
  await assert.rejects(services.deliver(), /the relay knows no service billing/);
  const billing = await services.add("billing", orders, { module: "orders" });
  await services.deliver();
  assert.equal(await billing.query.state(7n), "paid for orders");
});

test("a refusal is sent again while the outbox is full", async () => {
  const { services, shop } = await start();
  // The first message is refused. `onRefused` repeats it while all three still wait, so the outbox must take a fourth.
  for (const cents of [10_000, 1, 1]) await shop.call.buy({ order: 7n, cents });
  await services.deliver();
  assert.equal(await services.waiting(), 0);
});

test("a field that the handler does not know stops the pair, unless it is null", async () => {
  const sim = await simulate(orders, { module: "orders" });
  const deliver = async (note: unknown) => {
    // This is the first delivery, so no message precedes it (`after`), and no operator has skipped or returned one.
    const delivery = {
      from: { service: "orders", partition: 1 },
      to: { service: "billing", partition: 1, count: 1 },
      after: { number: 0, mark: "", refused: 0 },
      skip: 0,
      return: 0,
      messages: [{ name: "charge", mark: "a", time: 1, body: { order: 7, cents: 1, note } }],
    };
    return JSON.parse(await sim.send("call", JSON.stringify({ "quorate.deliver": delivery }))).stopped;
  };
  assert.match(await deliver("urgent"), /unknown field `note`/);
  assert.equal(await deliver(null), null);
});

test("messages for the former partitions of a receiver are returned without it", async () => {
  const sim = await simulate(orders, { module: "orders" });
  const send = async (name: string, args: object) =>
    JSON.parse(
      await sim.send("call", JSON.stringify({ [`quorate.${name}`]: { service: "billing", ...args } })),
    );
  await sim.call.buy({ order: 7n, cents: 1 });
  // The message is queued for the receiver's only partition. Then the receiver has two, so that choice may be wrong.
  // The sender stops until an operator returns the messages up to number 1, without asking the receiver.
  await send("route", { count: 1, limit: 1 });
  assert.match((await send("route", { count: 2, limit: 1 })).stopped, /now has 2 partitions/);
  await send("return", { partition: 1, "up-to": 1, "without-receiver": true });
  assert.match(`${await sim.query.state(7n)}`, /an operator has returned/);
  const { count, stopped } = await send("route", { count: 2, limit: 1 });
  assert.deepEqual({ count, stopped }, { count: 2, stopped: null });
});

test("a sender that the handler does not name stops the pair", async () => {
  const { services, shop } = await start("stranger");
  await shop.call.buy({ order: 7n, cents: 1 });
  await assert.rejects(services.deliver(), /does not accept the sender stranger/);
});

test("only the relay carries messages, and users reach no reserved call", async () => {
  const sim = await simulate(orders, { module: "orders" });
  // By default, only the client with the name "relay" may carry messages.
  const route = '{"quorate.route":{"service":"billing","count":1,"limit":1}}';
  const relay = await sim.session({ "quorate.client": "relay" });
  const other = await sim.session({ "quorate.client": "a" });
  await assert.rejects(other.send("call", route), { code: Refusal.FORBIDDEN });
  await assert.rejects(sim.asUser("ann").send("query", '{"quorate.place":null}'), {
    code: Refusal.FORBIDDEN,
  });
  assert.match(await relay.send("call", route), /"count":1/);
});

test("a sequence gives only the numbers of its partition", async () => {
  const { billing } = await start();
  for (const [at, partition] of billing.partitions.entries()) {
    for (let left = 5; left > 0; left--) assert.equal(partitionOf(await partition.call.nextId(), 3), at + 1);
  }
});

test("new UUIDs belong to their partition", async () => {
  const { billing } = await start();
  for (const [at, partition] of billing.partitions.entries()) {
    for (let left = 3; left > 0; left--) {
      for (const id of await partition.call.newUuids()) assert.equal(partitionOf(id, 3), at + 1);
    }
  }
});

test("init knows the place, and without one it keeps the cluster from becoming a partition", async () => {
  // A cluster's *place* says which partition of which service it is. `init` stores its argument as the state of the
  // orders 1 to 4, but only for the orders that its partition owns.
  const options = { module: "orders", argument: "old\0é" };
  const shop = await new Services().add("orders", orders, { ...options, partitions: 3 });
  for (const order of [1n, 2n, 3n, 4n]) assert.equal(await shop.query.state(order), options.argument);
  const data = await Promise.all(shop.partitions.map((partition) => partition.data()));
  assert.equal(data.flat().filter(([key]) => key.startsWith("states")).length, 4);

  // A single cluster has stored all four, so it cannot become one of two partitions.
  const place = '{"quorate.place":{"service":"orders","partition":1,"count":2}}';
  await assert.rejects((await simulate(orders, options)).send("call", place), { code: Refusal.WRONG_PLACE });
});

test("a handler has the fuel for as many rows as a command", async () => {
  const services = new Services();
  const shop = await services.add("orders", orders, { module: "orders" });
  const billing = await services.add("billing", orders, { module: "orders" });
  await shop.call.buy({ order: 7n, cents: 2000 });
  await services.deliver();
  assert.equal(await billing.query.state(7n), "paid for orders");
});

test("a receiver that has taken a returned message takes none twice", async () => {
  const shop = await simulate(orders, { module: "orders" });
  const billing = await simulate(orders, { module: "orders" });
  const send = async (sim: typeof shop, name: string, args: object) => {
    const kind = name === "batch" ? "query" : "call";
    return JSON.parse(await sim.send(kind, JSON.stringify({ [`quorate.${name}`]: args })));
  };
  const to = { service: "billing", partition: 1 };
  // Reads a batch and delivers it. Returns the arguments for `acknowledge`. `pair.done` names the last message that has
  // left the sender's queue, after which the batch begins. The limit of 9 messages is arbitrary.
  const deliver = async () => {
    const { pair, messages } = await send(shop, "batch", { ...to, limit: 9 });
    const from = { service: "orders", partition: 1 };
    const batch = { from, to: { ...to, count: 1 }, after: pair.done, skip: 0, return: 0, messages };
    const delivered = await send(billing, "deliver", batch);
    return { ...to, after: pair.done, limit: 9, ...delivered };
  };
  await send(shop, "route", { service: "billing", count: 1, limit: 9 });
  for (const cents of [1, 2, 9000]) await shop.call.buy({ order: 7n, cents });
  // The receiver takes all three, but the acknowledgement is lost. An operator then returns the first message without
  // asking the receiver. The next acknowledgement reveals the conflict, which stops the pair.
  await deliver();
  await send(shop, "return", { ...to, "up-to": 1, "without-receiver": true });
  const { stopped } = await send(shop, "acknowledge", await deliver());
  assert.match(stopped, /^the receiver is back.* 1 to 1 were given up without the receiver/);
  // The operator resumes the pair. The sender learns that the receiver has handled all three, and refused the third.
  await send(shop, "resume", to);
  const { done, waiting } = await send(shop, "acknowledge", await deliver());
  assert.equal(done.number, 3);
  assert.equal(waiting, 0);
  assert.equal(await shop.query.state(7n), "1: above the limit");
});

test("used data cannot become a partition, and a deployment does not lose waiting messages", async () => {
  const sim = await simulate(orders, { module: "orders" });
  await sim.call.buy({ order: 7n, cents: 1 });
  const place = '{"quorate.place":{"service":"orders","partition":1,"count":2}}';
  await assert.rejects(sim.send("call", place), { code: Refusal.WRONG_PLACE });
  // The bank has no outbox for the charge that still waits.
  await assert.rejects(sim.upgrade(bank, { module: "partitioned" }), /billing\/charge/);
});

test("a key is a string or an integer that is always there", () => {
  const args = {
    maybe: t.string().optional(),
    price: t.number(),
    at: t.timestamp(),
    order: t.object({ id: t.u64() }),
  };
  for (const key of ["maybe", "price", "at", "order", "other", ""]) {
    assert.throws(() => command({ args, key, handler() {} }), /must name a string or an integer/);
  }
  assert.deepEqual(command({ args, key: "order.id", handler() {} }).key?.path, ["order", "id"]);
});
