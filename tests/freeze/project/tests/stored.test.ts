// The module answers and stores what it did in its release. `cargo xtask freeze` writes stored.txt.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { Refusal } from "quorate";
import { type ModuleOptions, SimulationError, simulate, Trap } from "quorate/test";
import depot, { deliveries, NoParcel, news } from "../src/module.ts";

const TIME = 1_735_689_600_000;

/** Returns the result of each step, and the keys and timers that it has changed. */
async function transcript(first: ModuleOptions, second?: ModuleOptions): Promise<string[]> {
  const sim = await simulate(depot, { ...first, seed: 1, time: TIME, argument: "ü" });
  // Each log entry takes a microsecond, and a larger module needs more entries. Refused commands make up for that.
  const catchUp = async (micros: number) => {
    while (Math.round(1000 * (sim.time - TIME)) < micros) await assert.rejects(sim.call.leave(), Refusal);
  };
  await catchUp(60);
  const worker = await sim.session({ drive: "v1", "work-slots": "2" });
  const shown = (bytes: string) =>
    bytes.replace(/[^ -~]/g, (char) => `\\x${char.charCodeAt(0).toString(16).padStart(2, "0")}`);
  const lines: string[] = [];
  let before: string[] = [];
  const record = async (step: string) => {
    const data = (await sim.data()).map(([key, value]) => shown(`${key} = ${value}`));
    const timers = await sim.timers();
    const after = [...data, ...timers.map(({ key, due }) => shown(`${key} at ${Math.floor(due / 1000)} s`))];
    lines.push(shown(step));
    lines.push(...before.filter((line) => !after.includes(line)).map((line) => `  - ${line}`));
    lines.push(...after.filter((line) => !before.includes(line)).map((line) => `  + ${line}`));
    before = after;
  };
  const send = async (step: "call" | "query", ...payloads: string[]) => {
    for (const payload of payloads) await record(`${payload} -> ${await worker.send(step, payload)}`);
  };

  const ann = sim.asUser("ann", { role: "staff" });
  await record(`users send ${await ann.call.sendParcel({ code: 9 })} ${await ann.call.sendParcel()}`);
  await send("call", '{"post":{}}', '{"deliver":1}', ...Array(5).fill('{"deliver":3}'));
  await send("call", '{"end":{"job":1,"error":"no road"}}', '{"end":{"job":2,"error":"no fuel"}}');
  if (second) {
    await sim.upgrade(depot, second);
    // A deployment starts the leases of jobs again, by a timer that takes a few steps.
    for (let step = 0; step < 5; step++) await sim.advance(0);
  }
  await catchUp(150);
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
  return lines;
}

const released = () => readFileSync("stored.txt", "utf8").split("\n");

test("the module answers and stores as in its release", async () => {
  const lines = await transcript({});
  if (process.env.QUORATE_FREEZE) writeFileSync("stored.txt", lines.join("\n"));
  assert.deepEqual(lines, released());
});

// This compiles a second runtime, so only the long tests ask for it.
if (process.env.QUORATE_REPLACE_RELEASED) {
  test("the new build and the released one continue with the data of the other", async () => {
    const old = { module: "released.wasm" };
    assert.deepEqual(await transcript(old, {}), released());
    assert.deepEqual(await transcript({}, old), released());
  });
}
