// Everything that the top-level code of a module declares, in order. Functions such as `map` and `defineError` add
// to the registry, and the library reads it to build the schema and to dispatch timers and hooks.

import type { Context } from "./context.ts";
import type { ErrorClass } from "./errors.ts";
import type { OutboxInterface } from "./messages/outbox.ts";
import type { Requests } from "./requests.ts";
import type { Owned } from "./split/declarations.ts";
import type { Collection, FiredTimer } from "./store/collection.ts";
import type { Editable } from "./store/editable.ts";
import type { Retention } from "./store/feed.ts";
import type { Schedule } from "./store/jobs/schedules.ts";
import type { JobsInterface } from "./store/jobs/typed-jobs.ts";
import type { Stored } from "./store/migration/stored.ts";

interface Registry {
  collections: Collection[];
  /** Handles the author's timers, by each of their names. */
  timers: Record<string, (cx: Context, timer: FiredTimer) => void>;
  schedules: Schedule[];
  feeds: Retention[];
  /** The types of all stored data, for the check before a deployment. */
  stored: Stored[];
  /** The collections that `quorate data` can change, with the options that may forbid it. */
  editable: Editable[];
  /** What a split does with each collection, and with the timers. */
  owned: Owned[];
  errors: ErrorClass[];
  requests: Requests<unknown>[];
  /** Only *typed* jobs, whose workers report with a command of the library (store/jobs/typed-jobs.ts). */
  jobs: JobsInterface[];
  outboxes: OutboxInterface[];
  /** Set if the module's code has `shouldYield`. */
  yields?: true;
}

export const registry: Registry = {
  collections: [],
  timers: Object.create(null),
  schedules: [],
  feeds: [],
  stored: [],
  editable: [],
  owned: [],
  errors: [],
  requests: [],
  jobs: [],
  outboxes: [],
};

/** A module is "loading" while its top-level code runs in the build. Then it is "running", except during a migration. */
export const phase = { current: "loading" as "loading" | "running" | "migrating" };

/** Returns true for a declaration of top-level code. A migration may declare an old version's collection, which is not listed. */
export function isListed(what: string): boolean {
  if (phase.current === "running") throw new Error(`declare ${what} at the top level of a file`);
  return phase.current === "loading";
}

export function declare<T, D extends T>(list: T[], declared: D, what: string): D {
  if (isListed(what)) list.push(declared);
  return declared;
}
