// Lists and runs a module's rules for the simulator (specified in sim/src/machine/rules.rs). A node never calls them.

import { toUuid } from "./bytes.ts";
import type { Calls } from "./calls.ts";
import { synchronous, type User } from "./context.ts";
import { namedRefusal, Refusal } from "./errors.ts";
import type { ModuleFunction, NoResult } from "./functions.ts";
import { type Input, Tag } from "./input.ts";
import { byKebabName } from "./invariants.ts";
import type { Capabilities, Commands, Module, SessionEnd } from "./module.ts";
import { type RequestKind, requestOfKind } from "./requests.ts";
import { packModel, unpackModel } from "./rules/model.ts";
import { State } from "./rules/state.ts";
import { type Bytes, host } from "./runtime.ts";
import type { Keys } from "./store/collection.ts";
import type { Job } from "./store/jobs/job.ts";
import type { JobList } from "./store/jobs/job-list.ts";
import { byName } from "./store/session-hooks.ts";
import type { Timers } from "./store/timers.ts";
import { BAD, wrongType } from "./types/mismatch.ts";
import type { AnyType } from "./types/type.ts";

/** The function throws if the step is wrong. `C` has the module's commands. */
export type Rule<C extends Commands = Commands> = (step: Step<C>) => NoResult;

/** A command, by its key in `defineModule`. It has no response if it was refused. */
type CommandCall<C> = {
  [Name in keyof C]: C[Name] extends ModuleFunction<string, infer I, infer R>
    ? { kind: "command"; name: Name; args: I; response: R | undefined }
    : never;
}[keyof C];

/** The cause of a step. */
export type StepCall<C> =
  | CommandCall<C>
  /** `jobs` is the name of the jobs, and `result` the JSON of the worker's result. */
  | { kind: "job-report"; jobs: string; job: bigint; outcome: string; result: unknown }
  /** `name` is that of the timers, of the schedule, or of the collection that has set the timer. */
  | { kind: "timer"; name: string }
  | { kind: "session-created"; capabilities: Capabilities }
  | { kind: "session-ended"; reason: SessionEnd }
  | { kind: "acknowledged"; upTo: number }
  | { kind: "correction" }
  /** A delivery of messages, or a command that the module cannot decode. */
  | { kind: "other" };

/** The input and the results of a step. */
interface StepRecord {
  call: object;
  user?: User;
  timerKey?: Bytes;
  error: Refusal | undefined;
  requests: { session: string; payload: Bytes }[];
  /** The rule's model, once it has asked for it. */
  model?: object;
  packedModel: Bytes;
}

const JOB_FUNCTION = "quorate.jobs.";
const SCHEDULE_PREFIX = "quorate:schedule ";
/** The header of an input has this many bytes before its tag, and then eight bytes of flags. */
const TAG_OFFSET = 53;

/**
 * A call of the module that can change its data: a command, job report, timer, session hook or correction. Each timer
 * or hook in an advance of the time is a step of its own, as is a hook that a command causes. A call that traps is none.
 */
export class Step<C extends Commands = Commands> {
  readonly before = new State("before");
  /** A refused step leaves the module's data as it was. */
  readonly after = new State("after");
  readonly call: StepCall<C>;
  /** The error with which the module has refused the step. */
  readonly error: Refusal | undefined;
  /** The same as `cx.time` in the step. */
  readonly time = this.after.read((cx) => cx.time);
  /** The session that has sent the command, or the one that a hook is about. */
  readonly session = this.after.read((cx) => cx.session);
  readonly user: User | undefined;
  readonly #record: StepRecord;

  constructor(record: StepRecord) {
    this.#record = record;
    this.call = record.call as StepCall<C>;
    this.error = record.error;
    this.user = record.user;
  }

  /** The name of the authenticated client to which the session belongs. */
  get caller(): string | undefined {
    return this.before.read((cx) => cx.caller) ?? this.after.read((cx) => cx.caller);
  }

  /** Returns the key of the timer, if the step is one of these timers. */
  timer<K>(timers: Timers<K>): { key: K } | undefined {
    // The field is private, so that it is no part of the interface for modules.
    const { keys } = timers as unknown as { keys: Keys<K> };
    const stored = this.#record.timerKey;
    return stored?.startsWith(keys.prefix) ? { key: keys.decode(stored) } : undefined;
  }

  /** Returns the requests of one kind that the step has sent. Leaves out those to sessions that have ended. */
  requests<T>(kind: RequestKind<T>): { session: string; request: T }[] {
    const live = this.#record.requests.filter(({ session }) => this.after.hasSession(session));
    return live.flatMap(({ session, payload }) =>
      requestOfKind(kind, host.fromJson(payload), decode).map((request) => ({ session, request })),
    );
  }

  /** Returns the jobs that the step has submitted, and has not cancelled. */
  jobs<J>(jobs: JobList<J>): Job<J>[] {
    const lastId = this.before.read((cx) => jobs.totals(cx).submitted);
    return this.after.read((cx) => jobs.after(cx, BigInt(lastId)).toArray());
  }

  /**
   * Returns the rule's *model*, which lasts from step to step, and follows a search when it goes back. Change it in
   * place. It consists of primitives, objects, arrays, maps, sets and bytes, but no instances of other classes.
   *
   * `start` gives its first value. The simulation may begin with data, so read that value from `before`.
   */
  model<S extends object>(start: () => S): S {
    const record = this.#record;
    record.model ??= record.packedModel === "" ? start() : unpackModel(record.packedModel);
    return record.model as S;
  }
}

/** Returns a function that lists the rules if the input is empty. Otherwise it runs one, and returns its model. */
export function ruleRunner(module: Module, commands: Calls): (input: Input) => Bytes {
  const rules = byKebabName("rule", module.rules);
  return (input) => {
    if (input.rest() === "") return host.toJson([...rules.keys()]);
    const rule = [...rules.values()][input.integer(4)] as Rule;
    const record = readRecord(module, commands, input);
    // Without this check, `return sum === total` would always pass.
    if (synchronous(rule(new Step(record))) !== undefined) {
      throw new TypeError("a rule returns nothing, and throws an error to fail");
    }
    return record.model === undefined ? record.packedModel : packModel(record.model);
  };
}

function readRecord(module: Module, commands: Calls, input: Input): StepRecord {
  const packedModel = input.bytes();
  const isRefused = input.integer(1) === 1;
  const code = input.integer(4);
  const payload = input.bytes();
  const requests = Array.from({ length: input.integer(4) }, () => ({
    session: toUuid(input.take(16)),
    payload: input.bytes(),
  }));
  const hasUser = input.integer(1) === 1;
  input.take(TAG_OFFSET);
  const tag = input.integer(1);
  input.take(8);

  const record: StepRecord = { call: { kind: "correction" }, error: undefined, requests, packedModel };
  if (isRefused) {
    const text = host.fromUtf8(payload);
    record.error = namedRefusal(module.errors, code, text, () => host.fromJson(payload));
    record.error ??= new Refusal(code, text);
  }
  if (hasUser) record.user = { claims: {}, ...(host.fromJson(input.bytes()) as object) } as User;
  if (tag === Tag.command) {
    record.call = commandCall(commands, input.offset, isRefused ? undefined : payload);
  } else if (tag === Tag.timer) {
    input.take(8);
    record.timerKey = input.bytes();
    record.call = { kind: "timer", name: timerName(record.timerKey) };
  } else if (tag === Tag.sessionCreated) {
    record.call = { kind: "session-created", capabilities: byName(input.capabilities()) };
  } else if (tag === Tag.sessionExpired) {
    record.call = { kind: "session-ended", reason: input.sessionEnd() };
  } else if (tag === Tag.acknowledged) {
    record.call = { kind: "acknowledged", upTo: input.integer(8) };
  }
  return record;
}

/** The command begins at `offset` in the input. */
function commandCall(commands: Calls, offset: number, response: Bytes | undefined): object {
  let call: ReturnType<Calls["decode"]>;
  try {
    call = commands.decode(offset);
  } catch (error) {
    if (error instanceof Refusal) return { kind: "other" };
    throw error;
  }
  const [callee, args] = call;
  if (callee.name.startsWith(JOB_FUNCTION)) {
    const { job, outcome, result } = args as Record<string, unknown>;
    return { kind: "job-report", jobs: callee.name.slice(JOB_FUNCTION.length), job, outcome, result };
  }
  const name = [...commands.functions].find(([, known]) => known === callee)?.[0];
  if (name === undefined) return { kind: "other" };
  return {
    kind: "command",
    name,
    args,
    response: response && decode(callee.returns, host.fromJson(response)),
  };
}

function timerName(key: Bytes): string {
  // The key of a schedule ends with a space and the planned minute.
  const isSchedule = key.startsWith(SCHEDULE_PREFIX);
  const name = isSchedule ? key.slice(SCHEDULE_PREFIX.length, key.lastIndexOf(" ")) : key.split("\0")[0];
  return host.fromUtf8(name ?? "");
}

function decode(type: AnyType, json: unknown): unknown {
  const value = type.read(json);
  if (value === BAD) throw wrongType("a payload of the step");
  return value;
}
