// The amount of a charge says what to do; see ../workers.rs.

import { VERSION } from "shared";
import Payments from "./client.ts";

console.log(`version ${VERSION}`);
await new Payments(process.env.QUORATE_URL ?? "").work.charges(
  async ({ amount }, job) => {
    console.log(`began ${amount}`);
    if (amount === 2n && job.attempt === 1) throw new Error("down");
    if (amount === 3n) job.giveUp("declined");
    if (amount === 4n) await new Promise((resolve) => setTimeout(resolve, 4000));
    if (amount === 5n) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 4000);
    if (amount === 6n) throw new Error("no payment", { cause: { status: 402n } });
    return { receipt: `attempt ${job.attempt}` };
  },
  { concurrency: 4 },
);
