// A load program that calls etcd through the package etcd3. loops.ts makes the calls.

import { exit } from "node:process";
import { Etcd3 } from "etcd3";
import { run } from "./loops.ts";

await run((address) => {
  const etcd = new Etcd3({ hosts: `http://${address}` });
  return { set: (key, value) => etcd.put(key).value(value).exec(), get: (key) => etcd.get(key).string() };
});
// Exit even if the client still has open connections.
exit();
