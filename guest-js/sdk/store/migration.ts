// Runs a migration in as many steps as its conversions need.
//
// A *conversion* is a call such as `map.migrate` or `renameFrom` in the author's migration function. It consists of
// *passes* over stored keys.
//
// A closure cannot outlive its operation. So a conversion that has used up its budget leaves the module's
// function with an exception, and the next step calls the function again. The cursor has the finished
// conversions, which are then skipped, and the position in the current one.

import { type Context, synchronous } from "../context.ts";
import { Refusal } from "../errors.ts";
import { phase } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import { Budget, STEP_BYTES, visit } from "./budget.ts";
import { prefixOf } from "./collection.ts";
import { checkKey, effectCount, put, remove, writeCount } from "./store.ts";
import { deleteRecord, requireOneVersion } from "./table-record.ts";

export interface MigrationStep {
  readonly from: number;
  readonly to: number;
  /** The text of `--argument`. */
  readonly argument: string;
  /** The cursor that the previous step returned. The first step has none. */
  readonly cursor: string | undefined;
}

/** Converts the data. It may return a cursor of up to 1 KiB, and is then called again in another step. */
// biome-ignore lint/suspicious/noConfusingVoidType: most migrations return nothing.
export type Migration = (cx: Context, step: MigrationStep) => void | { cursor: string };

/** A part of a conversion. Begins at a stored key, and returns the key at which to continue. */
export type Pass = (from: Bytes, budget: Budget) => Bytes | undefined;

/** The part of the state that the cursor carries from step to step, as JSON. */
interface Progress {
  /** The names of the finished conversions. A migration across several versions can have a name twice. */
  finished: string[];
  /** The pass of the first unfinished conversion. */
  pass: number;
  /** The cursor that the author's function has returned. */
  cursor?: string | undefined;
}

/** The state of the running step. */
interface Conversions {
  progress: Progress;
  /** The position in the current pass. */
  from: Bytes;
  /** The names of the conversions that the author's function has called in this step. */
  called: string[];
  budget: Budget;
  /** The number of changes after the last conversion. */
  changes: number;
  isConverting: boolean;
  /** The exception with which a conversion has ended the step. */
  stop?: { error: unknown; isPause: boolean };
}

let conversions: Conversions | undefined;

const changes = () => writeCount + effectCount;
const misuse = (message: string) => new Refusal(Refusal.NO_MIGRATION, message);

/** Continues the conversion of a collection, unless an earlier step has finished it. */
export function convert(name: string, passes: Pass[]): void {
  const state = conversions;
  if (!state || state.isConverting) throw misuse(`${name} can be converted only directly in a migration`);
  const timesIn = (names: string[]) => names.filter((other) => other === name).length;
  state.called.push(name);
  const isFinished = timesIn(state.called) <= timesIn(state.progress.finished);
  if (!state.stop && !isFinished) {
    state.isConverting = true;
    try {
      if (run(state, name, passes)) state.progress.finished.push(name);
      else state.stop = { error: misuse("the conversion continues in the next step"), isPause: true };
    } catch (error) {
      state.stop = { error, isPause: false };
    }
    state.isConverting = false;
    state.changes = changes();
  }
  if (state.stop) throw state.stop.error;
}

/** Returns a pass after which nothing is known about the versions of a collection's rows. */
export function forgetVersions(name: string): Pass {
  return () => {
    deleteRecord(name);
    return undefined;
  };
}

/** Moves all entries of the collection `oldName` to the collection `name`, and then runs the passes `then`. */
export function rename(oldName: string, name: string, then: Pass[] = []): void {
  const old = prefixOf(oldName);
  const prefix = prefixOf(name);
  if (old === prefix) return;
  requireOneVersion(oldName);
  const move = (key: Bytes, value: Bytes) => {
    const moved = checkKey(prefix + key.slice(old.length));
    if (host.has(moved)) {
      throw misuse(`${oldName} would overwrite data of ${name}: first rename or delete that collection`);
    }
    put(moved, value);
    remove(key);
  };
  const moveAll: Pass = (from, budget) => visit(old, from, budget, move);
  convert(name, [moveAll, forgetVersions(oldName), ...then]);
}

/** In a migration: deletes all entries of a collection or index of another version. The rules of `migrate` apply. */
export function deleteCollection(_cx: Context, name: string): void {
  const removeAll: Pass = (from, budget) => visit(prefixOf(name), from, budget, remove);
  convert(name, [removeAll, forgetVersions(name)]);
}

/** Returns true if the conversion is finished. Mistakes fail with small data too, so that tests show them. */
function run(state: Conversions, name: string, passes: Pass[]): boolean {
  // Each step would repeat the earlier change.
  if (changes() !== state.changes) throw misuse(`convert ${name} before all other changes of the migration`);
  const effects = effectCount;
  for (const pass of passes.slice(state.progress.pass)) {
    const next = pass(state.from, state.budget);
    if (effectCount !== effects) throw misuse(`the conversion of ${name} cannot set timers or send requests`);
    state.from = next ?? "";
    if (next !== undefined) return false;
    state.progress.pass++;
  }
  state.progress.pass = 0;
  return true;
}

/** Runs a step, and returns the cursor for the next one. The module does not see the steps of conversions. */
export function runStep(
  cx: Context,
  migrate: Migration,
  step: Omit<MigrationStep, "cursor">,
  saved: Bytes = '{"finished":[],"pass":0}\0',
): Bytes | undefined {
  const end = saved.indexOf("\0");
  const progress = host.fromJson(saved.slice(0, end)) as Progress;
  const state: Conversions = {
    progress,
    from: saved.slice(end + 1),
    called: [],
    budget: new Budget(STEP_BYTES),
    changes: changes(),
    isConverting: false,
  };
  conversions = state;
  phase.current = "migrating";
  try {
    const result = synchronous(migrate(cx, { ...step, cursor: progress.cursor }));
    // The function has returned although a conversion threw, so it has caught that exception.
    if (state.stop) throw state.stop.isPause ? caught() : state.stop.error;
    if (typeof result?.cursor !== "string") return undefined;
    progress.cursor = result.cursor;
  } catch (error) {
    if (!state.stop?.isPause) throw error;
    // A pause must arrive here as it was thrown, and without further changes.
    if (error !== state.stop.error || changes() !== state.changes) throw caught();
  } finally {
    conversions = undefined;
    phase.current = "running";
  }
  return `${host.toJson(progress)}\0${state.from}`;
}

function caught(): Refusal {
  return misuse("a migration must not catch the exception of a conversion");
}
