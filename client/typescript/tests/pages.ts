// Fills the module `kv`, and reads large pages concurrently. connections.rs checks which nodes get the queries.
//
// The arguments are the URLs of the nodes.

import { deepStrictEqual as same } from "node:assert";
import { Kv } from "./client";

const ENTRIES = 1000;
const CALLERS = 32;
const ROUNDS = 4;

async function main(): Promise<void> {
  const kv = new Kv(process.argv.slice(2));
  const keys = Array.from({ length: ENTRIES }, (_, number) => `key ${number}`);
  await Promise.all(keys.map((key) => kv.set({ key, value: "" })));
  for (let round = 0; round < ROUNDS; round++) {
    // Every node must see the command that has just returned.
    const value = `ts ${round}`;
    await kv.set({ key: "key 0", value });
    const read = async () => same((await kv.query.range({ limit: ENTRIES })).entries[0]?.value, value);
    await read();
    await Promise.all(Array.from({ length: CALLERS }, read));
  }
}
main();
