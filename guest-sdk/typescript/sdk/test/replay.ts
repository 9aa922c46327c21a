// Runs a call that `quorate replay save` has saved. The CLI does the work, and decides whether the test passes.

import { execFile } from "node:child_process";
import { SimulationError, Trap } from "./failures.ts";
import { parse } from "./json.ts";
import { environment, pathOf } from "./process.ts";

/** Everything that a replayed call has done. A value that is not an object, an array, a number or a boolean is text. */
export interface ReplayOutcome {
  result: { ok?: unknown; error?: { code: number; message: string } };
  /** Each key is a list of the collection and the key's parts. The value of a deleted row is null. */
  writes: { key: unknown[]; value: unknown }[];
  /** The requests, timers and closed sessions, in words. */
  effects: string[];
  /** The log lines of the module, each with its level. */
  logs: string[];
}

interface RunOutput {
  replayed: ReplayOutcome & { result: { trap?: { name: string; detail: string | null } } };
  failure: string | null;
}

/**
 * Runs the call in a file of `quorate replay save` once, in the compiled module, with the time, the random numbers and
 * the caller that it had in the cluster. `file` is relative to the project.
 *
 * Fails with a `Trap` if the call throws an exception. Fails with a `SimulationError` if it returns an error, breaks an
 * invariant of the file, or reads a row that the file lacks. But a fix may refuse a command that has thrown an exception
 * or broken an invariant in the cluster.
 */
export async function replay(file: string, options: { module?: string } = {}): Promise<ReplayOutcome> {
  const { replayed, failure } = await run(["--module", pathOf(options), "--", file]);
  const { result, writes, effects, logs } = replayed;
  // The log lines are the way to debug a module, so a failed test shows them too.
  for (const line of logs) console.log(line);
  if (result.trap) throw new Trap(result.trap.name, result.trap.detail);
  if (failure !== null) throw new SimulationError(failure);
  return { result, writes, effects, logs };
}

function run(args: string[]): Promise<RunOutput> {
  const command = ["replay", "run", "--output", "json", ...args];
  return new Promise((resolve, reject) => {
    execFile(environment("QUORATE_BINARY"), command, { maxBuffer: Infinity }, (error, stdout, stderr) => {
      // A call that fails has an output too.
      if (stdout.endsWith("\n")) resolve(parse(stdout) as RunOutput);
      else reject(new SimulationError(messageOf(stderr) ?? String(error)));
    });
  });
}

/** Returns the message of the CLI's error. */
function messageOf(stderr: string): string | undefined {
  try {
    return JSON.parse(stderr).error.message;
  } catch {
    return undefined;
  }
}
