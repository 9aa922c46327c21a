// Computes the *fingerprints* of collections and indexes. If two modules have equal ones, they interpret the rows
// alike, and a deployment need not read them.
//
// The library lists the parts of each collection, such as its options and the functions of its types and indexes
// (sdk/store/migration/stored-fingerprints.ts). The fingerprint is a hash of all that these parts reach in the heap after the
// top-level code: objects, bytecode and captured variables. So it does not matter how that code has computed them.
// Addresses, source positions and the names of variables are left out.
//
// In doubt, there is no fingerprint. The library is trusted not to change its objects. All other functions may reach
// only constants (constants.mjs).
//
// A migration or a row upgrade gets an *outline*. That hash covers only the author's functions, so it stays the same if the
// library or the type of a collection changes. It proves nothing (host/upgrade/src/unrun.rs has its use).

import { createHash } from "node:crypto";
import { BUILT_INS, Constants, names } from "./constants.mjs";
import { FORMULA } from "./formulas.mjs";
import { cached, valuesIn } from "./heap.mjs";

/** @typedef {import("./heap.mjs").Value} Value */

/** The content of an object or bytecode, and the values to which it refers. @typedef {{ label: string, values: Value[] }} Part */

const FINGERPRINT_BYTES = 16;
/** These properties lead to source positions, or to the constructor `Function`, and so to any global. */
const REFLECTION = names("stack lineNumber columnNumber constructor");
/** The properties that a function has by itself. */
const FUNCTION_PROPERTIES = names("length name prototype");
/** The instructions whose atom is the name of a variable. The bundler changes it if the author takes the same name. */
const NAMING = /^(set_name|define_class|throw_error)$/;

/** @param {unknown} content */
const digest = (content) => createHash("sha256").update(JSON.stringify(content)).digest("base64");

/**
 * Computes the fingerprints that the library asks for, and writes them into its buffer.
 *
 * @param {import("./heap.mjs").Heap} heap
 * @param {string} toolchain A hash of the runtime, the library and the settings.
 * @param {Uint8Array} memory The saved memory of the module.
 */
export function writeFingerprints(heap, toolchain, memory) {
  const { requests, global, prototypes } = heap.roots;
  // An older library asks for none.
  if (typeof requests === "string") return;
  const [output, ...subjects] = heap.object(requests).slots;
  const start = Number(heap.object(Number(output)).slots[0]);
  const constants = new Constants(heap);
  const graph = new Graph(heap, constants);

  const globals = heap.object(global).properties.filter(({ name }) => BUILT_INS.has(name));
  const roots = [toolchain, ...prototypes, ...globals.flatMap(({ name, values }) => [name, ...values])];
  let builtIns = constants.changesBuiltIns ? undefined : graph.hash(roots);
  if (builtIns && constants.changesAnyOf(builtIns.numbers)) builtIns = undefined;

  for (const [at, subject] of subjects.entries()) {
    const [tag, migration] = heap.object(Number(subject)).slots;
    if (tag === FORMULA) continue;
    const result =
      tag === "'outline"
        ? graph.outline(migration)
        : builtIns && graph.hash([builtIns.hash, subject], builtIns.numbers);
    if (!result) continue;
    memory.set(
      Buffer.from(result.hash, "base64").subarray(0, FINGERPRINT_BYTES),
      start + at * FINGERPRINT_BYTES,
    );
  }
}

/** The heap as a graph that can be hashed. Each method returns `undefined` in doubt. */
class Graph {
  #heap;
  #constants;

  /** @param {import("./heap.mjs").Heap} heap @param {Constants} constants */
  constructor(heap, constants) {
    this.#heap = heap;
    this.#constants = constants;
  }

  /**
   * Hashes all that `roots` reach. Objects get numbers in the order of their discovery, in place of their addresses.
   *
   * @param {Value[]} roots
   * @param {Map<number, number>} known The numbers of the objects that an earlier hash covers.
   */
  hash(roots, known = new Map(), partAt = this.#object) {
    /** @type {Map<number, number>} */
    const numbers = new Map();
    /** @param {Value} value */
    const refer = (value) => {
      if (typeof value === "string") return value;
      if (!known.has(value) && !numbers.has(value)) numbers.set(value, known.size + numbers.size);
      return known.get(value) ?? numbers.get(value);
    };
    const content = [roots.map(refer)];
    // The loop also visits the objects that `refer` adds.
    for (const address of numbers.keys()) {
      const part = partAt(address);
      if (!part) return undefined;
      content.push([part.label, ...part.values.map(refer)]);
    }
    return { hash: digest(content), numbers };
  }

  /** Hashes the author's functions that `root` reaches, and the primitives that they capture. @param {Value} root */
  outline(root) {
    return this.hash([root], new Map(), (address) => {
      const { code, variables, properties } = this.#heap.object(address);
      if (code && !this.#heap.code(code).isOfLibrary) {
        return { label: this.#outlineOf(code), values: variables.map(({ value }) => value) };
      }
      // The name tells one collection from another.
      const name = code ? undefined : properties.find(({ name }) => name === "'name")?.values[0];
      return { label: typeof name === "string" ? name : "", values: [] };
    });
  }

  /** Hashes the instructions of a function and of its inner functions. @param {number} address @returns {string} */
  #outlineOf(address) {
    const code = this.#heap.code(address);
    const constants = code.constants.map((constant) => {
      if (typeof constant === "object") return this.#outlineOf(constant.code);
      return typeof constant === "string" ? constant : "";
    });
    return digest([stepsOf(code), constants]);
  }

  /** @type {(address: number) => Part | undefined} */
  #object = cached((address) => {
    const heap = this.#heap;
    const object = heap.object(address);
    const { kind, classId, isExtensible, prototype, variables } = object;
    let { properties, slots } = object;
    const code = object.code ? this.#code(object.code) : { label: "", values: [] };
    if (!code || kind === "unknown" || address === heap.roots.global) return undefined;
    if (kind === "bytes") slots = [digest(heap.bytes(slots[0], slots[1]).toString("base64"))];
    if (object.code && heap.code(object.code).isOfLibrary) {
      properties = properties.filter(({ name }) => name !== "'name");
    } else if (object.code && !this.#isStateless(object)) {
      return undefined;
    }
    const layout = properties.map(({ name, flags }) => [name, flags]);
    const captured = variables.map(({ value }) => value);
    return {
      label: JSON.stringify([classId, isExtensible, layout, code.label]),
      values: [prototype, ...valuesIn({ ...object, properties, slots }), ...captured, ...code.values],
    };
  });

  /** Returns true if a function of the author has no data that could change. @param {import("./heap.mjs").HeapObject} object */
  #isStateless({ properties, variables }) {
    if (!properties.every(({ name }) => FUNCTION_PROPERTIES.has(name))) return false;
    // The instances of a class share its prototype, which must have nothing but `constructor`.
    const shared = properties.find(({ name }) => name === "'prototype")?.values[0];
    if (typeof shared === "number" && this.#heap.object(shared).properties.length > 1) return false;
    return variables.every((variable) => this.#constants.has(variable));
  }

  /** @type {(address: number) => Part | undefined} */
  #code = cached((address) => {
    const { isOfLibrary, parameters, traits, instructions, constants } = this.#heap.code(address);
    if (!isOfLibrary && instructions.some(reachesAnything)) return undefined;
    /** @type {Value[]} */
    let values = [];
    for (const constant of constants) {
      if (typeof constant !== "object") {
        values.push(constant);
        continue;
      }
      const inner = this.#code(constant.code);
      if (!inner) return undefined;
      values = values.concat(digest([inner.label, this.#heap.code(constant.code).captures]), inner.values);
    }
    const steps = stepsOf(this.#heap.code(address));
    return { label: digest([parameters, traits, constants.length, steps]), values };
  });
}

/**
 * Returns the instructions in a form that stays equal if the bundler renames a variable. The pattern `{ a }` then
 * becomes `{ a: a2 }`, for which QuickJS writes one instruction as two. So a jump names a step, and not a byte.
 *
 * @param {import("./heap.mjs").Code} code
 */
function stepsOf({ instructions, isOfLibrary }) {
  const steps = [];
  const stepAt = new Map();
  for (const { name, atom, operand, offset, target } of instructions) {
    stepAt.set(offset, steps.length);
    if (target !== undefined) steps.push({ text: name.replace(/\d+$/, ""), target });
    else if (name === "get_field2") steps.push({ text: "dup 0 " }, { text: `get_field 0 ${atom}` });
    else steps.push({ text: `${name} ${operand} ${isOfLibrary && NAMING.test(name) ? "" : atom}` });
  }
  return steps.map(({ text, target }) => [text, stepAt.get(target)]);
}

/** Returns true if an instruction may read something that the hash lacks. @param {import("./heap.mjs").Instruction} instruction */
function reachesAnything({ name, atom }) {
  const usesGlobal = name.includes("_var") && atom !== "";
  if (usesGlobal) return !BUILT_INS.has(atom);
  return name === "get_super" || (name.startsWith("get_field") && REFLECTION.has(atom));
}
