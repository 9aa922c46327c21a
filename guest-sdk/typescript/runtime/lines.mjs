// Lists the bytecode of each line that the author has written, so that a search can name the lines that it never ran.
// The list becomes the custom section `quorate_lines`, which sim/src/search/wasm_parts.rs reads. Nodes ignore it.

import { authorLines } from "./positions.mjs";

/** @typedef {import("./heap.mjs").Instruction} Instruction */

/**
 * Returns the addresses of some instructions for each file and line, such as `{"src/module.ts":{"12":[540112]}}`.
 * A line has run in full if all of these have run.
 *
 * @param {import("./heap.mjs").Heap} heap
 * @param {import("./positions.mjs").SourceMap} sourceMap
 */
export function listLines(heap, sourceMap) {
  const find = authorLines(sourceMap);
  /** @type {Record<string, Record<number, number[]>>} */
  const files = {};
  const functions = new Set(heap.roots.functions.map((address) => heap.object(address).code));
  // The loop also visits the inner functions that it adds.
  for (const address of functions) {
    const { start, bytecode, positions } = heap.positions(address);
    if (!find(start)) continue;
    const { constants, instructions } = heap.code(address);
    for (const constant of constants) {
      if (typeof constant === "object") functions.add(constant.code);
    }
    const failures = failuresIn(instructions);
    for (const position of positions) {
      const source = find(position);
      if (!source || failures.some(({ from, to }) => from <= position.offset && position.offset <= to))
        continue;
      const lines = files[source.file] ?? {};
      lines[source.line] = [...(lines[source.line] ?? []), bytecode + position.offset];
      files[source.file] = lines;
    }
  }
  return files;
}

/**
 * Returns the offsets of each `throw new Error(...)`, which a correct module never reaches.
 *
 * @param {Instruction[]} instructions
 */
function failuresIn(instructions) {
  const failures = [];
  let from;
  for (const [at, { name, atom, offset }] of instructions.entries()) {
    // `new` duplicates the constructor.
    const isNewError = name === "get_var" && atom.endsWith("Error") && instructions[at + 1]?.name === "dup";
    if (isNewError) from = offset;
    if (name === "throw" && from !== undefined) {
      failures.push({ from, to: offset });
      from = undefined;
    }
  }
  return failures;
}
