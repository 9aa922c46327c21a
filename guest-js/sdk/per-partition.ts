// Finds the parts of a module that change their meaning on several partitions (docs/build/keys.md).
//
// A unique index, for example, then holds only within each partition. The author *confirms* that this is intended by
// naming the part in `perPartition`. With strict keys, a module with an unconfirmed part cannot be partitioned.

import type { Calls } from "./calls.ts";
import { isOpenToUsers } from "./functions.ts";
import type { Handlers } from "./messages/inbox.ts";
import type { Module } from "./module.ts";
import { registry } from "./registry.ts";

/** Returns the unconfirmed parts, each as its kind and its name, such as `item total`. */
export function unconfirmedParts(module: Module, commands: Calls, queries: Calls, handlers: Handlers) {
  const { perPartition: confirmed = [] } = module;
  if (!Array.isArray(confirmed)) throw new TypeError('`perPartition` is a list, such as ["item total"]');

  const parts = [...keylessForUsers(commands), ...keylessForUsers(queries)];
  for (const [name, { key }] of handlers) {
    if (key === undefined) parts.push(`message ${name}`);
  }
  for (const { name, kind, index } of registry.stored) {
    const hasOwnCommands = kind === "jobs" && !registry.jobs.some((typed) => typed.name === name);
    // An item that says what a split does with it is meant to exist in each partition.
    const isPlainItem = kind === "item" && !hasOwner(name);
    if (isPlainItem || hasOwnCommands || index?.unique) parts.push(`${kind} ${name}`);
  }
  for (const { name } of registry.schedules) parts.push(`schedule ${name}`);
  if (module.init) parts.push("init");
  return parts.filter((part) => !confirmed.includes(part));
}

function hasOwner(item: string): boolean {
  return registry.owned.some(
    ({ kind, name, rule }) => kind === "item" && name === item && rule !== undefined,
  );
}

/** Returns the functions whose partition a user can choose. Public queries check nobody, so they do not count. */
function keylessForUsers({ kind, functions }: Calls): string[] {
  const parts = [];
  for (const callee of functions.values()) {
    const hasKey = callee.key !== undefined || callee.isKeyedByUser;
    if (isOpenToUsers(callee) && !callee.definition.public && !hasKey) parts.push(`${kind} ${callee.name}`);
  }
  return parts;
}
