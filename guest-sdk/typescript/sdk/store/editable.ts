// Records which collections an operator may correct with `quorate data`. correction.ts carries the corrections out.

import type { Context } from "../context.ts";
import { declare, registry } from "../registry.ts";
import type { JobScheduler } from "./jobs/job-scheduler.ts";
import type { StoredIndex } from "./table/table-index.ts";

export interface EditOptions {
  /**
   * `false` forbids corrections by operators, who then cannot retry or discard a failed job either. Use this if a rule
   * spans several rows. It prevents only mistakes, because an operator can deploy other code.
   */
  edits?: boolean;
}

/** The methods with which a correction writes to a table, map, set or item. */
export interface EditableRows {
  set(cx: Context, key: unknown, value: unknown): void;
  delete(cx: Context, key: unknown): void;
}

/** A collection of a kind that supports corrections, although `options` may forbid them. It has `rows` or `jobs`. */
export interface Editable {
  readonly name: string;
  readonly options: EditOptions | undefined;
  rows?: EditableRows;
  /** Only a table has this. */
  readonly indexes?: readonly StoredIndex<unknown, unknown, unknown>[];
  readonly jobs?: Pick<JobScheduler<unknown>, "allowsRetry" | "retryFailed" | "discardFailed">;
}

/** The option `edits` of `defineModule`. `start` sets it. */
export const moduleEdits = { areAllowed: true };

export function declareEditable(editable: Editable): void {
  declare(registry.editable, editable, `the collection ${editable.name}`);
}

export function findEditable(name: string): Editable | undefined {
  return registry.editable.find((editable) => editable.name === name);
}

/** Returns true if operators may correct the collection with this name. */
export function allowsEdits(name: string): boolean {
  const editable = findEditable(name);
  return moduleEdits.areAllowed && editable !== undefined && editable.options?.edits !== false;
}
