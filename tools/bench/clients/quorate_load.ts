// A load program that calls the module kv through its generated client. loops.ts makes the calls.

import { exit } from "node:process";
import { Kv } from "./kv.ts";
import { run } from "./loops.ts";

await run((address) => {
  const kv = new Kv(`http://${address}`);
  return { set: (key, value) => kv.set({ key, value }), get: (key) => kv.query.get({ key }) };
});
// Exit even if the client still has open connections.
exit();
