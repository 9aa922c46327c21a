// The program in TypeScript for repeats.rs.
//
// For each byte of standard input, it sends 45 commands that add 1, and prints the total that each returns. They
// cover each way in which a client recognises a repeat.

import { readSync } from "node:fs";
import { Counter } from "./client";

async function main(): Promise<void> {
  const counter = new Counter(process.argv.slice(2));
  while (readSync(0, new Uint8Array(1)) > 0) {
    // A command with such a long timeout gets an idempotency key, and the others get only numbers.
    // With `ordered: false`, a command may overtake others of this client.
    for (const options of [{}, { ordered: false }, { timeout: 300_000 }]) {
      const add = async () => console.log(String(await counter.add(1n, options)));
      // Five commands one after another, and then ten at once.
      for (let count = 0; count < 5; count++) await add();
      await Promise.all(Array.from({ length: 10 }, add));
    }
  }
}
main();
