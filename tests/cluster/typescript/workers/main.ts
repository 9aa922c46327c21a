// The worker in TypeScript for ../workers.rs, which explains what each amount of a charge means.
//
// `quorate dev --watch` generates `client.ts` and runs this file. The test waits for the lines that it prints.
// `shared` is a package that the test writes, to check that a worker can import TypeScript from its workspace.

import { VERSION } from "shared";
import Payments from "./client.ts";

/** Longer than the module's lease of three seconds. */
const SLOW_MS = 4000;

console.log(`version ${VERSION}`);
await new Payments(process.env.QUORATE_URL ?? "").work.charges(
  async ({ amount }, job) => {
    console.log(`began ${amount}`);
    if (amount === 2n && job.attempt === 1) throw new Error("down");
    if (amount === 3n) job.giveUp("declined");
    if (amount === 4n) await new Promise((resolve) => setTimeout(resolve, SLOW_MS));
    // This blocks the event loop.
    if (amount === 5n) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, SLOW_MS);
    if (amount === 6n) throw new Error("no payment", { cause: { status: 402n } });
    return { receipt: `attempt ${job.attempt}` };
  },
  { concurrency: 4 },
);
