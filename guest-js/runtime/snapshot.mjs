// Makes a module from a bundle: the runtime runs the top-level code, and its memory becomes the initial
// memory of the module.

import { originOf } from "./project.mjs";

const PAGE_BYTES = 1 << 16;
/** The stack comes first in the memory. It is empty between calls. */
const STACK_BYTES = 256 << 10;
/** Modules whose memory has the same size share their compiled code, so there are only few sizes. */
const MEMORY_STEP_BYTES = 512 << 10;
/** Free memory of a new instance, so that most calls need not grow it. */
const FREE_BYTES = 128 << 10;
const MEMORY_BYTES_MAX = 64 << 20;
const REQUIRED_EXPORTS = ["memory", "quorate_abi_v1", "quorate_alloc"];
const SECTION = { custom: 0, memory: 5, export: 7, data: 11 };
/** In the order of src/exceptions.c. */
const ORIGINS = ["author", "library", "package"];
const BASE64 = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/** Top-level code has thrown an exception, or has done something that only handlers can do. */
export class TopLevelError extends Error {}

/** @typedef {{ sources: string[], mappings: string }} SourceMap */

/**
 * @param {Buffer<ArrayBuffer>} runtime
 * @param {Uint8Array} bundle
 * @param {SourceMap} sourceMap
 * @param {boolean} withText Whether functions keep their text, for `toString`.
 * @returns {{ code: Buffer, schema: string }} The code has a manifest, but no schema yet.
 */
export function snapshot(runtime, bundle, sourceMap, withText = true) {
  const { memory, heapEnd, description } = load(runtime, bundle, sourceMap, withText);
  const memoryBytes = Math.ceil((heapEnd + FREE_BYTES) / MEMORY_STEP_BYTES) * MEMORY_STEP_BYTES;
  const pages = Math.min(memoryBytes, MEMORY_BYTES_MAX) / PAGE_BYTES;
  const data = memory.subarray(STACK_BYTES, memory.findLastIndex((byte) => byte !== 0) + 1);
  const manifest = { ...JSON.parse(description.manifest), quickjs: description.quickjs };

  const parts = [runtime.subarray(0, 8)];
  for (const reader = new Reader(runtime.subarray(8)); !reader.isAtEnd(); ) {
    const id = reader.number();
    const content = reader.sized();
    if (id === SECTION.memory) {
      parts.push(section(id, [1, 1], number(pages), number(MEMORY_BYTES_MAX / PAGE_BYTES)));
    } else if (id === SECTION.export) {
      parts.push(section(id, ...keptExports(content, [...REQUIRED_EXPORTS, ...description.exports])));
    } else if (id === SECTION.data) {
      // One active segment, at `i32.const STACK_BYTES`. This number has the same signed encoding.
      parts.push(section(id, [1, 0, 0x41], number(STACK_BYTES), [0x0b], sized(data)));
    } else if (id !== SECTION.custom) {
      parts.push(section(id, content));
    }
  }
  const name = sized(Buffer.from("quorate_manifest"));
  parts.push(section(SECTION.custom, name, Buffer.from(JSON.stringify(manifest))));
  return { code: Buffer.concat(parts), schema: description.schema };
}

/**
 * Runs the top-level code.
 *
 * @param {Buffer<ArrayBuffer>} runtime
 * @param {Uint8Array} bundle
 * @param {SourceMap} sourceMap
 * @param {boolean} withText
 */
function load(runtime, bundle, sourceMap, withText) {
  const module = new WebAssembly.Module(runtime);
  const { table, count, names } = positions(sourceMap);
  const [compiler, loader] = [instantiate(module), instantiate(module)];
  for (const it of [compiler, loader]) {
    const text = withText || it === compiler ? it.copy(bundle) : 0;
    it.call("build_set_source", text, it.copy(table), count, it.copy(names));
  }
  const bytecode = compiler.read(compiler.call("build_compile", bundle.length));
  const json = loader.read(loader.call("build_load", loader.copy(bytecode), bytecode.length));
  /** @type {{ manifest: string, schema: string, exports: string[], quickjs: string }} */
  const description = JSON.parse(json.toString());
  const heapEnd = Number(loader.call("build_heap_end"));
  return { memory: new Uint8Array(loader.memory.buffer), heapEnd, description };
}

/** @param {WebAssembly.Module} module */
function instantiate(module) {
  /** @type {(pointer: number, length: number) => string} */
  const text = (pointer, length) => Buffer.from(memory.buffer, pointer, length).toString();
  /** @type {Record<string, (...values: number[]) => void>} */
  const imports = {
    log: (_level, pointer, length) => console.error(text(pointer, length)),
    abort(message, messageLength, file, fileLength, line) {
      const place = fileLength > 0 ? `${text(file, fileLength)}:${line}: ` : "";
      throw new TopLevelError(place + text(message, messageLength));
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
  /** Returns the bytes at a pointer and a length. @param {number | bigint} pair */
  const read = (pair) =>
    Buffer.from(memory.buffer, Number(BigInt(pair) >> 32n), Number(BigInt(pair) & 0xffffffffn));
  return { memory, call, copy, read };
}

/**
 * Converts a source map to the `Position`s of src/exceptions.c, which count from 1.
 *
 * @param {SourceMap} sourceMap
 */
function positions({ sources, mappings }) {
  let names = Buffer.alloc(0);
  const files = sources.map((path) => {
    const offset = names.length;
    names = Buffer.concat([names, Buffer.from(`${path}\0`)]);
    return [offset, ORIGINS.indexOf(originOf(path))];
  });
  /** @type {number[][]} */
  const rows = [];
  /** Adds a row, unless it continues the last one. @param {number[]} row */
  const add = (row) => {
    const [line, , sourceLine, name] = row;
    const last = rows.at(-1);
    const expected = last?.[2] ? last[2] + line - last[0] : 0;
    if (sourceLine !== expected || (sourceLine && name !== last?.[3])) rows.push(row);
  };
  let file = 0;
  let sourceLine = 1;
  for (const [line, segments] of mappings.split(";").entries()) {
    let column = 1;
    let isFirst = true;
    for (const segment of segments.split(",")) {
      const [columns = 0, fileStep, lines] = decodeSegment(segment);
      column += columns;
      if (fileStep === undefined) continue;
      file += fileStep;
      sourceLine += lines;
      add([line + 1, isFirst ? 0 : column, sourceLine, ...files[file]]);
      isFirst = false;
    }
    if (isFirst) add([line + 1, 0, 0, 0, 0]);
  }
  return { table: new Uint8Array(Uint32Array.from(rows.flat()).buffer), count: rows.length, names };
}

/** Decodes the variable-length numbers of a source map. @param {string} segment */
function decodeSegment(segment) {
  const numbers = [];
  let value = 0;
  let shift = 0;
  for (const character of segment) {
    const digit = BASE64.indexOf(character);
    value |= (digit & 31) << shift;
    shift += 5;
    if (digit < 32) {
      numbers.push(value & 1 ? -(value >> 1) : value >> 1);
      value = shift = 0;
    }
  }
  return numbers;
}

/**
 * @param {Buffer} content The section with the exports.
 * @param {string[]} names
 */
function keptExports(content, names) {
  const reader = new Reader(content);
  const kept = [];
  for (let left = reader.number(); left > 0; left--) {
    const [name, kind, index] = [reader.sized(), reader.number(), reader.number()];
    if (names.includes(name.toString())) kept.push([...sized(name), kind, ...number(index)]);
  }
  return [number(kept.length), ...kept];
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
  number() {
    let value = 0;
    for (let shift = 0, byte = 0x80; byte >= 0x80; shift += 7) {
      byte = this.#bytes[this.#at++];
      value |= (byte & 0x7f) << shift;
    }
    return value;
  }

  /** Reads a length, and so many bytes. */
  sized() {
    const length = this.number();
    this.#at += length;
    return this.#bytes.subarray(this.#at - length, this.#at);
  }
}

/** Encodes an unsigned LEB128. @type {(value: number) => number[]} */
const number = (value) => (value < 0x80 ? [value] : [(value & 0x7f) | 0x80, ...number(value >>> 7)]);

/** @param {Uint8Array} bytes */
const sized = (bytes) => Buffer.concat([Buffer.from(number(bytes.length)), bytes]);

/** @type {(id: number, ...parts: (Uint8Array | number[])[]) => Buffer<ArrayBuffer>} */
const section = (id, ...parts) =>
  Buffer.concat([Buffer.from([id]), sized(Buffer.concat(parts.map((part) => Buffer.from(part))))]);
