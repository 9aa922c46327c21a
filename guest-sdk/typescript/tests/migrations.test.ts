// Tests that a migration does not depend on where its steps end, and which changes of a finished one need consent.

import assert from "node:assert/strict";
import { test } from "node:test";
import { simulate } from "quorate/test";
import deployed from "./modules/fees-deployed.ts";
import merged from "./modules/fees-merged.ts";
import tidied from "./modules/fees-tidied.ts";
import first from "./modules/invoices-1.ts";
import second from "./modules/invoices-2.ts";

/** More rows than one step can visit. */
const MANY = 2000;

async function migrate(orders: number, argument: string) {
  const sim = await simulate(first, { module: "invoices-1" });
  await sim.call.fill(orders);
  return sim.upgrade(second, { module: "invoices-2", argument });
}

test("a migration that keeps state between rows is refused with ten rows", async () => {
  for (const argument of ["sum", "list", "top level", "early read"]) {
    await assert.rejects(migrate(10, argument), /depends on where the steps end.*in an item/, argument);
  }
});

test("a sum and a counter in the store outlast the steps", async () => {
  const sim = await migrate(MANY, "stored");
  assert.deepEqual([await sim.query.total(), await sim.query.distinct(0)], [MANY, MANY]);
});

test("the steps share their time, and continue their random numbers", async () => {
  const { query } = await migrate(MANY, "random");
  assert.deepEqual([await query.distinct(0), await query.distinct(1), await query.distinct(2)], [MANY, 1, 1]);
});

test("a finished conversion needs consent only if its results have changed", async () => {
  const sim = await simulate(deployed, { module: "fees-deployed" });
  const merging = sim.upgrade(merged, { module: "fees-merged" });
  await assert.rejects(
    merging,
    /unrun-migration-1: the row upgrade of upgraded to state version 2 has changed/,
  );
  await assert.rejects(merging, /unrun-migration-2: the migration from state version 2 has changed/);
  await sim.upgrade(tidied, { module: "fees-tidied" });
});
