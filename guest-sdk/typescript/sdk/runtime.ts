// The functions of the runtime. Tests also import a module into Node.js, where there are none, and only
// the descriptions of the module are used.

/// <reference path="./host.d.ts" />

export type Bytes = QuorateBytes;

export const isInModule = typeof quorateHost !== "undefined";

export const host = isInModule ? quorateHost : ({} as QuorateHost);

/** Speeds up a function in a module. In Node.js, nothing calls the result. */
export const shortcut: QuorateHost["shortcut"] = isInModule
  ? host.shortcut
  : (_operation, _prefix, _key, _value, general) => general;

/** Speeds up the conversions with a shape, in a module. */
export const plan: QuorateHost["plan"] = isInModule ? host.plan : () => {};
