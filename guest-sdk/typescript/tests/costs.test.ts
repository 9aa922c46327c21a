// Guards the fuel of rows and ranges. The runtime falls back to slower code without a sign, so only fuel shows that a
// quick path is lost. modules/costs.ts has the tables, each with 20 rows.
//
// Fuel repeats exactly. Each limit is in thousands, and about a tenth above the fuel that is needed.

import assert from "node:assert/strict";
import { test } from "node:test";
import { simulate } from "quorate/test";
import { assertFuel } from "./fuel.ts";
import costs, { type Variety } from "./modules/costs.ts";

const COPY_LIMITS: Record<Variety, number> = {
  integers: 250,
  strings: 270,
  floats: 330,
  longFloats: 400,
  bigints: 430,
  timestamps: 330,
  booleans: 250,
  uuids: 390,
  enums: 270,
  unions: 750,
  records: 860,
  tuples: 390,
  arrays: 520,
  present: 270,
  absent: 260,
  longNames: 270,
  accents: 550,
  chinese: 590,
  escapes: 690,
  longText: 1840,
  bytes: 1140,
  json: 1230,
  versioned: 280,
};

async function filled() {
  const sim = await simulate(costs, { module: "costs" });
  await sim.call.fill();
  return sim;
}

function assertWithin(fuel: number, limit: number, what: string): void {
  assertFuel(fuel <= 1000 * limit, `${what}: ${fuel} fuel, but the limit is ${1000 * limit}`);
}

test("reading and writing each kind of row stays within its fuel", async () => {
  const sim = await filled();
  for (const [variety, limit] of Object.entries(COPY_LIMITS)) {
    await sim.call.copy(variety);
    assertWithin(sim.fuel, limit, variety);
  }
});

test("patches, pages and loops stay within their fuel", async () => {
  const sim = await filled();
  await sim.call.patch();
  assertWithin(sim.fuel, 1400, "patch");
  for (const [name, limit] of [
    ["page", 230],
    ["pageOfIndex", 280],
    ["loop", 340],
  ] as const) {
    await sim.query[name]();
    assertWithin(sim.fuel, limit, name);
  }
});

test("a timer that fires stays within its fuel", async () => {
  const sim = await simulate(costs, { module: "costs" });
  await sim.call.expire();
  await sim.advance(2000);
  assert.ok(sim.fuel > 0, "the timer has fired");
  assertWithin(sim.fuel, 28, "timer");
});
