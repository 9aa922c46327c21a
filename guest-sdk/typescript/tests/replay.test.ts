// Tests `replay` with a file of `quorate replay save` that Biome has formatted. Later releases must read it too.
// sim/tests/sim/replay.rs tests the rules of a replay.

import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { replay, SimulationError, Trap } from "quorate/test";

const FILE = "tests/replay.json";

test("a saved call fails with its exception, and passes with the fix", async () => {
  await assert.rejects(replay(FILE, { module: "shares" }), (error) => {
    assert.ok(error instanceof Trap);
    assert.match(error.message, /division by zero/i);
    return true;
  });
  const { writes } = await replay(FILE, { module: "shares-fixed" });
  assert.deepEqual(writes, [{ key: ["stock", "cake"], value: { count: 2n ** 60n } }]);
});

test("a row that the file lacks fails the test", async () => {
  const file = join(mkdtempSync("target/replay-"), "pie.json");
  writeFileSync(file, readFileSync(FILE, "utf8").replace('"cake"', '"pie"'));
  await assert.rejects(replay(file, { module: "shares-fixed" }), (error) => {
    assert.ok(error instanceof SimulationError);
    assert.match(error.message, /the row `stock "pie"`, which the file lacks/);
    return true;
  });
});

test("a missing file fails the test", () => assert.rejects(replay("none.json"), /cannot read none.json/));
