// The functions of the runtime. Tests also import a module into Node.js, where there are none, and only
// the descriptions of the module are used.

/// <reference path="./host.d.ts" />

export type Bytes = QuorateBytes;

export const isInModule = typeof quorateHost !== "undefined";

/**
 * In Node.js, test/host.ts supplies the functions that read a collection. Some files copy these few when they are
 * imported, which may be earlier. Their copies pass each call on.
 */
function hostOfTests(): QuorateHost {
  const functions: Record<string, (...args: unknown[]) => unknown> = {};
  for (const name of ["get", "toKeyAs", "fromKeyAs", "toStringKey", "toIntegerKey", "fromIntegerKey"]) {
    const early = (...args: unknown[]): unknown => {
      if (functions[name] === early) throw new TypeError("only a module can use its collections");
      return functions[name]?.(...args);
    };
    functions[name] = early;
  }
  return functions as unknown as QuorateHost;
}

export const host = isInModule ? quorateHost : hostOfTests();

/** Speeds up a function in a module. In Node.js, nothing calls the result. */
export const shortcut: QuorateHost["shortcut"] = isInModule
  ? host.shortcut
  : (_operation, _prefix, _key, _value, general) => general;

/** Speeds up the conversions with a shape, in a module. */
export const plan: QuorateHost["plan"] = isInModule ? host.plan : () => {};
