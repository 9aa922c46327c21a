// Tests deployments that would lose data, and their remedies.
//
// modules/board-2.ts renames most collections of modules/board-1.ts. The argument of its migration selects a mistake:
// "forgetful" ends the migration early, and "twice" renames two collections to the same name.

import assert from "node:assert/strict";
import { test } from "node:test";
import { simulate } from "quorate/test";
import board1 from "./modules/board-1.ts";
import board2 from "./modules/board-2.ts";

/** Starts the first version of the board, with data in all its collections. */
async function filled() {
  const sim = await simulate(board1, { module: "board-1" });
  await sim.call.fill();
  return sim;
}

test("a refusal names each place that is not dropped, its row, and a remedy in TypeScript", async () => {
  const upgraded = (await filled()).upgrade(board2, { module: "board-2", argument: "forgetful" });
  const refusal = await upgraded.then(() => "", String);
  // The refusal has an indented line for each collection or field that would be lost. Only the card with
  // the key 12 has a remark.
  assert.deepEqual(refusal.match(/(?<=^ {2})\S+(?=:)/gm), ["ids", "cards.remark", "mails"]);
  assert.match(
    refusal,
    /renameFrom\(cx, "ids"\).*at the key 12\n.*\.storedAs\("remark"\).*dropped: \["cards.remark"\]/s,
  );
});

test("a rename overwrites nothing", async () => {
  const upgraded = (await filled()).upgrade(board2, { module: "board-2", argument: "twice" });
  await assert.rejects(upgraded, /ids would overwrite data of numbers/);
});

test("sequences, items, jobs and timers can be renamed", async () => {
  const accept = ["cards", "mails"];
  const sim = await (await filled()).upgrade(board2, { module: "board-2", accept });
  // `look` returns the next number of the sequence, the item, and the payload of the job. `fill` has already
  // taken the number 1.
  assert.deepEqual(await sim.call.look(), [2, "onwards", "hello"]);
  // No data is left under an old name. A stored key begins with the name of its collection.
  const names = (await sim.data()).map(([key]) => key.split("\0")[0]);
  assert.deepEqual([...new Set(names)], ["letters", "numbers", "slogan"]);
  // `look` has cancelled the timer 11. The timer 12 (0x0c) repeats under its new name.
  await sim.advance(1500);
  assert.deepEqual(
    (await sim.timers()).map(({ key }) => key),
    ["deadlines\0\0\0\0\0\0\0\0\x0c"],
  );
});
