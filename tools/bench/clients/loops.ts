// The loops that the load programs in Node.js share. Each loop makes one call after the other.
//
// The benchmark starts a load program with the arguments ADDRESS WORK IN_FLIGHT KEYS, and asks for a report with each
// line on standard input. ../src/load_program.rs describes this protocol.

import { argv, stdin } from "node:process";
import { createInterface } from "node:readline";

export interface Store {
  set(key: string, value: string): Promise<unknown>;
  get(key: string): Promise<string | null>;
}

const VALUE = "v".repeat(128);

const keyOf = (number: number) => `key-${String(number).padStart(7, "0")}`;
/** The calls since the last report: the microseconds of each success, the number of failures, and the first error. */
const newTally = () => ({ latencies: [] as number[], failed: 0, failure: undefined as string | undefined });
export const inLoops = (count: number, loop: () => Promise<void>) => Promise.all(Array.from({ length: count }, loop));

/** Does the work that the arguments name: `fill` sets each key once. `writes` and `reads` run until stdin closes. */
export async function run(connect: (address: string) => Store): Promise<void> {
  const [address = "", work, inFlight, size] = argv.slice(2);
  const store = connect(address);
  const keys = Number(size);

  if (work === "fill") {
    let next = 0;
    await inLoops(Number(inFlight), async () => {
      while (next < keys) await store.set(keyOf(next++), VALUE);
    });
    return;
  }

  await repeat(Number(inFlight), async () => {
    const key = keyOf(Math.floor(Math.random() * keys));
    if (work === "writes") await store.set(key, VALUE);
    else if ((await store.get(key)) !== VALUE) throw new Error(`${key} has a wrong value`);
  });
}

/** Repeats a call in `inFlight` loops, and gives reports, until standard input is closed. */
export async function repeat(inFlight: number, call: () => Promise<unknown>): Promise<void> {
  let tally = newTally();
  let hasEnded = false;
  createInterface({ input: stdin })
    .on("line", () => {
      console.log(JSON.stringify(tally));
      tally = newTally();
    })
    .on("close", () => {
      hasEnded = true;
    });

  await inLoops(inFlight, async () => {
    while (!hasEnded) {
      const started = performance.now();
      try {
        await call();
        tally.latencies.push(Math.round(1000 * (performance.now() - started)));
      } catch (error) {
        tally.failed++;
        tally.failure ??= String(error);
        // Without a backoff, calls that fail at once would starve the reports.
        await new Promise((resolve) => setTimeout(resolve, 10));
      }
    }
  });
}
