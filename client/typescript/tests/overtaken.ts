// The second program in TypeScript for repeats.rs. It prints the length of a large response of the module `kv`.

import { Kv } from "./client";

async function main(): Promise<void> {
  const value = await new Kv(process.argv.slice(2)).get({ key: "large" });
  console.log(String(value?.length));
}
main();
