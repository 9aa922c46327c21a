// Rules about the steps of a simulation. The simulator calls back to this process for each step and rule
// (specified in cli/src/commands/module/interactive/rules.rs).

import { deserialize, serialize } from "node:v8";
import { Calls } from "../calls.ts";
import type { User } from "../context.ts";
import type { ModuleFunction, NoResult } from "../functions.ts";
import type { Capabilities, Commands, Module, SessionEnd } from "../module.ts";
import type { Requests } from "../requests.ts";
import type { Keys } from "../store/collection.ts";
import type { Job } from "../store/jobs/job.ts";
import type { JobList } from "../store/jobs/job-list.ts";
import type { Timers } from "../store/timers.ts";
import { isObject } from "../types/object.ts";
import { failureOf } from "./failures.ts";
import { parse } from "./json.ts";
import { decode } from "./methods.ts";
import { type Answer, onCheck } from "./process.ts";
import { type Change, fromHex, State, withData } from "./state.ts";

/** A command, by its key in `defineModule`. It has no response if it has failed. */
type CommandCall<C> = {
  [Name in keyof C]: C[Name] extends ModuleFunction<string, infer I, infer R>
    ? { kind: "command"; name: Name; args: I; response: R | undefined }
    : never;
}[keyof C];

type HookCall =
  | { kind: "session-created"; capabilities: Capabilities }
  | { kind: "session-ended"; reason: SessionEnd }
  | { kind: "acknowledged"; upTo: number }
  | { kind: "correction" };

/** The cause of a step. */
export type Call<C> =
  | CommandCall<C>
  /** `jobs` is the name of the jobs, and `result` the JSON of the worker's result. */
  | { kind: "job-report"; jobs: string; job: bigint; outcome: string; result: unknown }
  /** `name` is that of the timers, of the schedule, or of the collection that has set the timer. */
  | { kind: "timer"; name: string }
  | HookCall
  /** A delivery of messages, or a command that only a different version of the module has. */
  | { kind: "other"; payload: string };

/** A step as the simulator sends it. Payloads are JSON, and the key of a timer is hexadecimal. */
interface Check {
  rule: number;
  model: string | null;
  call:
    | { kind: "command"; payload: string }
    | { kind: "job-report"; jobs: string; payload: string }
    | { kind: "timer"; name: string; key: string }
    | HookCall;
  /** Microseconds since 1970. */
  time: number;
  session: string | null;
  user: string | null;
  caller: string | null;
  result: Answer;
  requests: [session: string, payload: string][];
  changes: Change[];
  writes: Change[];
  sessionsBefore: string[];
  sessionsAfter: string[];
}

/**
 * A call of the module that can change its data: a command, job report, timer, session hook or correction. Each timer
 * or hook in an advance of the time is a step of its own, as is a hook that a command causes.
 */
export class Step<C extends Commands = Commands> {
  readonly before: State;
  /** A step that fails leaves the module's data as it was. */
  readonly after: State;
  readonly call: Call<C>;
  /** The `Refusal` or `Trap`, if the step has failed. */
  readonly error: Error | undefined;
  /** The same as `cx.time` in the module. */
  readonly time: number;
  /** The session that has sent the command, or the one that a hook is about. */
  readonly session: string | undefined;
  readonly user: User | undefined;
  /** The name of the authenticated client to which the session belongs. */
  readonly caller: string | undefined;
  readonly #check: Check;

  constructor(module: Module, commands: Calls, check: Check) {
    this.#check = check;
    this.before = new State([], check.sessionsBefore);
    this.after = new State(check.writes, check.sessionsAfter);
    this.call = callOf(commands, check) as Call<C>;
    this.error = failureOf(module, check.result, check.user !== null);
    this.time = check.time / 1000;
    this.session = check.session ?? undefined;
    this.user = check.user === null ? undefined : ({ claims: {}, ...(parse(check.user) as object) } as User);
    this.caller = check.caller ?? undefined;
  }

  /** Returns the key of the timer, if the step is one of these timers. */
  timer<K>(timers: Timers<K>): { key: K } | undefined {
    const { call } = this.#check;
    if (call.kind !== "timer") return undefined;
    // The field is private, so that it is no part of the interface for modules.
    const { keys } = timers as unknown as { keys: Keys<K> };
    const stored = fromHex(call.key);
    return stored.startsWith(keys.prefix) ? { key: keys.decode(stored) } : undefined;
  }

  /** Returns the requests of one kind that the step has sent. Leaves out those to sessions that have ended. */
  requests<T>(kind: Requests<T> | { requests: Requests<T> }): { session: string; request: T }[] {
    return this.#check.requests.flatMap(([session, payload]) =>
      requestOfKind(kind, payload).map((request) => ({ session, request })),
    );
  }

  /** Returns the jobs that the step has submitted, and has not cancelled. */
  jobs<J>(jobs: JobList<J>): Job<J>[] {
    const earlier = new Set(this.before.jobs(jobs).map(({ id }) => id));
    return this.after.jobs(jobs).filter(({ id }) => !earlier.has(id));
  }
}

/** Decodes a request. The result is empty for a request of another kind. */
export function requestOfKind<T>(kind: Requests<T> | { requests: Requests<T> }, payload: string): T[] {
  // In a module with several kinds, a request is `{"VARIANT": request}`.
  const { variant, payload: type } = "requests" in kind ? kind.requests : kind;
  const json = parse(payload);
  if (variant === undefined) return [decode(type, json) as T];
  return isObject(json) && variant in json ? [(decode(type, json) as Record<string, T>)[variant] as T] : [];
}

function callOf(commands: Calls, { call, result }: Check): object {
  switch (call.kind) {
    case "command":
      return commandOf(commands, call.payload, result.ok as string | undefined);
    case "job-report": {
      const [report] = Object.values(parse(call.payload) as object);
      const { job, outcome, result } = report;
      return { kind: call.kind, jobs: call.jobs, job: BigInt(job), outcome, result };
    }
    case "timer":
      return { kind: call.kind, name: call.name };
    default:
      return call;
  }
}

function commandOf(commands: Calls, payload: string, response: string | undefined): object {
  const json = parse(payload);
  const [called, given] = isObject(json) ? (Object.entries(json)[0] ?? []) : [json];
  const found = [...commands.functions].find(
    ([, callee]) => callee === commands.unnamed || callee.name === called,
  );
  if (!found) return { kind: "other", payload };
  const [name, callee] = found;
  const content = callee === commands.unnamed ? json : given;
  // After an upgrade, the types may differ. With getters, that fails only a rule that looks at these values.
  return {
    kind: "command",
    name,
    get args() {
      return decode(callee.args, callee.form === "value" ? content : (content ?? {}));
    },
    get response() {
      return response === undefined ? undefined : decode(callee.returns, parse(response));
    },
  };
}

/** The code of all rules, by their ids. Each gets the model, if it has one, and changes it in place. */
const rules: ((model: unknown, check: Check) => unknown)[] = [];

/** Keeps the code of a rule, and returns the id by which the simulator calls it. */
export function register<C extends Commands, S>(
  module: Module<C>,
  rule: (model: S, step: Step<C>) => NoResult,
): number {
  const commands = new Calls("command", module.commands);
  return rules.push((model, check) => rule(model as S, new Step(module, commands, check))) - 1;
}

/** Encodes a model for the simulator, which keeps a version of it for each fork of a search. */
export function pack(model: unknown): string {
  return serialize(model).toString("base64");
}

onCheck((received) => {
  const check = received as Check;
  const model = check.model === null ? undefined : deserialize(Buffer.from(check.model, "base64"));
  let failure: string | undefined;
  try {
    const result = withData(check.changes, () => rules[check.rule]?.(model, check));
    // Without this check, an async rule or `return sum === total` would always pass.
    if (result instanceof Promise) result.catch(() => {});
    if (result !== undefined) failure = "a rule is not async, returns nothing, and throws an error to fail";
  } catch (error) {
    failure = error instanceof Error ? error.message : String(error);
  }
  try {
    return { failure: failure?.toWellFormed(), model: check.model === null ? undefined : pack(model) };
  } catch (error) {
    return { failure: `the model must hold only plain data: ${error}` };
  }
});
