// Prints each answer of a live query, and the error that ends it.

import { Kv } from "./client";

async function main(): Promise<void> {
  const kv = new Kv(process.argv.slice(2));
  for await (const value of kv.live.get({ key: "a" })) console.log(`typescript ${value}`);
}
main().catch((error) => console.log(`typescript error ${error.type}`));
