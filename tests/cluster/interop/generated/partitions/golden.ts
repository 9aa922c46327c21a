// The server answers each call with the first part of its path, and its header `Quorate-Place`.

import { deepStrictEqual, rejects } from "node:assert";
import { readFileSync } from "node:fs";
import { Keys } from "./keys";

const [url, file] = process.argv.slice(2);
const client = (count: number) =>
  new Keys({ partitions: Array.from({ length: count }, (_, at) => `${url}/p${at + 1}/`) });

async function main(): Promise<void> {
  const cases: { key: string; partitions: Record<string, number> }[] = JSON.parse(
    readFileSync(file, "utf8"),
  );
  for (const { key, partitions } of cases) {
    for (const [count, partition] of Object.entries(partitions)) {
      const keys = client(Number(count));
      const expected = `p${partition}: ${partition} of ${count}`;
      deepStrictEqual(await keys.query.text({ to: { name: key } }), expected);
      deepStrictEqual(await keys.partitionOf(key).reset(), expected);
      if (!/^-?\d+$/.test(key)) continue;
      deepStrictEqual(await keys.query.integer(BigInt(key)), expected);
      deepStrictEqual(await keys.partitionOf(BigInt(key)).reset(), expected);
    }
  }

  const keys = client(64);
  deepStrictEqual(await keys.query.time(new Date(42)), await keys.query.integer(42_000n));
  deepStrictEqual(await keys.partitionOf(42).reset(), "p62: 62 of 64");
  await rejects((async () => keys.partitionOf(2 ** 53))(), { type: "large-number" });
  await rejects(keys.reset(), { type: "partition-needed", applied: "no" });
  await rejects((async () => keys.session())(), { type: "partition-needed" });
  await rejects(keys.query.text({} as never), { type: "invalid-payload" });
  await rejects((async () => keys.partition(0))(), { name: "RangeError" });
  await rejects((async () => client(65))(), { name: "RangeError" });
  const all = client(2).partitions();
  deepStrictEqual(await Promise.all(all.map((it) => it.reset())), ["p1: 1 of 2", "p2: 2 of 2"]);
  await rejects((async () => keys.partitionOf(new Date() as never))(), { name: "TypeError" });
  await rejects((async () => keys.partition(2).partitionOf("a"))(), { name: "RangeError" });
  await rejects((async () => keys.partition(2).partitions())(), { name: "RangeError" });
  deepStrictEqual(await new Keys(`${url}/alone`).reset(), "alone: ");
}
void main();
