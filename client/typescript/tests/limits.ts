// Checks that a number arrives unchanged, or that the call fails.
//
// values.rs starts it with the URL of a node. The module `shop` returns each command as its response.

import { rejects, deepStrictEqual as same } from "node:assert";
import { Shop } from "./shop";

async function main(): Promise<void> {
  const shop = new Shop(process.argv.slice(2));
  // `weigh` takes a float, so 1e16 passes although it is above 2 ** 53.
  same([await shop.open({ name: "a" }), await shop.weigh(1e16)], [{ name: "a" }, 1e16]);
  same(await shop.sum(18455751272964304953n), 18455751272964304953n);
  // Plain JavaScript can pass a `number` for a wide integer. From 2 ** 53 on, that may already have been rounded.
  const send = (amount: number) => shop.send({ amount: amount as unknown as bigint });
  same(await send(2 ** 53 - 1), { amount: 2n ** 53n - 1n });
  await rejects(send(2 ** 53), { type: "large-number", applied: "no" });
}
main();
