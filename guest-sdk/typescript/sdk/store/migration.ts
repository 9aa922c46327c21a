// Runs a migration in as many steps as its conversions need.
//
// A *conversion* is a call such as `map.migrate` or `renameFrom` in the author's migration function. It consists of
// *passes* over stored keys.
//
// Each step is an operation of its own, and the author's function cannot be suspended between two of them. So a
// conversion that has used up the step's budget *pauses*: it throws an exception, which `runStep` catches. The next
// step calls the author's function again from the start. The saved `Progress` says which conversions are finished, so
// that they are skipped, and where the paused one continues.
//
// Nothing in memory outlasts a step. The host refuses a migration that relies on it (host/upgrade/src/step_lengths.rs).

import { type Context, synchronous } from "../context.ts";
import { Refusal } from "../errors.ts";
import { phase, registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import { forwardsOf } from "../split/forwards.ts";
import { type IndexDescription, namedInMigration, type PreviousIndexes, prefixOf } from "./collection.ts";
import { firstKey } from "./cursor.ts";
import { recordsOf } from "./feed/log.ts";
import { visit } from "./migration/budget.ts";
import { CARRYOVER_BYTES, Carryover } from "./migration/carryover.ts";
import { noteInput } from "./migration/inputs.ts";
import { changes, checkKey, put, remove } from "./store.ts";
import { deleteWithTotals } from "./table/leftovers.ts";
import { deleteRecord, noteRebuilds, requireOneVersion } from "./table/table-record.ts";

export interface MigrationStep {
  /** The state version of the data before the migration. */
  readonly from: number;
  /** The state version afterwards. */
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
export type Pass = (from: Bytes) => Bytes | undefined;

/** The part of the state that is saved between two steps, as JSON. */
interface Progress {
  /** The names of the finished conversions. A migration across several versions can have a name twice. */
  finished: string[];
  /** The index of the current pass, in the first unfinished conversion. */
  pass: number;
  /** The author's own cursor, with which the function has asked for another step. */
  cursor?: string | undefined;
  /** True if the migration may have changed a table with indexes other than through the module's own declaration. */
  bypassesIndexes?: boolean;
  /** The indexes that the migration must not read yet, as positions in `StepState.indexes`. */
  unbuilt: number[];
}

/** The state of the running step. */
interface StepState {
  progress: Progress;
  carryover: Carryover;
  /** The module's own indexes. A table that the migration declares stands for an earlier version. */
  indexes: IndexDescription[];
  /** False in a rollback and on older nodes, where a migration may read any index. */
  guardsIndexes: boolean;
  /** The stored key at which the current pass continues, or "" at its start. */
  from: Bytes;
  /** The names of the conversions that the author's function has called in this step. */
  called: string[];
  /** The value of `changeCount()` when the last conversion ended. It shows whether the author has written since. */
  expectedChanges: number;
  /** True while a conversion runs, because conversions must not nest. */
  isConverting: boolean;
  /** The exception with which a conversion has ended the step. `isPause` tells a pause from a real error. */
  stop?: { error: unknown; isPause: boolean };
}

let runningStep: StepState | undefined;

// *Effects* are the changes outside the store, such as timers and requests to clients.
const changeCount = () => changes.writes + changes.effects;
const misuse = (message: string) => new Refusal(Refusal.NO_MIGRATION, message);

/** Returns the first value of `Progress.unbuilt`. Older nodes do not say which indexes are valid. */
function unbuiltIndexes(previous: PreviousIndexes | undefined): number[] {
  if (!previous) return [];
  const isEmpty = (name: string) => firstKey(`${name}\0`) === undefined;
  // A new table gets its index entries from the migration's own writes.
  const areBuilt = registry.collections.flatMap(({ name, indexes }) =>
    indexes.map((index) => previous.isValid(name, index) || (isEmpty(name) && isEmpty(index.name))),
  );
  return [...areBuilt.keys()].filter((at) => !areBuilt[at]);
}

/** Throws if the running migration would get wrong rows from this index. */
export function requireBuilt(index: IndexDescription): void {
  if (!runningStep?.progress.unbuilt.includes(runningStep.indexes.indexOf(index))) return;
  const remedy = "first convert its table with `migrate`, which rebuilds its indexes";
  throw misuse(`the index ${index.name} is not rebuilt yet: ${remedy}`);
}

/** Lets the rest of the migration read these indexes. */
export function noteBuilt(built: readonly IndexDescription[]): void {
  const { progress, indexes } = runningStep as StepState;
  progress.unbuilt = progress.unbuilt.filter((at) => !built.includes(indexes[at] as IndexDescription));
}

/** Runs a change that goes around the module's own table `name`. If it writes, the table's indexes are stale. */
function bypassing<T>(name: string, change: () => T): T {
  const writes = changes.writes;
  try {
    return change();
  } finally {
    if (runningStep?.guardsIndexes && changes.writes !== writes) {
      const { progress, indexes } = runningStep;
      const stale = registry.collections.find((table) => table.name === name)?.indexes ?? [];
      progress.unbuilt = [...new Set([...progress.unbuilt, ...stale.map((index) => indexes.indexOf(index))])];
    }
  }
}

/** Watches the writes of a map or table that a migration has declared, because they update none of the module's indexes. */
export function watchWrites(name: string, rows: object): void {
  if (!registry.collections.some((table) => table.name === name && table.indexes.length > 0)) return;
  const methods = rows as Record<string, ((...args: unknown[]) => unknown) | undefined>;
  for (const method of ["set", "insert", "delete", "deleteRange", "migrate", "renameFrom"]) {
    const write = methods[method];
    if (write) methods[method] = (...args) => bypassing(name, () => write.apply(rows, args));
  }
}

/** Continues the conversion of a collection, unless an earlier step has finished it. */
export function convert(name: string, passes: Pass[]): void {
  const state = runningStep;
  if (!state || state.isConverting) throw misuse(`${name} can be converted only directly in a migration`);
  state.called.push(name);
  if (!state.stop && !isFinished(state, name)) runConversion(state, name, passes);
  // This also throws again if the author has caught the exception of an earlier conversion.
  if (state.stop) throw state.stop.error;
}

/** Tells if an earlier step has finished the conversion that the author's function has just called. */
function isFinished({ called, progress }: StepState, name: string): boolean {
  // The function may convert the same collection twice. Its second call is finished if `finished` has the name twice.
  const timesIn = (names: string[]) => names.filter((other) => other === name).length;
  return timesIn(called) <= timesIn(progress.finished);
}

/** Runs a conversion until it is finished. If it pauses or fails instead, sets `state.stop`. */
function runConversion(state: StepState, name: string, passes: Pass[]): void {
  state.isConverting = true;
  try {
    const hasFinished = state.carryover.convert(() => runPasses(state, name, passes));
    if (hasFinished) state.progress.finished.push(name);
    else state.stop = { error: misuse("the conversion continues in the next step"), isPause: true };
  } catch (error) {
    state.stop = { error, isPause: false };
  }
  state.isConverting = false;
  state.expectedChanges = changeCount();
}

/** Returns a pass that deletes the record of which versions a table's rows have. It follows a pass over all rows. */
export function forgetVersions(name: string): Pass {
  return () => {
    deleteRecord(name);
    return undefined;
  };
}

/** Moves all entries of the collection `oldName` to the collection `name`, and then runs the passes `then`. */
export function rename(oldName: string, name: string, then: Pass[] = []): void {
  const old = prefixOf(oldName);
  const prefix = `${name}\0`;
  if (old === prefix) return;
  noteInput({ name: oldName });
  requireOneVersion(oldName);
  const moveAll = (oldPrefix: Bytes, newPrefix: Bytes): Pass => {
    const move = (key: Bytes, value: Bytes) => {
      const moved = checkKey(newPrefix + key.slice(oldPrefix.length));
      if (host.has(moved)) {
        throw misuse(`${oldName} would overwrite data of ${name}: first rename or delete that collection`);
      }
      put(moved, value);
      remove(key);
    };
    return (from) => visit(oldPrefix, from, move);
  };
  // The records of a feed move too, so that its consumers can go on.
  const moves = [moveAll(old, prefix), moveAll(recordsOf(oldName), recordsOf(name))];
  const passes = [...moves, copyForwards(oldName, name), forgetVersions(oldName), ...then];
  bypassing(oldName, () => convert(name, passes));
}

/**
 * Returns a pass that lets ids lead to the renamed rows that a split has moved. The old name keeps its forwards, because
 * a migration may set the rows aside only to store them under that name again.
 */
function copyForwards(oldName: string, name: string): Pass {
  const old = forwardsOf(oldName);
  const copy = (key: Bytes, hash: Bytes) => put(checkKey(forwardsOf(name) + key.slice(old.length)), hash);
  return (from) => visit(old, from, copy);
}

/** In a migration: deletes all entries of a collection or index of another version. The rules of `migrate` apply. */
export function deleteCollection(_cx: Context, name: string): void {
  const prefix = prefixOf(name);
  noteInput({ name });
  const removeAll: Pass = (from) => deleteWithTotals(name, from || prefix);
  const removeFeedRecords: Pass = (from) => visit(recordsOf(name), from, (key) => remove(key));
  bypassing(name, () => convert(name, [removeAll, removeFeedRecords, forgetVersions(name)]));
}

/**
 * Runs the passes of a conversion, and returns true if it is finished. Code that would only go wrong across several
 * steps is refused even if one step is enough, so that tests with little data show the mistake.
 */
function runPasses(state: StepState, name: string, passes: Pass[]): boolean {
  // Each step calls the author's function again, and so would repeat a change that comes before a conversion.
  if (changeCount() !== state.expectedChanges) {
    throw misuse(`convert ${name} before all other changes of the migration`);
  }
  const effects = changes.effects;
  for (const pass of passes.slice(state.progress.pass)) {
    const next = pass(state.from);
    if (changes.effects !== effects)
      throw misuse(`the conversion of ${name} cannot set timers or send requests`);
    // The next step continues this pass at `next`. Without such a key, the next pass begins at its start.
    state.from = next ?? "";
    const isPaused = next !== undefined;
    if (isPaused) return false;
    state.progress.pass++;
  }
  state.progress.pass = 0;
  return true;
}

/**
 * Runs a step. Returns the bytes that the next step gets as `saved`, or `undefined` if the migration is finished.
 * These bytes are the `Carryover`, the `Progress`, a zero byte, and the key at which the current pass continues.
 */
export function runStep(
  cx: Context,
  migrate: Migration,
  step: Omit<MigrationStep, "cursor">,
  previous: PreviousIndexes | undefined,
  saved?: Bytes,
): Bytes | undefined {
  // From here on, the call has the log index of the first step.
  const logIndex = host.index();
  const carryover = new Carryover(saved);
  const rest =
    saved?.slice(CARRYOVER_BYTES) ??
    `${host.toJson({ finished: [], pass: 0, unbuilt: unbuiltIndexes(previous) })}\0`;
  const end = rest.indexOf("\0");
  const progress = host.fromJson(rest.slice(0, end)) as Progress;
  const state: StepState = {
    progress,
    carryover,
    indexes: registry.collections.flatMap(({ indexes }) => indexes),
    guardsIndexes: previous !== undefined,
    from: rest.slice(end + 1),
    called: [],
    expectedChanges: changeCount(),
    isConverting: false,
  };
  runningStep = state;
  phase.current = "migrating";
  try {
    const needsAnotherStep = callMigration(cx, migrate, { ...step, cursor: progress.cursor }, state);
    const tables = registry.collections.filter(({ indexes }) => indexes.length > 0);
    progress.bypassesIndexes ||= tables.some((table) =>
      [table, ...table.indexes].some(({ name }) => namedInMigration.has(name)),
    );
    if (!needsAnotherStep) {
      // Each conversion of a table has rebuilt its indexes. After a rollback, the indexes of a different module count.
      const converted = tables.map(({ name }) => name).filter((name) => progress.finished.includes(name));
      if (step.from < step.to && !progress.bypassesIndexes) noteRebuilds(logIndex, converted);
      return undefined;
    }
  } finally {
    namedInMigration.clear();
    runningStep = undefined;
    phase.current = "running";
  }
  return `${carryover.save()}${host.toJson(progress)}\0${state.from}`;
}

/** Calls the author's function. Returns true if a conversion has paused, or the author asks for another step. */
function callMigration(cx: Context, migrate: Migration, step: MigrationStep, state: StepState): boolean {
  let result: ReturnType<Migration>;
  try {
    result = synchronous(migrate(cx, step));
  } catch (error) {
    if (!state.stop?.isPause) throw error;
    // A conversion has paused. The author must not have replaced its exception, or changed anything after it.
    if (error !== state.stop.error || changeCount() !== state.expectedChanges) throw mustNotCatch();
    return true;
  }
  // If a conversion threw and the function still returned, the author has caught the exception. Fail the step.
  if (state.stop) throw state.stop.isPause ? mustNotCatch() : state.stop.error;
  if (typeof result?.cursor !== "string") return false;
  state.progress.cursor = result.cursor;
  state.carryover.endFunction();
  return true;
}

function mustNotCatch(): Refusal {
  return misuse("a migration must not catch the exception of a conversion");
}
