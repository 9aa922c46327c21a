// An unusual field slows only itself, and not its whole row. modules/fields.ts has the rows.

import { test } from "node:test";
import { simulate } from "quorate/test";
import { assertFuel } from "./fuel.ts";
import fields, { type Variety } from "./modules/fields.ts";

/** Returns a function that measures the fuel for reading and writing a row, without that of its command. */
async function meter(): Promise<(variety: Variety) => Promise<number>> {
  const sim = await simulate(fields, { module: "fields" });
  return async (variety) => {
    await sim.call.copy({ variety, times: 1 });
    const once = sim.fuel;
    await sim.call.copy({ variety, times: 11 });
    return (sim.fuel - once) / 10;
  };
}

test("one small unusual field adds only its own cost to a row", async () => {
  const fuelOf = await meter();
  const plain = await fuelOf("plain");
  // A row that the library converts as a whole costs far more than twice as much as a plain one.
  const limits: [Variety, number][] = [
    ["bytes", 1.5],
    ["json", 1.6],
    ["record", 1.4],
    ["recursive", 1.2],
    ["textOrNumber", 1.2],
    ["optional", 1.2],
    ["nullOrAbsent", 1.2],
    ["inheritedName", 1.55],
    ["foreignName", 1.2],
    ["tinyNumber", 1.85],
    ["leapDay", 1.2],
    ["hash", 2.1],
  ];
  for (const [variety, limit] of limits) {
    const ratio = (await fuelOf(variety)) / plain;
    assertFuel(ratio < limit, `${variety} costs ${ratio} times as much`);
  }
});

test("the 33rd field costs no more than the others", async () => {
  const fuelOf = await meter();
  const ratio = (await fuelOf("fields33")) / (await fuelOf("fields32"));
  assertFuel(ratio < 1.05, `${ratio}`);
});

test("a field that only the library converts costs the same in a wider row", async () => {
  const fuelOf = await meter();
  const inNarrowRow = (await fuelOf("overlapping")) - (await fuelOf("plain"));
  const inWideRow = (await fuelOf("overlapping33")) - (await fuelOf("fields33"));
  assertFuel(inWideRow < 1.1 * inNarrowRow, `${inWideRow} against ${inNarrowRow}`);
});
