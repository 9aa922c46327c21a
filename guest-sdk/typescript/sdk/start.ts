// Hands a module to the runtime (host.d.ts), with its manifest, schema and exports. The build calls `start`
// after the top-level code of the module.

import "./console.ts";
import { Calls } from "./calls.ts";
import { exportsOf } from "./exports.ts";
import { handlersByName } from "./messages/inbox.ts";
import { reserveCalls } from "./messages/reserved.ts";
import type { Module } from "./module.ts";
import { unconfirmedParts } from "./per-partition.ts";
import { partitioning } from "./place.ts";
import { phase, registry } from "./registry.ts";
import { host } from "./runtime.ts";
import { schemaOf } from "./schema.ts";
import { guardRows } from "./split/placement.ts";
import { StateVersions } from "./state-versions.ts";
import { moduleEdits } from "./store/editable.ts";
import { requestFingerprints } from "./store/migration/stored-fingerprints.ts";
import { VERSION } from "./version.ts";

/** The settings of package.json. */
interface Settings {
  name: string;
  version: string;
  /**
   * Prepares the module for splits. An id that a call generates then stays in the same partition as the partition key
   * of that call.
   */
  strictKeys?: boolean;
  /** Makes the HTTP API refuse a timestamp that looks like seconds or milliseconds. */
  strictTimes?: boolean;
}

/** Checks the declarations, sets the library's global settings, and registers the module. */
export function start(module: Module, { name, version, strictKeys, strictTimes }: Settings): void {
  if (!Array.isArray(module?.errors)) throw new TypeError("the default export must be defineModule({ ... })");
  checkDeclarations();
  const commands = new Calls("command", module.commands);
  // Add the library's command for each collection of typed jobs. Workers call it to report the outcome of a job.
  for (const { tag, report } of registry.jobs) commands.reserve(tag, report);
  const queries = new Calls("query", module.queries);
  const handlers = handlersByName(module.messages);
  const functions = [...commands.functions.values(), ...queries.functions.values()];
  const hasKeys = functions.some(({ key, isKeyedByUser }) => key !== undefined || isKeyedByUser);
  partitioning.isUsed = hasKeys || handlers.size > 0 || registry.outboxes.length > 0;
  partitioning.hasStrictKeys = partitioning.isUsed && strictKeys === true;
  // Some parts of a module, such as a unique index, hold only within one partition. Record those that the author has
  // not accepted in the option `perPartition`. With strict keys, they keep the module from being partitioned.
  partitioning.unconfirmed = unconfirmedParts(module, commands, queries, handlers);
  partitioning.confirmed = module.perPartition ?? [];
  guardRows([...functions, ...handlers.values()].map(({ idOf }) => idOf));
  // Add the library's own commands and queries. `relay` names the only authenticated client that may carry messages.
  if (partitioning.isUsed) reserveCalls(commands, queries, handlers, module.relay ?? "relay");
  const versions = new StateVersions(module);
  // Operators may correct rows with `quorate data`, unless the module forbids it.
  moduleEdits.areAllowed = module.edits !== false;
  // From here on, declaring a collection outside a migration is an error (registry.ts).
  phase.current = "running";
  host.register({
    manifest: {
      name,
      version,
      abi: 1,
      "state-version": versions.current,
      "migrates-from": versions.migratesFrom,
      "migrates-down-to": versions.migratesDownTo,
      codec: "json",
      sdk: VERSION,
      // The build turns this field into the export `quorate_yields`.
      yields: registry.yields === true,
    },
    schema: schemaOf(commands, queries, handlers, strictTimes),
    exports: exportsOf(module, versions, commands, queries),
    fingerprints: requestFingerprints(versions.migrations),
  });
}

/** Throws if two declarations would share their stored keys, or clients could not tell them apart. */
function checkDeclarations(): void {
  const { collections, stored, schedules, errors, requests } = registry;
  const namesOf = (declarations: { name: string }[]) => declarations.map(({ name }) => name);
  const indexes = collections.flatMap((collection) => collection.indexes);
  const withTimers = stored.filter(({ kind }) => kind === "timers" || kind === "jobs");
  const errorDefinitions = errors.map(({ definition }) => definition);
  const errorCodes = errorDefinitions.map(({ code }) => code);
  // A client receives a job or request as `{"VARIANT": ...}`, and tells the kinds apart by that name.
  const variants = requests.map(({ variant }) => variant);

  checkDistinct(namesOf([...collections, ...indexes]), "collections or indexes have the name");
  checkDistinct(namesOf(withTimers), "timers or jobs have the name");
  checkDistinct(namesOf(schedules), "schedules have the name");
  checkDistinct(namesOf(errorDefinitions), "errors have the name");
  checkDistinct(errorCodes, "errors have the code");
  if (variants.length > 1 && variants.includes(undefined)) {
    throw new TypeError(
      "the module has several kinds of jobs or requests, so give each the option `variant`",
    );
  }
  checkDistinct(variants, "jobs or requests have the variant");
}

function checkDistinct(values: unknown[], what: string): void {
  const repeated = values.findIndex((value, at) => values.indexOf(value) !== at);
  if (repeated >= 0) throw new TypeError(`two ${what} ${values[repeated]}`);
}
