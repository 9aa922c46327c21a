// The exceptions for steps of a simulation that fail, and for the failures of a real cluster.

import { namedRefusal, Refusal } from "../errors.ts";
import type { Module } from "../module.ts";
import { parse } from "./json.ts";
import type { Answer } from "./process.ts";

/** The module has thrown an exception other than a refusal, or has exceeded a limit. */
export class Trap extends Error {
  override readonly name = "Trap";
  /** The name of the trap, such as `panicked` or `out-of-fuel`. */
  readonly trap: string;

  constructor(trap: string, detail: string | null) {
    super(detail === null ? trap : `${trap}: ${detail}`);
    this.trap = trap;
  }
}

/** The cluster has refused a step, or the simulator has found a mistake of the module. */
export class SimulationError extends Error {
  override readonly name = "SimulationError";
}

/** A real cluster has refused a call or an order, or does not start. */
export class ClusterError extends Error {
  override readonly name = "ClusterError";
  /** The stable name of the error, such as `module-trapped` or `breaks-clients`. */
  readonly code: string;

  constructor(code: string, message: string) {
    super(message);
    this.code = code;
  }
}

/**
 * Converts the simulator's answer to an exception, or returns `undefined` for a success. `isOfUser` is true if a user
 * or a visitor sent the step.
 */
export function failureOf(module: Module, answer: Answer, isOfUser: boolean): Error | undefined {
  const { error, trap, refused, problem, "not-activated": inactive } = answer;
  if (error) {
    const { code, payload } = error;
    return namedRefusal(module.errors, code, payload, parse) ?? new Refusal(code, payload);
  }
  // A module without any function for users lacks the exports for them. Report that like any other refusal of a user.
  if (isOfUser && (trap?.name === "no-such-export" || refused === "forbidden")) {
    return new Refusal(Refusal.FORBIDDEN, "the function is not open to this sender");
  }
  if (trap) return new Trap(trap.name, trap.detail);
  if (problem !== undefined) return new SimulationError(problem);
  if (refused) return new SimulationError(`refused: ${refused}`);
  if (inactive) return new SimulationError(`${inactive.slug}: ${inactive.text}`);
  return undefined;
}
