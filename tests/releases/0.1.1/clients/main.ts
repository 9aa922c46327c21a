// A program for the clients that 386b63d generates. The arguments are the URLs of three clusters.

import { deepStrictEqual as same } from "node:assert";
import {
  type Command,
  Kv,
  type Notification,
  type Options,
  type Quorate,
  QuorateError,
} from "./kv";
import * as shop from "./shop";
import { type JobTotals, WorkQueue } from "./work_queue";

const [kvUrl = "", queueUrl = "", shopUrl = ""] = process.argv.slice(2);

class Settings extends Kv {
  close(): Promise<string | null> {
    return this.ask("/get", { key: "ts" }, "value");
  }

  clear(options?: Options): Promise<boolean> {
    return this.call("/delete", { key: "ts" }, "deleted", options);
  }
}

function failure(error: unknown): string {
  return error instanceof QuorateError ? `${error.type} ${error.applied}` : `${error}`;
}

async function keysAndValues(): Promise<void> {
  const kv = new Settings([kvUrl], { token: "unused" });
  await kv.set({ key: "ts", value: "1" }, { key: `key-${Math.random()}`, timeout: 60_000 });
  const { entries } = await kv.query.range({ start: "ts", limit: 1 });
  same([entries, await kv.close()], [[{ key: "ts", value: "1" }], "1"]);
  const base: Quorate<Command, Notification> = kv;
  const changes: AsyncGenerator<Notification, void, void> = base.stream({ watch: { key: "ts" } });
  for await (const change of changes) {
    if ("deleted" in change) break;
    same(await kv.clear(), true);
  }
  const wrong = kv.query.range({ limit: -1 });
  same(await wrong.catch(failure), "invalid-payload no");
}

async function jobs(): Promise<void> {
  const queue = new WorkQueue(queueUrl);
  const name = `ts${Math.floor(Math.random() * 1e9)}`;
  const { job } = await queue.submit({ capability: `${name}=v1`, payload: "x" });
  const worker = queue.session({ [name]: "v1" });
  let id = 0;
  for await (const request of worker.requests()) {
    id = request.id;
    break;
  }
  // The session outlives the loop.
  await worker.done({ job: id, result: "ok" });
  same(await queue.query.job({ job }), { done: { attempt: 1, job, result: "ok" } });
  const totals: JobTotals = await queue.query.totals();
  same(totals.submitted + 1, job + 1);
}

async function unusualTypes(): Promise<void> {
  const client = new shop.Shop(shopUrl);
  same(await client.open_({ name: "a" }), { name: "a" });
  const amount: number = (await client.send_({ amount: 2 ** 53 - 1 })).amount;
  same([amount, (await client.sum(-5)) + 1, await client.weigh(0.5)], [2 ** 53 - 1, -4, 0.5]);
  same(
    [await client.close({ id: 1 }), await client.closeSession({ id: 2 })],
    [{ id: 1 }, { id: 2 }],
  );
  const pair: [number, string] = await client.tuple([1, "a"]);
  const untyped: unknown = { id: pair[0], kind: "dot" };
  same((await client.flat(untyped)) as { kind: string }, untyped);
  interface Item {
    id: number;
  }
  const item: Item = await client.extra({ id: 1 } as Item);
  same([await client.page(), await client.page({ limit: null })], [{}, { limit: null }]);
  const signal: shop.AbortSignal = item;
  const [error, map, other]: [shop.TimeoutError, shop.Map, shop.AsyncShop] = [item, item, item];
  same((await client.names({ signal, error, map, client: other })).map, item);
}

async function main(): Promise<void> {
  await keysAndValues();
  await jobs();
  await unusualTypes();
}
main();
