// The definition of a whole module.

import type { Context, Ignored } from "./context.ts";
import type { ErrorClass } from "./errors.ts";
import type { ModuleFunction } from "./functions.ts";
import type { Invariant } from "./invariants.ts";
import type { MessageHandler } from "./messages/inbox.ts";
import { registry } from "./registry.ts";
import type { Rule } from "./rules.ts";
import type { Migration } from "./store/migration.ts";

export type Commands = Record<string, ModuleFunction<"command">>;
export type Queries = Record<string, ModuleFunction<"query">>;

/** The values that a client named when it opened its session. Only the cluster can set `quorate.client`. */
export type Capabilities = Readonly<Record<string, string | undefined>>;

export type SessionEnd = "expired" | "closed-by-client" | "closed-by-module" | "too-slow" | "other";

export interface ModuleDefinition<C extends Commands = Commands, Q extends Queries = Queries> {
  commands?: C;
  queries?: Q;
  /**
   * Functions that throw if the data is wrong. The simulator runs them after each step, and a deployment on the data
   * that it converts.
   */
  invariants?: Record<string, Invariant>;
  /** Functions that throw if a step is wrong. They see its call, and the data before and after it. Only the simulator runs them. */
  rules?: Record<string, Rule<NoInfer<C>>>;
  /** The messages that the module accepts from other services and partitions. */
  messages?: Record<string, MessageHandler>;
  /** The only client that may carry messages between services, on a cluster with identities. By default `relay`. */
  relay?: string;
  /**
   * Some parts of a module change their meaning on several partitions: for example, each partition has its own value
   * of an item. A deployment to partitions refuses such parts, and names each, such as `"item total"`. List these names
   * here to confirm that the parts are meant to work within each partition.
   */
  perPartition?: string[];
  /** The version of the stored data, 1 by default. Increase it if an older module could not read the data. */
  stateVersion?: number;
  /**
   * Converts the data of each of these state versions to the current one, while commands wait. Only one migration
   * runs. If it includes the work of later ones, `to` says how far it goes.
   */
  migrateFrom?: Record<number, Migration | { to: number; migrate: Migration }>;
  /** Converts the current data back to each of these state versions, for a rollback. `from` is like `to` above. */
  migrateDownTo?: Record<number, Migration | { from: number; migrate: Migration }>;
  /** Collections, timers and fields of another version whose data a deployment may lose, such as `"cards.remark"`. */
  dropped?: string[];
  /** `false` forbids operators to correct any row with `quorate data`, and to try a failed job again. */
  edits?: boolean;
  /** Runs when a cluster installs the module, but not at an upgrade. */
  init?: (cx: Context, argument: string) => Ignored;
  /** Runs when a client opens a session. A refusal rejects the session. */
  sessionCreated?: (cx: Context, session: string, capabilities: Capabilities) => Ignored;
  /** Runs after a session has ended. After an exception, it runs again later. */
  sessionExpired?: (cx: Context, session: string, reason: SessionEnd, capabilities: Capabilities) => Ignored;
  /** Runs when a client has acknowledged the module's requests up to this number. */
  requestAcknowledged?: (cx: Context, session: string, upTo: number) => Ignored;
}

export interface Module<C extends Commands = Commands, Q extends Queries = Queries>
  extends Omit<ModuleDefinition<C, Q>, "rules"> {
  // biome-ignore lint/suspicious/noExplicitAny: with `C` here, a module with certain commands would not be a `Module`.
  rules?: Record<string, Rule<any>>;
  /**
   * The errors that were declared before the module. The list is a copy, because a test may import further modules,
   * which declare their errors in the same registry.
   */
  readonly errors: readonly ErrorClass[];
}

/** Defines a module. Make it the default export of the main file. */
export function defineModule<
  C extends Commands = Record<never, never>,
  Q extends Queries = Record<never, never>,
>(definition: ModuleDefinition<C, Q>): Module<C, Q> {
  return { ...definition, errors: [...registry.errors] };
}
