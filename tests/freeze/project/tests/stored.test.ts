// Tests that a newer library gives the same answers, and stores the same bytes, as the one of a past release.
//
// Each release keeps a copy of this project. The tests run fixed steps in the simulator, and compare their *transcript*
// with stored.txt. `cargo xtask freeze` writes that file at the release, by setting `QUORATE_FREEZE`.
//
// `oneCluster` has the steps for a single cluster. `partitions` has those for several clusters that exchange messages,
// which a *relay* carries between them. The commands and their values are arbitrary.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { Refusal } from "quorate";
import {
  type ModuleOptions,
  partitionOf,
  Services,
  type Simulation,
  SimulationError,
  simulate,
  Trap,
} from "quorate/test";
import depot, { deliveries, NoParcel, news, prints } from "../src/module.ts";
import oldShop from "./modules/old-shop.ts";
import shop, { mails } from "./modules/shop.ts";

/** The time at which each simulation starts: 2025-01-01, in milliseconds since the Unix epoch. */
const TIME = 1_735_689_600_000;

/** The result of each step, and the keys and timers that it has changed. */
class Transcript {
  readonly lines: string[] = [];
  private before: string[] = [];

  record(step: string, after: string[]): void {
    this.lines.push(step);
    this.lines.push(...this.before.filter((line) => !after.includes(line)).map((line) => `  - ${line}`));
    this.lines.push(...after.filter((line) => !this.before.includes(line)).map((line) => `  + ${line}`));
    this.before = after;
  }
}

/** Escapes each character that is not printable ASCII. */
function shown(bytes: string): string {
  return bytes.replace(/[^ -~]/g, (char) => `\\x${char.charCodeAt(0).toString(16).padStart(2, "0")}`);
}

/** Hides the random ids of messages, the keys of jobs, and times in microseconds. They depend on log indexes. */
function masked(line: string): string {
  return line.replace(/\b([0-9a-f]{16}){1,2}\b/g, (digits) => `<${digits.length} digits>`);
}

/** Returns a line for each key and each timer. */
async function stored(sim: Pick<Simulation<never, never>, "data" | "timers">): Promise<string[]> {
  const data = (await sim.data()).map(([key, value]) => `${key} = ${value}`);
  const timers = (await sim.timers()).map(({ key, due }) => `${key} at ${Math.floor(due / 1000)} s`);
  return [...data, ...timers].map(shown);
}

/** Begins with the build `first` of the module, and deploys `second` midway. `{}` is the build with the new library. */
async function transcript(first: ModuleOptions, second?: ModuleOptions): Promise<string[]> {
  return [...(await oneCluster(first, second)), ...(await partitions(first, second))];
}

async function oneCluster(first: ModuleOptions, second?: ModuleOptions): Promise<string[]> {
  const sim = await simulate(depot, { ...first, seed: 1, time: TIME, argument: "ü" });
  // All builds must store the same times. But each log entry advances the clock by a microsecond, and deploying a
  // larger build takes more entries. So after each deployment, the test moves the clock to a fixed number of
  // microseconds after `TIME`. It repeats `leave`, which is refused without a session, and so stores nothing.
  const advanceClockTo = async (micros: number) => {
    while (Math.round(1000 * (sim.time - TIME)) < micros) await assert.rejects(sim.call.leave(), Refusal);
  };
  await advanceClockTo(60);
  const worker = await sim.session({ drive: "v1", "work-slots": "2" });
  const written = new Transcript();
  const record = async (step: string) => written.record(shown(step), await stored(sim));
  const send = async (step: "call" | "query", ...payloads: string[]) => {
    for (const payload of payloads) await record(`${payload} -> ${await worker.send(step, payload)}`);
  };

  const ann = sim.asUser("ann", { role: "staff" });
  await record(`users send ${await ann.call.sendParcel({ code: 9 })} ${await ann.call.sendParcel()}`);
  await send("call", '{"post":{}}', '{"deliver":1}', ...Array(5).fill('{"deliver":3}'));
  await send("call", '{"end":{"job":1,"error":"no road"}}', '{"end":{"job":2,"error":"no fuel"}}');
  if (second) {
    await sim.upgrade(depot, second);
    // After a deployment, a timer restarts the leases of the jobs. Let it fire a few times, so that it finishes.
    for (let step = 0; step < 5; step++) await sim.advance(0);
  }
  await advanceClockTo(150);
  await send("call", '{"end":{"job":3}}', '"tidy"');
  const { next } = await ann.query.parcels({ owner: "ann" });
  await send("query", JSON.stringify({ parcels: { owner: "ann", after: next } }), '{"job":2}', '"summary"');

  await assert.rejects(sim.query.parcels({ owner: "bob" }), NoParcel);
  await assert.rejects(ann.query.parcels({ owner: "bob" }), { code: Refusal.FORBIDDEN });
  await assert.rejects(sim.call.sendParcel({ code: 10 }), { code: Refusal.NOT_UNIQUE });
  await assert.rejects(sim.call.leave(), (error) => !(error instanceof Trap || error instanceof SimulationError));
  const jobs = await worker.receive(deliveries);
  await record(`requests ${jobs.map(({ id, attempt }) => `${id}/${attempt}`)} ${await worker.receive(news)}`);
  await sim.advance(70_000);
  await record("70 s pass");
  await worker.expire();
  await (await sim.session()).close();
  await (await sim.session()).call.leave();
  await record("sessions end");
  assert.ok(sim.time > TIME && sim.fuel >= 0 && sim.logs.length === 0);
  return written.lines;
}

/** The partition keys are names of shelves: "bob" is in partition 1, and "ann" and "nobody" are in partition 2. */
async function partitions(first: ModuleOptions, second?: ModuleOptions): Promise<string[]> {
  const services = new Services(1);
  const depots = await services.add("depot", depot, { ...first, time: TIME, partitions: 2 });
  const office = await services.add("office", depot, { ...first, time: TIME });
  const all = [...depots.partitions, ...office.partitions];
  const sim = depots.partition(partitionOf("bob", 2));
  const written = new Transcript();
  const record = async (step: string) => {
    const lines = [];
    for (const [index, cluster] of all.entries()) {
      lines.push(...(await stored(cluster)).map((line) => `${index + 1}: ${masked(line)}`));
    }
    written.record(masked(shown(step)), lines);
  };
  const send = async (step: "call" | "query", ...payloads: string[]) => {
    for (const payload of payloads) await record(`${payload} -> ${await sim.send(step, payload)}`);
  };
  const sendMessages = async () => {
    await send("call", ...["ann", "nobody"].map((to) => `{"move":{"from":"bob","to":"${to}","count":2}}`));
    await depots.call.move({ from: "ann", to: "bob", count: 4 });
    await sim.asUser("bob").call.complain();
    await send("query", '{"quorate.outbox":null}', '{"quorate.inbox":null}');
  };
  await record("the services start");

  // The first messages wait until the sender learns how many partitions the receiver has. The later ones go straight
  // into the queue for their partition.
  await sendMessages();
  await services.deliver();
  await record("the relay delivers");
  await sendMessages();
  await send("query", '{"quorate.batch":{"service":"self","partition":2,"limit":10}}', '{"quorate.place":null}');
  await send("call", ...Array(4).fill('{"label":{"shelf":"bob"}}'));
  if (second) {
    for (const cluster of all) await cluster.upgrade(depot, second);
    for (let step = 0; step < 5; step++) await services.advance(0);
  }
  await services.deliver();
  await record("the relay delivers");
  // The code is `Refusal.WRONG_PARTITION`.
  await assert.rejects(sim.query.stock("ann"), { code: 0xffff000e });
  // Each of the two calls of `sendMessages` has moved 2 to ann. A move adds to its receiver, and takes nothing away.
  assert.equal(await depots.partition(2).asVisitor().query.stock("ann"), 4);

  // A worker gets the four print jobs that `label` has submitted, and reports each kind of outcome.
  const worker = await sim.session({ "work-on": "prints", "work-slots": "4", "quorate.client": "printer" });
  await record("a worker comes");
  for (const report of [
    '{"job":1,"outcome":"done","result":{"pages":3}}',
    '{"job":2,"outcome":"done","result":{"pages":4},"later":true,"error":"not now"}',
    '{"job":3,"outcome":"given-up","error":"no printer"}',
    '{"job":4,"outcome":"running"}',
    '{"job":4,"outcome":"failed","error":"no paper"}',
  ]) {
    await record(`${report} -> ${await worker.send("call", `{"quorate.jobs.prints":${report}}`)}`);
  }
  await worker.close();
  await services.advance(1_810_000);
  await record("half an hour passes");
  await record(`a worker does ${JSON.stringify(await sim.work(prints, () => ({ pages: 5 })))}`);

  // `next` marks the end of the first page of labels. Passing it as `until` reads the labels up to that point again.
  const { next } = await sim.query.labels({});
  const page = JSON.stringify({ labels: { until: next } });
  return [...written.lines, `${page} -> ${await sim.send("query", page)}`];
}

/** Upgrades the rows of a shop, corrects them, and splits the service. "bob" is in partition 1, and "ann" in 2. */
async function split(): Promise<string[]> {
  const written = new Transcript();
  const record = async (step: string, sim: Parameters<typeof stored>[0]) =>
    written.record(masked(shown(step)), (await stored(sim)).map(masked));

  const old = await simulate(oldShop, { module: "old-shop", seed: 1, time: TIME });
  await old.call.fill();
  const sim = await old.upgrade(shop, { module: "shop" });
  await record("the second version is active", sim);
  await sim.advance(1000);
  await record("the rows are converted, the staged index is full, and the removed one is gone", sim);
  for (const command of [
    '{"review":{"author":"ann","at":"2026-03-01T09:30:00.123456789Z","stars":5,"text":""}}',
    '{"review":{"author":"ann","at":"9999-12-31T23:59:59.999999Z","stars":3,"text":"late"}}',
    '{"review":{"author":"ann","at":2,"stars":3,"text":"E-Mail-Adresse, Wi-Fi 1.5"}}',
    '{"review":{"author":"ann","at":1,"stars":4,"text":"کریمی ヤマダ צה״ל می\\u200cروم Қ"}}',
  ]) {
    await record(`${command} -> ${await sim.send("call", command)}`, sim);
  }
  await sim.operator.patch("orders", "1", '{"note":"İstanbul çay"}');
  await sim.operator.set("prices", "coffee", "3");
  await sim.operator.delete("orders", "2");
  await record("an operator corrects rows", sim);

  await record(`prices are raised: ${await sim.call.raisePrices()}`, sim);
  for (const customer of ["ann", "bob"]) await sim.call.place({ customer, cents: 1 });
  await sim.work(mails, () => Promise.reject(new Error("no stamp")));
  await record("two jobs fail", sim);
  await sim.operator.retry("mails", 1n);
  await sim.operator.discard("mails", 2n);
  await record("an operator retries the first job, and discards the second", sim);

  // Record the first two pages of a search and of the groups, so that the transcript has their cursors.
  const found = await sim.query.find({ text: "green te", after: null });
  const days = await sim.query.days({ after: null });
  for (const query of [
    { find: { text: "green te", after: null } },
    { find: { text: "green te", after: found.next } },
    { find: { text: "weiss dr", after: null } },
    { reviews: { author: "ann", text: "やまだ كريمي" } },
    { reviews: { author: "ann", text: "wifi email" } },
    { reviews: { author: "ann", text: "leary" } },
    { reviews: { author: "bob", text: "leary" } },
    { days: { after: null } },
    { days: { after: days.next } },
    "groups",
  ]) {
    // A cursor is not random, so it needs no mask.
    const payload = JSON.stringify(query);
    written.lines.push(shown(`${payload} -> ${await sim.send("query", payload)}`));
  }

  const services = new Services(1);
  const shops = await services.add("shop", shop, { module: "shop", time: TIME });
  const first = await shops.call.place({ customer: "ann", cents: 250 });
  await shops.call.place({ customer: "bob", cents: 50 });
  await shops.partition(1).call.announce({ text: "tea" });
  await shops.call.review({ author: "ann", at: TIME, stars: 5, text: "good tea" });
  for (const number of [1, 2, 3]) await shops.call.issue({ number, cents: 10 * number });
  await record("a service is filled", shops.partition(1));
  await services.split(shops);
  assert.equal(await shops.query.cents({ id: first }), 250);
  for (const [index, partition] of shops.partitions.entries()) {
    await record(`partition ${index + 1} after a split`, partition);
    for (const query of ['"figures"', '{"search":{"text":"MÜ"}}', '"groups"']) {
      await record(`${query} -> ${await partition.send("query", query)}`, partition);
    }
  }
  // Only one of the partitions may store an order under this id.
  for (const customer of ["bob", "ann"]) {
    const code = await shops.call.adopt({ customer, id: 1000 }).catch((refusal: Refusal) => refusal.code);
    written.lines.push(`${customer} adopts an order: ${code ?? "stored"}`);
  }
  return written.lines;
}

test("row upgrades, totals, corrections and splits store the bytes of their release", async () => {
  const lines = await split();
  if (process.env.QUORATE_FREEZE) writeFileSync("split.txt", lines.join("\n"));
  assert.deepEqual(lines, readFileSync("split.txt", "utf8").split("\n"));
});

const released = () => readFileSync("stored.txt", "utf8").split("\n");

test("the module answers and stores as in its release", async () => {
  const lines = await transcript({});
  if (process.env.QUORATE_FREEZE) writeFileSync("stored.txt", lines.join("\n"));
  assert.deepEqual(lines, released());
});

// released.wasm is the module as its release has built it. Using it beside the new build compiles a second JavaScript
// runtime, so only the long tests ask for this test.
if (process.env.QUORATE_REPLACE_RELEASED) {
  test("the new build and the released one continue with the data of the other", async () => {
    const old = { module: "released.wasm" };
    assert.deepEqual(await transcript(old, {}), released());
    assert.deepEqual(await transcript({}, old), released());
  });
}
