// Tests a command that yields, and migrations of a table that has had a row upgrade.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { simulate } from "quorate/test";
import second from "./modules/tasks-2.ts";
import third from "./modules/tasks-3.ts";

/** More rows than the share of one operation. */
const ROWS = 3000;

test("a command yields, and timers do the rest", async () => {
  const sim = await simulate(second, { module: "tasks-2" });
  await sim.call.fill(ROWS);
  const count = await sim.query.count();
  assert.ok(count > 0 && count < ROWS, `${count}`);
  await sim.advance(1000);
  assert.equal(await sim.query.count(), ROWS);
});

test("only a module that uses shouldYield has the export that older nodes refuse", () => {
  // The name of an export follows its length, unlike the same word in the module's source.
  const yields = (name: string) => readFileSync(`target/tests/${name}.wasm`).includes("\x0equorate_yields");
  assert.deepEqual([yields("tasks-2"), yields("tasks-3")], [true, false]);
});

test("each method splits a table that has had a row upgrade", async () => {
  const commands = Array.from({ length: ROWS }, (_, id) => `run ${id}`);
  for (const argument of ["", "map", "table"]) {
    const sim = await simulate(second, { module: "tasks-2" });
    await sim.call.fill(ROWS);
    await sim.advance(1000);
    const split = await sim.upgrade(third, { module: "tasks-3", argument, accept: ["tasks.command"] });
    assert.deepEqual(await split.query.commands(), commands);
  }
});
