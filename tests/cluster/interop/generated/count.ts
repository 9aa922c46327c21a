// Adds 1 for each byte of the input, and prints the total.

import { readSync } from "node:fs";
import { Counter } from "./client";

async function main(): Promise<void> {
  const counter = new Counter(process.argv.slice(2));
  while (readSync(0, new Uint8Array(1)) > 0) console.log(await counter.add(1));
}
main();
