// Collects the lines, panics and traps that the nodes have kept of the module, and shows their text. The pages Logs and
// Call use this.

/** @import { LogLine } from "./types.js" */
import { getFromNode } from "./api.js";
import { create, detail, soft } from "./elements.js";
import { count } from "./format.js";

/** Maximum number of rows in memory. */
const KEPT_MAX = 5000;
/** Matches the functions of Rust and of the SDK. They are in every backtrace, and are rarely the cause. */
const LIBRARY = /^<?(core|std|alloc|quorate_guest|__rust\w*)\b|^(rust|quorate)_\w+$/;
/** Matches a function that has only a number, as all those of a TypeScript module do. */
const UNNAMED = /^function \d+$/;

/**
 * A line, and the nodes that have logged it. Its `entry` names the command in the Raft log. A query's line has none.
 * `key` identifies the row. `copies` identifies each of its lines, and names the process that has logged that line.
 * @typedef {LogLine & { key: string, nodes: string[], copies: { key: string, process: string }[] }} Row
 */

/** @param {LogLine} line */
const contentOf = ({ entry, kind, text }) => `${entry} ${kind} ${text}`;

/** @type {(node: string, line: LogLine) => string} */
const keyOf = (node, { number, time }) => `${node} ${number} ${time}`;

/** @type {(a: string, b: string) => number} */
const byNumber = (a, b) => Number(a) - Number(b);

/** @type {(a: LogLine, b: LogLine) => number} */
const newestFirst = (a, b) => Date.parse(b.time) - Date.parse(a.time) || Number(b.number) - Number(a.number);

/** @type {(node: string, after: number) => Promise<LogLine[]>} */
const readLines = async (node, after) => (await getFromNode(node, `/v1/modules/log?after=${after}`)).lines;

/** Collects the lines of all nodes. Each node runs each command, so equal lines become one row. */
export class LineCollector {
  /** @type {Row[]} Newest first. */
  rows = [];
  /** @type {Map<string, { last?: LogLine, restarts: number }>} By node: its newest line, and its noticed restarts. */
  #cursors = new Map();

  /**
   * Fetches the new lines of a node, and returns false if it does not answer.
   * @param {string} node
   */
  async fetch(node) {
    let { last, restarts } = this.#cursors.get(node) ?? { restarts: 0 };
    /** @type {LogLine[]} */
    let lines;
    try {
      // A restarted node numbers its lines from 1 again. So ask for the last known line too, and check that it is there.
      lines = await readLines(node, last ? Number(last.number) - 1 : 0);
      const lastKey = last && keyOf(node, last);
      if (lastKey && !lines.some((line) => keyOf(node, line) === lastKey)) {
        restarts += 1;
        lines = await readLines(node, 0);
      }
    } catch {
      return false;
    }
    this.#cursors.set(node, { last: lines.at(-1), restarts });
    this.#add(node, `${node} ${restarts}`, lines);
    return true;
  }

  /**
   * Adds the lines of a node. A line joins the row that has the same text for the same log entry, from another node or
   * from before a restart. A command may log one text twice, so each row takes at most one line from each process.
   * @param {string} node
   * @param {string} process
   * @param {LogLine[]} lines
   */
  #add(node, process, lines) {
    const knownKeys = new Set(this.rows.flatMap(({ copies }) => copies.map(({ key }) => key)));
    const joinable = this.#joinableRows(process);
    for (const line of lines) {
      const key = keyOf(node, line);
      if (knownKeys.has(key)) continue;
      // `pop` uses up the row, so that a second equal line of this process needs another row.
      const row = joinable.get(contentOf(line))?.pop();
      if (row) {
        row.nodes = [...new Set([...row.nodes, node])].sort(byNumber);
        row.copies.push({ key, process });
      } else {
        this.rows.push({ ...line, key, nodes: [node], copies: [{ key, process }] });
      }
    }
    this.rows.sort(newestFirst);
    this.rows.splice(KEPT_MAX);
  }

  /**
   * Returns the rows that a line of a process may join, by their content. A query runs on one node only, so rows
   * without an entry are left out.
   * @param {string} process
   */
  #joinableRows(process) {
    /** @type {Map<string, Row[]>} */
    const byContent = new Map();
    for (const row of this.rows) {
      if (!row.entry || row.copies.some((copy) => copy.process === process)) continue;
      const content = contentOf(row);
      byContent.set(content, [...(byContent.get(content) ?? []), row]);
    }
    return byContent;
  }
}

/**
 * Returns the matching rows, and the other rows of their calls. The line that names a failed call lacks its exception.
 * @param {Row[]} rows Newest first.
 * @param {(row: Row) => boolean} matches
 */
export function withTheirCalls(rows, matches) {
  const entries = new Set(rows.filter(matches).map(({ entry }) => entry));
  // A query has no log entry. Its panic and its trap directly precede the line that names it.
  const preceding = new Set();
  return rows.filter((row) => {
    if (row.entry) return entries.has(row.entry);
    const isFailure = row.kind === "panic" || row.kind === "trap";
    const isShown = matches(row) || (isFailure && preceding.has(`${row.nodes} ${row.number}`));
    if (isShown && row.kind !== "panic") preceding.add(`${row.nodes} ${Number(row.number) - 1}`);
    return isShown;
  });
}

/** @param {LogLine} line */
export function lineView(line) {
  const code = create("code", {}, line.text);
  // The text of such a line is the number of dropped lines.
  if (line.kind === "dropped") return `${line.text} lines were dropped, because the module logs too much`;
  if (line.kind === "panic") return [code, line.file && detail(`at ${line.file}:${line.line}`)];
  if (line.kind !== "trap") return code;
  const fuel =
    line.fuel !== undefined && `, after ${count(line.fuel)} of ${count(line["fuel-max"] ?? 0)} fuel`;
  const limit = line.limit !== undefined && create("div", {}, line.limit);
  return [code, soft(` in ${line.export}`, fuel), limit, backtrace(line.backtrace ?? [])];
}

/** @param {string[]} frames Innermost first. The summary shows the innermost function of the module's own code. */
function backtrace(frames) {
  const functions = frames.filter((name) => !UNNAMED.test(name));
  const culprit = functions.find((name) => !LIBRARY.test(name)) ?? functions[0];
  const items = functions.map((name) =>
    create("li", { class: LIBRARY.test(name) ? "soft" : "own" }, create("code", {}, name)),
  );
  const summary = create("summary", {}, soft("Backtrace: "), create("code", {}, culprit));
  return functions.length > 0 && create("details", {}, summary, create("ol", { class: "backtrace" }, items));
}
