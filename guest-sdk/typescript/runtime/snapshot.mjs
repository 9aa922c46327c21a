// Makes a module from a bundle of JavaScript. The runtime (runtime.wasm, which contains QuickJS) runs the top-level
// code, and its memory becomes the initial memory of the module. So the module is a copy of runtime.wasm with new
// sections for memory, data and exports. This has nothing to do with the snapshots of Raft.

import { writeFingerprints } from "./fingerprints.mjs";
import { markFormulas } from "./formulas.mjs";
import { Heap } from "./heap.mjs";
import { listLines } from "./lines.mjs";
import { positionTable } from "./positions.mjs";

const PAGE_BYTES = 1 << 16;
/** The stack comes first in the memory. It is empty between calls. */
const STACK_BYTES = 256 << 10;
/** Memory sizes are rounded up to a multiple of this, because modules with equal sizes share their compiled code. */
const MEMORY_STEP_BYTES = 512 << 10;
/** Free memory of a new instance, so that most calls need not grow it. */
const FREE_BYTES = 128 << 10;
const MEMORY_BYTES_MAX = 64 << 20;
const VERSION_EXPORT = "quorate_abi_v1";
/** Makes a node refuse the module unless it resets the memory after each call. */
const ISOLATED_EXPORT = "quorate_isolated";
/** Allows a module to ask whether it should yield. */
const YIELDS_EXPORT = "quorate_yields";
const REQUIRED_EXPORTS = ["memory", VERSION_EXPORT, ISOLATED_EXPORT, "quorate_alloc"];
const SECTION = { custom: 0, memory: 5, export: 7, data: 11 };
/** The magic number and the version, with which a WebAssembly file begins. */
const HEADER_BYTES = 8;
const OPCODE = { i32Const: 0x41, end: 0x0b };

/** Top-level code has thrown an exception, or has done something that only handlers can do. */
export class TopLevelError extends Error {}

/** @typedef {import("./positions.mjs").SourceMap} SourceMap */
/** @typedef {ReturnType<typeof instantiate>} Instance */

/**
 * Runs the top-level code of `bundle`, and returns a module that starts with the resulting memory.
 *
 * @param {Buffer<ArrayBuffer>} runtime The content of runtime.wasm.
 * @param {Uint8Array} bundle
 * @param {SourceMap} sourceMap
 * @param {object} options
 * @param {boolean} [options.keepsSource] Without the source, `toString` of a function does not return its code.
 * @param {string} [options.toolchain] A hash that all fingerprints cover. Without it, the module has none.
 * @returns {{ code: Buffer, schema: string }} The WebAssembly file, and the module's schema, which is not in it yet.
 */
export function snapshot(runtime, bundle, sourceMap, { keepsSource = true, toolchain } = {}) {
  const { loader, heapEnd, description } = load(runtime, bundle, sourceMap, keepsSource);
  // Copy the memory first, because reading the heap changes it.
  const memory = new Uint8Array(loader.memory.buffer).slice();
  let lines = {};
  try {
    const heap = new Heap(loader);
    markFormulas(heap, memory);
    if (toolchain) writeFingerprints(heap, `${toolchain} ${keepsSource}`, memory);
    if (keepsSource) lines = listLines(heap, sourceMap);
  } catch (error) {
    // Data that is too large or too deep to be read costs only the fingerprints, the lines and some speed.
    if (!(error instanceof TopLevelError || error instanceof RangeError)) throw error;
  }
  const memoryBytes = Math.ceil((heapEnd + FREE_BYTES) / MEMORY_STEP_BYTES) * MEMORY_STEP_BYTES;
  const pages = Math.min(memoryBytes, MEMORY_BYTES_MAX) / PAGE_BYTES;
  // Save neither the stack nor the zeros at the end. A new memory is all zeros anyway.
  const data = memory.subarray(STACK_BYTES, memory.findLastIndex((byte) => byte !== 0) + 1);
  const { yields, ...declared } = JSON.parse(description.manifest);
  const manifest = { ...declared, quickjs: description.quickjs, "reports-time": true };
  const exportNames = [...REQUIRED_EXPORTS, ...description.exports];
  if (yields) exportNames.push(YIELDS_EXPORT);
  const parts = [
    ...rewrittenRuntime(runtime, { pages, data, exportNames }),
    // Tells the host the module's name and versions.
    customSection("quorate_manifest", Buffer.from(JSON.stringify(manifest))),
    customSection("quorate_lines", Buffer.from(JSON.stringify(lines))),
  ];
  return { code: Buffer.concat(parts), schema: description.schema };
}

/**
 * Returns the header and the sections of the runtime, with a new memory and only these exports. Drops custom sections.
 *
 * @param {Buffer<ArrayBuffer>} runtime
 * @param {{ pages: number, data: Uint8Array, exportNames: string[] }} replacements
 */
function rewrittenRuntime(runtime, { pages, data, exportNames }) {
  const parts = [runtime.subarray(0, HEADER_BYTES)];
  const reader = new Reader(runtime.subarray(HEADER_BYTES));
  while (!reader.isAtEnd()) {
    const id = reader.leb128();
    const content = reader.sized();
    if (id === SECTION.memory) {
      parts.push(memorySection(pages));
    } else if (id === SECTION.export) {
      parts.push(section(id, ...keptExports(content, exportNames)));
    } else if (id === SECTION.data) {
      parts.push(dataSection(data));
    } else if (id !== SECTION.custom) {
      parts.push(section(id, content));
    }
  }
  return parts;
}

/** @param {string} name @param {Uint8Array} content */
function customSection(name, content) {
  return section(SECTION.custom, sized(Buffer.from(name)), content);
}

/** Declares one memory, which starts with this many pages. @param {number} pages */
function memorySection(pages) {
  const memoryCount = 1;
  const hasMaximum = 1;
  const pagesMax = MEMORY_BYTES_MAX / PAGE_BYTES;
  return section(SECTION.memory, [memoryCount, hasMaximum], leb128(pages), leb128(pagesMax));
}

/** Declares the initial content of the memory, which begins behind the stack. @param {Uint8Array} data */
function dataSection(data) {
  const segmentCount = 1;
  const activeMode = 0;
  // `i32.const` takes a signed LEB128. For this value, it has the same bytes as the unsigned one.
  const offset = [OPCODE.i32Const, ...leb128(STACK_BYTES), OPCODE.end];
  return section(SECTION.data, [segmentCount, activeMode], offset, sized(data));
}

/**
 * Runs the top-level code. One instance compiles the bundle and a second one runs it, so that the saved memory has
 * nothing of the parser in it (src/bundle.c). The functions `build_*` are exports of the runtime, written in C.
 *
 * Returns the second instance, the end of its heap, and the `description` that the loaded code gives of the module.
 *
 * @param {Buffer<ArrayBuffer>} runtime
 * @param {Uint8Array} bundle
 * @param {SourceMap} sourceMap
 * @param {boolean} keepsSource
 */
function load(runtime, bundle, sourceMap, keepsSource) {
  const module = new WebAssembly.Module(runtime);
  // The table maps positions in the bundle to the source files. It has `count` rows, and `names` has the file names.
  const { table, count, names } = positionTable(sourceMap);
  // Gives an instance this table, and a pointer to the text of the bundle, or 0 for no text.
  /** @type {(instance: Instance, sourcePointer: number) => void} */
  const setSource = (instance, sourcePointer) => {
    instance.call("build_set_source", sourcePointer, instance.copy(table), count, instance.copy(names));
  };

  const compiler = instantiate(module);
  setSource(compiler, compiler.copy(bundle));
  const loader = instantiate(module);
  setSource(loader, keepsSource ? loader.copy(bundle) : 0);

  const bytecode = compiler.read(compiler.call("build_compile", bundle.length));
  const json = loader.read(loader.call("build_load", loader.copy(bytecode), bytecode.length));
  /** @type {{ manifest: string, schema: string, exports: string[], quickjs: string }} */
  const description = JSON.parse(json.toString());
  const heapEnd = Number(loader.call("build_heap_end"));
  return { loader, heapEnd, description };
}

/** Starts the runtime. Of the host's functions, it can call only `log` and `abort`. @param {WebAssembly.Module} module */
function instantiate(module) {
  /** @type {(pointer: number, length: number) => string} */
  const text = (pointer, length) => Buffer.from(memory.buffer, pointer, length).toString();
  /** @type {Record<string, (...values: number[]) => void>} */
  const imports = {
    log: (_level, pointer, length) => console.error(text(pointer, length)),
    abort(message, messageLength, file, fileLength, line) {
      const location = fileLength > 0 ? `${text(file, fileLength)}:${line}: ` : "";
      throw new TopLevelError(location + text(message, messageLength));
    },
  };
  for (const { name } of WebAssembly.Module.imports(module)) {
    imports[name] ??= () => {
      throw new TopLevelError(`top-level code cannot call ${name}`);
    };
  }
  const { exports } = new WebAssembly.Instance(module, { quorate: imports });
  const memory = /** @type {WebAssembly.Memory} */ (exports.memory);
  /** @type {(name: string, ...values: number[]) => number | bigint} */
  const call = (name, ...values) => /** @type {CallableFunction} */ (exports[name])(...values);
  /** Copies bytes into the memory, followed by a zero. @param {Uint8Array} bytes */
  const copy = (bytes) => {
    const pointer = Number(call("build_allocate", bytes.length + 1));
    if (pointer === 0) throw new TopLevelError("the code does not fit into the memory of a module");
    new Uint8Array(memory.buffer).set(bytes, pointer);
    return pointer;
  };
  /** Returns the bytes for a result of the form `pointer << 32 | length`. @param {number | bigint} result */
  const read = (result) => {
    const pointer = Number(BigInt(result) >> 32n);
    const length = Number(BigInt(result) & 0xffffffffn);
    return Buffer.from(memory.buffer, pointer, length);
  };
  return { memory, call, copy, read };
}

/**
 * Returns the parts of a new export section, with only these names.
 *
 * @param {Buffer} content The section with the exports.
 * @param {string[]} names
 */
function keptExports(content, names) {
  const reader = new Reader(content);
  const kept = [];
  for (let left = reader.leb128(); left > 0; left--) {
    const name = reader.sized();
    const kind = reader.leb128();
    const index = reader.leb128();
    const offered = [name.toString()];
    // The host calls none of these three exports, so they share one function.
    if (offered[0] === VERSION_EXPORT) offered.push(ISOLATED_EXPORT, YIELDS_EXPORT);
    for (const wanted of offered.filter((name) => names.includes(name))) {
      kept.push([...sized(Buffer.from(wanted)), kind, ...leb128(index)]);
    }
  }
  return [leb128(kept.length), ...kept];
}

/** Reads the binary format of WebAssembly. */
class Reader {
  #bytes;
  #at = 0;

  /** @param {Buffer} bytes */
  constructor(bytes) {
    this.#bytes = bytes;
  }

  isAtEnd() {
    return this.#at === this.#bytes.length;
  }

  /** Reads an unsigned LEB128. */
  leb128() {
    let value = 0;
    for (let shift = 0; ; shift += 7) {
      const byte = this.#bytes[this.#at++];
      value |= (byte & 0x7f) << shift;
      const hasMore = byte >= 0x80;
      if (!hasMore) return value;
    }
  }

  /** Reads a length, and then that many bytes. */
  sized() {
    const length = this.leb128();
    const start = this.#at;
    this.#at += length;
    return this.#bytes.subarray(start, this.#at);
  }
}

/** Encodes an unsigned LEB128. @type {(value: number) => number[]} */
const leb128 = (value) => (value < 0x80 ? [value] : [(value & 0x7f) | 0x80, ...leb128(value >>> 7)]);

/** Puts the length before the bytes. @param {Uint8Array} bytes */
const sized = (bytes) => Buffer.concat([Buffer.from(leb128(bytes.length)), bytes]);

/** @type {(id: number, ...parts: (Uint8Array | number[])[]) => Buffer<ArrayBuffer>} */
function section(id, ...parts) {
  const content = Buffer.concat(parts.map((part) => Buffer.from(part)));
  return Buffer.concat([Buffer.from([id]), sized(content)]);
}
