// For each byte of standard input, adds 1 to the module `counter`, and prints the total. ../generated.rs starts it.
//
// The arguments are the URLs of the cluster.

import { readSync } from "node:fs";
import { Counter } from "./client";

async function main(): Promise<void> {
  const counter = new Counter(process.argv.slice(2));
  while (readSync(0, new Uint8Array(1)) > 0) console.log(String(await counter.add(1n)));
}
main();
