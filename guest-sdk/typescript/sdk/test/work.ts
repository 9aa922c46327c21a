// Runs one attempt at a typed job in a simulation, and reports its outcome as the worker of a generated client does
// (specified in guest-sdk/src/work.rs).

import type { JobsInterface } from "../store/jobs/typed-jobs.ts";
import { BAD, wrongType } from "../types/mismatch.ts";
import { SimulationError } from "./failures.ts";
import { stringify } from "./json.ts";

/** An attempt at a job, as its worker sees it. */
export interface JobAttempt {
  readonly id: bigint;
  /** The idempotency key, which is equal in all attempts. */
  readonly key: string;
  /** The number of the attempt, from 1. */
  readonly attempt: number;
  /** Throws an error after which the job is not tried again. */
  giveUp(reason: string): never;
}

class GivenUp extends Error {}

/**
 * Runs `handler`, and sends its outcome. An exception of the handler is a failed attempt. This function itself throws
 * only to fail the test: after a failed assertion, for a result of the wrong type, or if the module refuses the report.
 */
export async function attempt(
  { tag, returns }: JobsInterface,
  { id, key, attempt }: Omit<JobAttempt, "giveUp">,
  handler: (job: JobAttempt) => unknown,
  send: (json: string) => Promise<unknown>,
): Promise<void> {
  const giveUp = (reason: string) => {
    throw new GivenUp(reason);
  };
  let report: { outcome: string; result?: unknown; error?: string };
  try {
    const value = await handler({ id, key, attempt, giveUp });
    report = { outcome: "done", result: returns?.write(value) };
  } catch (error) {
    if (!(error instanceof Error) || error.name === "AssertionError") throw error;
    report = { outcome: error instanceof GivenUp ? "given-up" : "failed", error: error.message };
  }
  // `write` returns `BAD` for a value that does not fit the type.
  if (report.result === BAD) throw wrongType("the result of the job");
  try {
    // `tag` is the name of the reserved command with which workers report.
    await send(stringify({ [tag]: { job: id, ...report } }));
  } catch (refusal) {
    // The module has refused the report, for example because the author's `onDone` threw. Send it again with `later`:
    // the library then only stores the outcome, and runs `onDone` or `onFailed` from a timer.
    const later = { job: id, error: (refusal as Error).message, ...report, later: true };
    await send(stringify({ [tag]: later })).catch((second) => {
      // A report that breaks an invariant or a rule has taken effect, so the module refuses its repeat.
      if (!(refusal instanceof SimulationError)) throw second;
    });
    throw refusal;
  }
}
