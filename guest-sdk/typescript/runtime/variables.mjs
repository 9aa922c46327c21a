// Lists the memory of the module's *variables*: all data of the author and of packages that outlives a call. A node ends
// an instance once a call has changed this memory, so that no call sees what another has left
// (docs/internals/module-abi.md, "Variables").
//
// The search begins with the global object, and with the variables that functions have captured. It follows all that
// these hold, and skips the library, and the data that constants.mjs has proved constant.

/** @typedef {[start: number, length: number]} ByteRange */

/** Stands for variables that cannot be listed. Each call then gets a new instance. @type {ByteRange[]} */
export const ALL_MEMORY = [[0, 2 ** 32 - 1]];
/** A node compares at most 4096 ranges. Adjacent ones merge, so the search goes a little further. */
const RANGES_MAX = 8192;

/**
 * Returns the ranges, and keeps the values in them from being freed in `memory` (src/footprints.c).
 *
 * @param {import("./heap.mjs").Heap} heap
 * @param {import("./constants.mjs").Constants} constants
 * @param {Uint8Array} memory The saved memory of the module.
 * @returns {ByteRange[]}
 */
export function listVariables(heap, constants, memory) {
  const { global, prototypes, functions } = heap.roots;
  const { changesBuiltIns } = constants;
  /** @type {ByteRange[]} */
  const ranges = [];
  /** @type {Set<number>} */
  const counts = new Set();
  const objects = new Set([global]);
  if (changesBuiltIns) {
    for (const prototype of prototypes) if (typeof prototype === "number") objects.add(prototype);
  }

  /** Returns false if the search cannot succeed. @param {import("./heap.mjs").Footprint} footprint */
  const add = (footprint) => {
    for (const [kind, address = 0, length = 0] of footprint) {
      if (kind === "unknown") return false;
      if (kind === "native" && !changesBuiltIns) break;
      if (kind === "bytes" && length > 0) ranges.push([address, length]);
      if (kind === "count") counts.add(address);
      if (kind === "object" || (kind === "prototype" && !prototypes.includes(address))) objects.add(address);
    }
    return ranges.length <= RANGES_MAX;
  };

  const captured = functions.flatMap((address) => heap.object(address).variables);
  for (const variable of new Map(captured.map((variable) => [variable.address, variable])).values()) {
    const { address, value } = variable;
    if (constants.mayBeAssigned(variable)) {
      if (!add(heap.variableFootprint(address))) return ALL_MEMORY;
    } else if (typeof value === "number") {
      // A function counts as constant even if it changes its own properties, as a class does with `this.count++`.
      if (heap.object(value).kind === "function" || !constants.has(variable)) objects.add(value);
    }
  }
  // The loop also visits the objects that `add` finds.
  for (const address of objects) {
    if (!add(heap.footprint(address))) return ALL_MEMORY;
  }

  const view = new DataView(memory.buffer);
  for (const address of counts) view.setInt32(address, view.getInt32(address, true) + 1, true);
  return merged(ranges);
}

/** @param {ByteRange[]} ranges */
function merged(ranges) {
  /** @type {ByteRange[]} */
  const result = [];
  for (const [start, length] of ranges.sort(([a], [b]) => a - b)) {
    const last = result.at(-1);
    if (last && start <= last[0] + last[1]) last[1] = Math.max(last[1], start + length - last[0]);
    else result.push([start, length]);
  }
  return result;
}
