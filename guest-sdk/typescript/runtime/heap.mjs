// Reads the objects and the bytecode of a module whose top-level code has run. src/heap.c is the other side.

/**
 * The address of an object, or a string that identifies a primitive. The string `a` is `'a`.
 *
 * @typedef {number | string} Value
 */

/**
 * A variable that functions have captured. It is on a stack if it belongs to a suspended generator.
 *
 * @typedef {{ address: number, isOnStack: 0 | 1, value: Value }} Variable
 */

/**
 * @typedef {object} HeapObject
 * @property {"object" | "container" | "regexp" | "function" | "bytes" | "unknown"} kind An array is an "object". A
 *   "container", such as a `Map`, can change even if it is frozen.
 * @property {number} classId
 * @property {0 | 1} isExtensible
 * @property {Value} prototype
 * @property {{ name: string, flags: number, values: Value[] }[]} properties An accessor has two values.
 * @property {Value[]} slots The items of an array or container, or the flags and pattern of a regular expression.
 * @property {number} references The number of variables and objects that hold this object.
 * @property {number} code The address of a function's bytecode, or 0.
 * @property {Variable[]} variables
 */

/**
 * @typedef {object} Instruction
 * @property {string} name As in quickjs-opcode.h.
 * @property {number} offset
 * @property {number} pops
 * @property {number} pushes
 * @property {string} atom The name or string in the instruction as a `Value`, or "".
 * @property {number} operand The other bytes as a number, or the digit at the end of the name.
 * @property {number} [target] The offset to which the instruction jumps.
 */

/**
 * @typedef {object} Code
 * @property {0 | 1} isOfLibrary
 * @property {number} parameters
 * @property {number[]} traits Further facts about the function, such as whether it is a generator.
 * @property {{ source: number, index: number }[]} captures The origin of each variable in the outer function.
 * @property {(Value | { code: number })[]} constants These include the inner functions.
 * @property {Instruction[]} instructions
 */

const ATOM_BYTES = 4;
/** The offsets of some fields in the struct `JSFunctionBytecode` of QuickJS. */
const FIELD = { bytecode: 12, line: 60, column: 64, tableBytes: 72, table: 76 };

/** Caches the results of a function. @type {<T>(compute: (address: number) => T) => (address: number) => T} */
export const cached = (compute) => {
  const results = new Map();
  return (address) => {
    if (!results.has(address)) results.set(address, compute(address));
    return results.get(address);
  };
};

/** Returns the slots and the values of the properties. @param {HeapObject} object */
export const valuesIn = ({ slots, properties }) => [...slots, ...properties.flatMap(({ values }) => values)];

export class Heap {
  #instance;
  #opcodes;

  /** @param {import("./snapshot.mjs").Instance} instance Its memory is of no use for a module afterwards. */
  constructor(instance) {
    this.#instance = instance;
    /**
     * `prototypes` are those of the built-in classes, by `classId`. `functions` lacks those of the library.
     *
     * @type {{ opcodes: string, requests: Value, global: number, prototypes: Value[], functions: number[] }}
     */
    this.roots = this.#show("roots", 0);
    this.#opcodes = this.roots.opcodes.split(";").map((opcode) => opcode.split(" "));
  }

  /** @type {(address: number) => HeapObject} */
  object = cached((address) => this.#show("object", address));

  /** @type {(address: number) => Code} */
  code = cached((address) => {
    const { start, length, ...code } = this.#show("code", address);
    return { ...code, instructions: this.#decode(this.bytes(start, length)) };
  });

  /**
   * Returns the position in the bundle of a function's `start`, and of each instruction that begins an expression.
   * `bytecode` is the address from which their offsets count. This follows `find_line_num` of QuickJS.
   *
   * @param {number} address
   */
  positions(address) {
    const struct = this.bytes(address, FIELD.table + 4);
    const field = (/** @type {keyof typeof FIELD} */ name) => struct.readUInt32LE(FIELD[name]);
    const table = this.bytes(field("table"), field("tableBytes"));
    let at = 0;
    /** @type {() => number} */
    const unsigned = () => (table[at++] < 0x80 ? table[at - 1] : table[at - 1] - 0x80 + 0x80 * unsigned());
    const signed = (value = unsigned()) => (value >>> 1) ^ -(value & 1);
    const start = { offset: 0, line: field("line"), column: field("column") };
    const positions = [];
    for (let { offset, line, column } = start; at < table.length;) {
      // A byte other than 0 holds two small steps.
      const steps = table[at++] - 1;
      offset += steps < 0 ? unsigned() : Math.floor(steps / 5);
      line += steps < 0 ? signed() : (steps % 5) - 1;
      column += signed();
      positions.push({ offset, line, column });
    }
    return { start, bytecode: field("bytecode"), positions };
  }

  #atom = cached((atom) => this.#show("atom", atom));

  /** Copies a part of the memory. @param {Value} start @param {Value} length */
  bytes(start, length) {
    return Buffer.from(new Uint8Array(this.#instance.memory.buffer, Number(start), Number(length)));
  }

  /** @param {string} kind @param {number} address */
  #show(kind, address) {
    const { read, call } = this.#instance;
    return JSON.parse(read(call(`build_show_${kind}`, address)).toString());
  }

  /** @param {Buffer} bytes @returns {Instruction[]} */
  #decode(bytes) {
    const instructions = [];
    for (let offset = 0; offset < bytes.length;) {
      const [name, size, pops, pushes, format] = this.#opcodes[bytes[offset]];
      const hasAtom = format.startsWith("atom");
      const atom = hasAtom ? this.#atom(bytes.readUInt32LE(offset + 1)) : "";
      const start = offset + 1 + (hasAtom ? ATOM_BYTES : 0);
      const end = offset + Number(size);
      const operand = start < end ? bytes.readUIntLE(start, end - start) : Number(name.at(-1)) || 0;
      const target = format.startsWith("label") ? start + bytes.readIntLE(start, end - start) : undefined;
      const argumentCount = format.startsWith("npop") ? operand & 0xffff : 0;
      instructions.push({
        name,
        offset,
        atom,
        operand,
        target,
        pops: Number(pops) + argumentCount,
        pushes: Number(pushes),
      });
      offset = end;
    }
    return instructions;
  }
}
