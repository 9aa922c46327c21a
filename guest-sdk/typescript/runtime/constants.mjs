// Decides which variables of the author and of packages are *constant*: no call can change them or their content.
//
// Top-level code has ended, so only the functions in the heap can still run. A variable is constant if none of them
// assigns it. An object in it must also be frozen, or else have no other holder and be used only in ways that are
// known to read, such as `STOP_WORDS.has(word)` and `RATES[country]`.

import { cached, valuesIn } from "./heap.mjs";

/** @typedef {import("./heap.mjs").Value} Value */
/** @typedef {import("./heap.mjs").Code} Code */
/** @typedef {import("./heap.mjs").HeapObject} HeapObject */

/** An instruction in a function. @typedef {{ code: Code, at: number }} Site */

/** Returns the `Value`s of the names in a text. @param {string} text */
export const names = (text) => new Set(text.split(/\s+/).map((name) => `'${name}`));

/** The globals that a function with a fingerprint may use. Each fingerprint covers all of them. */
export const BUILT_INS = names(`Array ArrayBuffer BigInt Boolean DataView Date Error Float32Array Float64Array
  Infinity Int8Array Int16Array Int32Array JSON Map Math NaN Number Object Promise RangeError Reflect RegExp Set String
  Symbol SyntaxError TypeError Uint8Array Uint16Array Uint32Array atob btoa console decodeURI decodeURIComponent
  encodeURI encodeURIComponent isFinite isNaN parseFloat parseInt undefined`);

// Methods of the built-in classes, by what they do with the object.
const RETURN_A_PRIMITIVE = names("has includes indexOf lastIndexOf join getTime");
const RETURN_AN_ITEM = names("get at");
const COPY_THE_ITEMS = names("slice concat keys values entries");
const CALL_BACK = names("some every find findIndex findLast findLastIndex filter map flatMap forEach");
const MATCH = names("test exec");
// Methods by what they do with their first argument.
const TAKE_A_PATTERN = names("replace replaceAll match matchAll search split");
const CHANGE_AN_OBJECT = names("assign defineProperty defineProperties deleteProperty set setPrototypeOf");

/** The instructions with which an assignment to a property, or its deletion, takes the object from the stack. */
const ASSIGNMENT = /^(put_field|put_array_el|insert[23]|to_propkey2|dup2|delete)$/;
/** The instructions with which the call of a method takes it from the stack. `perm3` is for spread arguments. */
const METHOD_CALL = /^((tail_)?call_method|perm3)$/;
/** The instructions that store a value, or hand it to other code. */
const KEEPS_A_VALUE = /^((put|set)_(loc|arg|var)|(tail_)?call|return|define_field|array_from|dup$)/;

// Numbers of QuickJS.
const CAPTURED_BY_OUTER = 2;
const CONFIGURABLE_OR_WRITABLE = 3;
const REGEXP_GLOBAL = 1;
const REGEXP_STICKY = 32;

/**
 * Returns the instruction that takes the result of `site` from the stack, and the number of values `above` that
 * result. All branches of an expression lead to the same instruction, so this follows just one.
 *
 * @param {Site} site
 */
function consumerOf({ code, at }) {
  let above = 0;
  let jumpTarget = 0;
  for (at++; at < code.instructions.length; at++) {
    const { name, atom, offset, target = 0, pops, pushes } = code.instructions[at];
    if (offset < jumpTarget) continue;
    if (pops > above) return { code, at, name, atom, above };
    above += pushes - pops;
    const isJump = name.startsWith("goto");
    if (isJump) jumpTarget = target;
    if (isJump ? target <= offset : /^(ret|throw|tail_)/.test(name)) break;
  }
  return { code, at, name: "unknown", atom: "", above };
}

/** Returns the name of the method whose first argument begins at `site`, or "". @param {Site} site */
function methodBefore({ code, at }) {
  const previous = code.instructions[at - 1];
  return previous?.name === "get_field2" ? previous.atom : "";
}

/** Returns true if the expression that begins at `site` changes an object, as `Math.round = f` does. @param {Site} site */
function changesProperty(site) {
  let next = consumerOf(site);
  while (next.name === "get_field" || (next.name === "get_array_el" && next.above === 1))
    next = consumerOf(next);
  if (next.name === "get_field2") return !METHOD_CALL.test(consumerOf(next).name);
  if (ASSIGNMENT.test(next.name)) return next.above > 0;
  return METHOD_CALL.test(next.name) && CHANGE_AN_OBJECT.has(methodBefore(site));
}

/**
 * Returns true if the expression that begins at `site` keeps an object of the built-ins or passes it on, as
 * `const text = String.prototype` does. Any code may then change that object.
 *
 * @param {import("./heap.mjs").Heap} heap @param {Value | undefined} value The result of `site`. @param {Site} site
 * @returns {boolean}
 */
function leaksObject(heap, value, site) {
  if (typeof value !== "number") return false;
  const { kind, properties } = heap.object(value);
  const next = consumerOf(site);
  if (next.name !== "get_field") return kind !== "function" && KEEPS_A_VALUE.test(next.name);
  return leaksObject(heap, properties.find(({ name }) => name === next.atom)?.values[0], next);
}

export class Constants {
  /** True if a function assigns to the global object, or may change a built-in. */
  changesBuiltIns = false;
  #heap;
  #globals;
  /** The addresses of the variables that a function may assign. */
  #assigned = new Set();
  /** The instructions that read a variable. @type {(address: number) => Site[]} */
  #reads = cached(() => []);
  #verdicts = new Map();

  /** @param {import("./heap.mjs").Heap} heap */
  constructor(heap) {
    this.#heap = heap;
    const { properties } = heap.object(heap.roots.global);
    this.#globals = new Map(properties.map(({ name, values }) => [name, values[0]]));
    for (const { code, variables } of heap.roots.functions.map(heap.object)) {
      this.#scan(
        heap.code(code),
        variables.map(({ address }) => address),
      );
    }
  }

  /** @param {import("./heap.mjs").Variable} variable @returns {boolean} */
  has({ address, isOnStack, value }) {
    if (isOnStack || this.#assigned.has(address)) return false;
    if (!this.#verdicts.has(address)) this.#verdicts.set(address, this.#stays(value, this.#reads(address)));
    return this.#verdicts.get(address);
  }

  /** Returns true if a function may change one of these objects through a variable. @param {Map<Value, number>} objects */
  changesAnyOf(objects) {
    const variables = this.#heap.roots.functions.flatMap((address) => this.#heap.object(address).variables);
    return variables.some(
      ({ address, value }) =>
        objects.has(value) &&
        this.#reads(address).some((site) => changesProperty(site) || leaksObject(this.#heap, value, site)),
    );
  }

  /** Notes the uses of variables in a function and its inner functions. @param {Code} code @param {number[]} variables */
  #scan(code, variables) {
    for (const [at, { name, atom, operand }] of code.instructions.entries()) {
      if (name.startsWith("get_var_ref")) {
        this.#reads(variables[operand]).push({ code, at });
      } else if (/^((put|set)_var_ref|make_var_ref_ref)/.test(name)) {
        this.#assigned.add(variables[operand]);
      } else if (name.endsWith("eval")) {
        for (const variable of variables) this.#assigned.add(variable);
      } else if (name.includes("_var") && (BUILT_INS.has(atom) || atom === "'globalThis")) {
        this.changesBuiltIns ||= !name.startsWith("get_var") || changesProperty({ code, at });
        const builtIn = BUILT_INS.has(atom) ? this.#globals.get(atom) : undefined;
        this.changesBuiltIns ||= leaksObject(this.#heap, builtIn, { code, at });
      }
    }
    for (const constant of code.constants) {
      if (typeof constant !== "object") continue;
      const inner = this.#heap.code(constant.code);
      // Each call makes its own local variables, so they have no address yet.
      const captured = inner.captures.map(({ source, index }) =>
        source === CAPTURED_BY_OUTER ? variables[index] : 0,
      );
      this.#scan(inner, captured);
    }
  }

  /** Returns true if these reads of a variable cannot change its value. @param {Value} value @param {Site[]} reads */
  #stays(value, reads) {
    if (typeof value === "string") return !value.startsWith("symbol");
    if (this.#heap.object(value).kind === "function") return !reads.some(changesProperty);
    if (this.#isFrozen(value, new Set())) return true;
    return this.#isUnsharedData(value) && reads.every((site) => this.#onlyReads([value], site));
  }

  /** Returns false for an instance of the author's class, and for an object with accessors. @param {HeapObject} object */
  #isPlain({ prototype, classId, properties }) {
    const isBuiltIn = typeof prototype === "string" || prototype === this.#heap.roots.prototypes[classId];
    return isBuiltIn && properties.every(({ values }) => values.length === 1);
  }

  /** @param {Value} value @param {Set<Value>} seen @returns {boolean} */
  #isFrozen(value, seen) {
    if (typeof value === "string") return !value.startsWith("symbol");
    if (seen.has(value)) return true;
    seen.add(value);
    const object = this.#heap.object(value);
    // QuickJS keeps the items of a frozen array as properties.
    if (object.kind !== "object" || object.isExtensible || object.slots.length > 0) return false;
    if (object.properties.some(({ flags }) => flags & CONFIGURABLE_OR_WRITABLE)) return false;
    return this.#isPlain(object) && valuesIn(object).every((inner) => this.#isFrozen(inner, seen));
  }

  /** Returns true for a tree of data in which each object has only one holder. @param {Value} value @returns {boolean} */
  #isUnsharedData(value) {
    if (typeof value === "string") return !value.startsWith("symbol");
    const object = this.#heap.object(value);
    if (!["object", "container", "regexp"].includes(object.kind) || object.references > 1) return false;
    return this.#isPlain(object) && valuesIn(object).every((inner) => this.#isUnsharedData(inner));
  }

  /**
   * Returns true if the code neither changes the result of `site`, nor hands it or an object in it to other code.
   *
   * @param {Value[]} candidates The possible results of `site`.
   * @param {Site} site
   * @returns {boolean}
   */
  #onlyReads(candidates, site) {
    const objects = candidates.filter((value) => typeof value === "number").map(this.#heap.object);
    if (objects.length === 0) return true;
    const next = consumerOf(site);
    if (objects.every(({ kind }) => kind === "regexp")) {
      // With these two flags, a match can leave its position in the expression.
      const flags = objects.reduce((all, { slots }) => all | Number(slots[0]), 0);
      if (flags & REGEXP_STICKY) return false;
      if (next.name === "get_field2") return MATCH.has(next.atom) && !(flags & REGEXP_GLOBAL);
      return METHOD_CALL.test(next.name) && TAKE_A_PATTERN.has(methodBefore(site));
    }
    const items = objects.flatMap(valuesIn);
    const isFlat = items.every((item) => typeof item === "string");
    switch (next.name) {
      case "get_length":
      case "get_field": {
        const properties = objects.flatMap((object) => object.properties);
        const named = properties.filter(({ name }) => name === (next.atom || "'length"));
        return this.#onlyReads(
          named.flatMap(({ values }) => values),
          next,
        );
      }
      case "get_array_el":
        return this.#onlyReads(items, next);
      case "get_field2": {
        const call = consumerOf(next);
        if (!call.name.endsWith("call_method")) return false;
        if (RETURN_A_PRIMITIVE.has(next.atom)) return true;
        if (RETURN_AN_ITEM.has(next.atom))
          return isFlat || (call.name === "call_method" && this.#onlyReads(items, call));
        if (CALL_BACK.has(next.atom)) return isFlat && call.at === next.at + 2 && this.#ignoresTheList(next);
        return isFlat && COPY_THE_ITEMS.has(next.atom);
      }
      case "in":
        return true;
      // `for (const item of list)`, `[...list]` and `{ ...object }`.
      case "for_of_start":
      case "append":
      case "copy_data_properties":
        return isFlat;
      default:
        return false;
    }
  }

  /** Returns true if a callback follows `site`, and cannot see its third argument, the list itself. @param {Site} site */
  #ignoresTheList({ code, at }) {
    const { name, operand } = code.instructions[at + 1];
    const constant = code.constants[operand];
    if (!name.startsWith("fclosure") || typeof constant !== "object") return false;
    const { parameters, instructions } = this.#heap.code(constant.code);
    return parameters <= 2 && !instructions.some(({ name }) => name === "rest" || name === "special_object");
  }
}
