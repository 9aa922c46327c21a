// Converts the source map of a bundle to the table with which a module finds the source line of an exception.
// src/exceptions.c reads the table. Every module contains it, so it must be small: a run of consecutive source lines
// takes only one row.

import { nameInLibrary, originOf } from "./project.mjs";

/** Who wrote a source file. The order is that of the enum in src/exceptions.c. */
const ORIGINS = ["author", "library", "package"];
const BASE64 = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/** @typedef {{ sources: string[], mappings: string }} SourceMap */

/**
 * A row of the table. It covers the bundle from its line and column up to those of the next row.
 * Lines and columns count from 1.
 *
 * @typedef {object} Position
 * @property {number} line The line in the bundle.
 * @property {number} column The column in the bundle, or 0 for the start of the line.
 * @property {number} sourceLine 0 for code that esbuild has generated.
 * @property {number} name The offset of the source file's name in the list of names.
 * @property {number} origin An index of `ORIGINS`.
 */

/**
 * Returns the table, the number of its rows, and the names of the files, each followed by a zero byte.
 *
 * @param {SourceMap} sourceMap
 */
export function positionTable({ sources, mappings }) {
  let names = Buffer.alloc(0);
  const files = [];
  for (const path of sources) {
    files.push({ name: names.length, origin: ORIGINS.indexOf(originOf(path)) });
    // A file of the library has the same name in a stack trace, wherever the project keeps the library.
    names = Buffer.concat([names, Buffer.from(`${nameInLibrary(path) ?? path}\0`)]);
  }
  /** @type {Position[]} */
  const rows = [];
  for (const position of decodeMappings(mappings, files)) {
    if (!continues(rows.at(-1), position)) rows.push(position);
  }
  const numbers = rows.flatMap((row) => [row.line, row.column, row.sourceLine, row.name, row.origin]);
  return { table: new Uint8Array(Uint32Array.from(numbers).buffer), count: rows.length, names };
}

/**
 * Returns a function that finds the source of a position in the bundle, if the author has written it.
 *
 * @param {SourceMap} sourceMap
 */
export function authorLines({ sources, mappings }) {
  const files = sources.map((path, name) => ({ name, origin: ORIGINS.indexOf(originOf(path)) }));
  const byLine = Map.groupBy(decodeMappings(mappings, files), ({ line }) => line);
  return (/** @type {{ line: number, column: number }} */ { line, column }) => {
    const found = byLine.get(line)?.findLast((position) => position.column <= column);
    if (!found?.sourceLine || ORIGINS[found.origin] !== "author") return undefined;
    return { file: sources[found.name], line: found.sourceLine };
  };
}

/**
 * Returns true if `position` needs no row of its own. For example, if the row `last` maps line 10 of the bundle to
 * line 3 of a file, it also maps line 11 to line 4.
 *
 * @param {Position | undefined} last
 * @param {Position} position
 */
function continues(last, position) {
  if (!last || last.sourceLine === 0) return position.sourceLine === 0;
  const expectedLine = last.sourceLine + (position.line - last.line);
  return position.sourceLine === expectedLine && position.name === last.name;
}

/**
 * Yields a position for each segment of a source map.
 *
 * In `mappings`, semicolons separate the lines of the bundle, and commas the segments of a line. A segment begins with
 * the column in the bundle, the source file and the source line. Each is a difference from the previous segment.
 *
 * @param {string} mappings
 * @param {{ name: number, origin: number }[]} files
 * @returns {Generator<Position>}
 */
function* decodeMappings(mappings, files) {
  let file = 0;
  let sourceLine = 1;
  for (const [index, segments] of mappings.split(";").entries()) {
    const line = index + 1;
    let column = 1;
    let hasSource = false;
    for (const segment of segments.split(",")) {
      const [columnStep = 0, fileStep, lineStep] = decodeSegment(segment);
      column += columnStep;
      if (fileStep === undefined) continue;
      file += fileStep;
      sourceLine += lineStep;
      // The first segment also covers the indentation.
      yield { line, column: hasSource ? column : 0, sourceLine, ...files[file] };
      hasSource = true;
    }
    if (!hasSource) yield { line, column: 0, sourceLine: 0, name: 0, origin: 0 };
  }
}

/**
 * Decodes the numbers of a segment (base64 VLQ). Each digit holds five bits of a number, the lowest bits first. Its
 * sixth bit is set if the number has more digits. The lowest bit of the whole number is its sign.
 *
 * @param {string} segment
 */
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
      value = 0;
      shift = 0;
    }
  }
  return numbers;
}
