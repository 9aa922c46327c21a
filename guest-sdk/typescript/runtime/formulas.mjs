// Finds the functions of rows that need no region (sdk/isolation.ts).
//
// A *formula* computes its result from its argument with operators and literals alone, as `(row) => [row.city, row.name]`
// and `(old) => ({ ...old, cents: 100 * old.euros })` do. It uses no outer variable, calls nothing, and assigns to no
// property. A decoded row is plain data, so a formula leaves nothing behind, unless the author has put code on
// the built-in prototypes.

import { names } from "./constants.mjs";
import { valuesIn } from "./heap.mjs";

/** The tag of the library's request, which also has the function and a byte for the answer. */
export const FORMULA = "'formula";

/** The instructions that a formula may have (quickjs-opcode.h), without the digits at the end of their short forms. */
const INSTRUCTIONS = names(`
  push_ push_minus push_i push_const push_atom_value push_empty_string push_bigint_i push_true push_false null undefined
  dup drop swap nip nop get_arg get_loc get_loc0_loc get_loc_check put_loc set_loc set_loc_uninitialized
  get_field get_length get_array_el to_object object define_field copy_data_properties array_from
  neg plus not lnot typeof typeof_is_undefined add sub mul div mod pow shl sar shr and or xor
  lt lte gt gte eq neq strict_eq strict_neq is_null is_undefined is_undefined_or_null
  if_true if_false goto return return_undef`);

/**
 * Sets the byte of each request whose function is a formula.
 *
 * @param {import("./heap.mjs").Heap} heap
 * @param {Uint8Array} memory The saved memory of the module.
 */
export function markFormulas(heap, memory) {
  const { requests } = heap.roots;
  // An older library has none.
  if (typeof requests === "string" || prototypesReachAuthor(heap)) return;
  for (const subject of heap.object(requests).slots.slice(1)) {
    const [tag, ofRow, answer] = heap.object(Number(subject)).slots;
    if (tag !== FORMULA || typeof ofRow === "string") continue;
    // A bound or built-in function has no bytecode.
    const { code } = heap.object(ofRow);
    if (code && heap.code(code).instructions.every(isAllowed)) {
      memory[Number(heap.object(Number(answer)).slots[0])] = 1;
    }
  }
}

/**
 * Returns true if plain data may inherit a function of the author. An operator can run it without a call, as a getter or
 * as `toString`.
 *
 * @param {import("./heap.mjs").Heap} heap
 */
function prototypesReachAuthor(heap) {
  const reached = new Set(heap.roots.prototypes);
  for (const value of reached) {
    if (typeof value === "string") continue;
    const object = heap.object(value);
    // A proxy or a bound function hides the code that it runs.
    if (object.kind === "unknown" || (object.code && !heap.code(object.code).isOfLibrary)) return true;
    for (const next of [object.prototype, ...valuesIn(object)]) reached.add(next);
  }
  return false;
}

/** @param {import("./heap.mjs").Instruction} instruction */
const isAllowed = ({ name }) => INSTRUCTIONS.has(`'${name.replace(/\d+$/, "")}`);
