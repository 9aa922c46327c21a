// The page with the lines, panics and traps of the module, from all nodes.

/** @import { Cluster, ClusterNode } from "../cluster.js" */
/** @import { LogLine } from "../types.js" */
import { getFromNode } from "../api.js";
import {
  badge,
  create,
  detail,
  heading,
  notice,
  panel,
  searchField,
  short,
  soft,
  table,
} from "../elements.js";
import { count, exactTime, plural } from "../format.js";
import { update } from "../update.js";

/** Maximum numbers of rows in memory, and on the page. */
const KEPT_MAX = 5000;
const SHOWN_MAX = 200;
/** Matches the functions of Rust and of the SDK. They are in every backtrace, and are rarely the cause. */
const LIBRARY = /^<?(core|std|alloc|quorate_guest|__rust\w*)\b|^(rust|quorate)_\w+$/;

/**
 * A line, and the nodes that have logged it. Its `entry` names the command in the Raft log. A query's line has none.
 * @typedef {LogLine & { key: string, nodes: string[] }} Row
 */

/** @param {LogLine} line */
const contentOf = ({ entry, kind, text }) => `${entry} ${kind} ${text}`;

/** @type {(a: string, b: string) => number} */
const byNumber = (a, b) => Number(a) - Number(b);

/** @type {(a: LogLine, b: LogLine) => number} */
const newestFirst = (a, b) => Date.parse(b.time) - Date.parse(a.time) || Number(b.number) - Number(a.number);

/** Collects the lines of all nodes. Each node runs each command, so equal lines become one row. */
class Collector {
  /** @type {Row[]} Newest first. */
  rows = [];
  /** @type {Map<string, { next: string, uptime: number }>} By node: where to continue, and its uptime then. */
  #cursors = new Map();

  /**
   * Fetches the new lines of a node, and returns false if it does not answer.
   * @param {ClusterNode} node
   */
  async fetch({ id, status }) {
    if (!status) return false;
    const cursor = this.#cursors.get(id);
    const uptime = status["uptime-seconds"];
    // A smaller uptime shows a restart. The node then numbers its lines from 1 again.
    const after = cursor && cursor.uptime <= uptime ? cursor.next : "0";
    const page = await getFromNode(id, `/v1/modules/log?after=${after}`).catch(() => null);
    if (!page) return false;
    this.#cursors.set(id, { next: page.next, uptime });
    this.#add(id, page.lines);
    return true;
  }

  /**
   * Adds the lines of a node. If another node has logged the same line for the same log entry, its row only gains
   * this node. A command may log one text twice, so each row takes at most one line from each node.
   * @param {string} node
   * @param {LogLine[]} lines
   */
  #add(node, lines) {
    // These keys keep a line from being added again if a node sends it twice.
    const knownKeys = new Set(this.rows.map(({ key }) => key));
    const joinable = this.#joinableRows(node);
    for (const line of lines) {
      const key = `${node} ${line.number} ${line.time}`;
      // `pop` uses up the row, so that a second equal line of this node needs another row.
      const equalRow = joinable.get(contentOf(line))?.pop();
      if (equalRow) equalRow.nodes = [...equalRow.nodes, node].sort(byNumber);
      else if (!knownKeys.has(key)) this.rows.push({ ...line, key, nodes: [node] });
    }
    this.rows.sort(newestFirst);
    this.rows.splice(KEPT_MAX);
  }

  /**
   * Returns the rows that a node may join, by their content. A query runs on one node only, so rows without an entry
   * are left out.
   * @param {string} node
   */
  #joinableRows(node) {
    /** @type {Map<string, Row[]>} */
    const byContent = new Map();
    for (const row of this.rows) {
      if (!row.entry || row.nodes.includes(node)) continue;
      const content = contentOf(row);
      byContent.set(content, [...(byContent.get(content) ?? []), row]);
    }
    return byContent;
  }
}

/**
 * Returns the colour of a line's badge. "unknown" is the neutral one.
 * @param {LogLine} line
 */
function toneOf({ kind, level }) {
  if (kind === "trap" || kind === "panic" || level === "error") return "bad";
  return kind === "dropped" || level === "warn" ? "warning" : "unknown";
}

/** @param {LogLine} line */
function message(line) {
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

/** @param {string[]} functions Innermost first. The summary shows the innermost one of the module's own code. */
function backtrace(functions) {
  const culprit = functions.find((name) => !LIBRARY.test(name)) ?? functions[0];
  const items = functions.map((name) =>
    create("li", { class: LIBRARY.test(name) ? "soft" : "own" }, create("code", {}, name)),
  );
  const summary = create("summary", {}, soft("Backtrace: "), create("code", {}, culprit));
  return functions.length > 0 && create("details", {}, summary, create("ol", { class: "backtrace" }, items));
}

/** @param {Row} row */
const searchText = ({ time, entry, module, kind, level, text, file, line, limit, backtrace }) =>
  [exactTime(time), entry, module.slice(0, 8), kind, level, text, file && `${file}:${line}`, limit, backtrace]
    .join(" ")
    .toLowerCase();

/**
 * @param {Row[]} rows
 * @param {string} empty The text if there are no rows.
 */
const lineTable = (rows, empty) =>
  table(
    [
      { title: "Time", value: ({ time }) => exactTime(time) },
      { title: "Log entry", value: ({ entry }) => entry ?? soft("none"), style: "number" },
      { title: "Nodes", value: ({ nodes }) => nodes.join(", ") },
      { title: "Module", value: ({ module }) => short(module) },
      { title: "Kind", value: (row) => badge(toneOf(row), row.level ?? row.kind) },
      { title: "Text", value: message, style: "wide" },
    ],
    rows,
    empty,
    ({ key }) => key,
  );

/**
 * Returns the matching rows, and the other rows of their calls. The line that names a failed call lacks its exception.
 * @param {Row[]} rows Newest first.
 * @param {(row: Row) => boolean} matches
 */
function withTheirCalls(rows, matches) {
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

/** @type {(value: string, title: string) => HTMLElement} */
const option = (value, title) => create("option", { value, "data-key": value }, title);

/** The controls that select rows by words, by level and by node. */
class RowFilter {
  #words;
  #level;
  #node;

  /** @param {() => void} onchange */
  constructor(onchange) {
    this.#words = searchField("Filter", onchange);
    // The value of each option lists the results of `toneOf` that it shows.
    this.#level = create(
      "select",
      { "aria-label": "Level", onchange },
      option("bad warning unknown", "All levels"),
      option("bad warning", "Warnings and errors"),
      option("bad", "Errors and traps"),
    );
    this.#node = create("select", { "aria-label": "Node", onchange }, option("", "All nodes"));
  }

  controls() {
    return [this.#words, this.#level, this.#node];
  }

  /** @param {ClusterNode[]} nodes */
  offerNodes(nodes) {
    const options = nodes.map(({ id }) => option(id, `Node ${id}`));
    update(this.#node, option("", "All nodes"), options);
  }

  /** @param {Row[]} rows */
  select(rows) {
    const words = this.#words.value.toLowerCase().split(/\s+/).filter(Boolean);
    const shownTones = this.#level.value.split(" ");
    const node = this.#node.value;
    const ofNode = rows.filter((row) => node === "" || row.nodes.includes(node));
    const found = withTheirCalls(ofNode, (row) => words.every((word) => searchText(row).includes(word)));
    return found.filter((row) => shownTones.includes(toneOf(row)));
  }
}

/** @param {ClusterNode[]} silent The nodes that did not answer. */
function missingLinesNotice(silent) {
  const names = silent.map(({ id }) => `node ${id}`).join(", ");
  return silent.length > 0 && notice("warning", `Lines may be missing: no answer from ${names}.`);
}

/**
 * Builds the page in `main`. Returns the function that fetches new lines and redraws it.
 * @param {HTMLElement} main
 * @param {Cluster} cluster
 */
export function openLogs(main, cluster) {
  const collector = new Collector();
  const missing = create("div");
  const list = panel();
  const remark = soft();
  const draw = () => {
    const rows = filter.select(collector.rows);
    const hasLogged = collector.rows.length > 0;
    const empty = hasLogged ? "No line matches." : "The module has logged nothing since the nodes started.";
    update(list, lineTable(rows.slice(0, SHOWN_MAX), empty));
    update(remark, rows.length > SHOWN_MAX && `the newest ${SHOWN_MAX} of `, plural(rows.length, "line"));
  };
  const filter = new RowFilter(draw);
  const pause = create("input", { type: "checkbox" });
  const controls = [...filter.controls(), create("label", {}, pause, " Pause")];
  main.append(heading("Log of the module", remark, controls), missing, list);
  return async () => {
    if (pause.checked) return;
    const { nodes } = cluster;
    const hasAnswered = await Promise.all(nodes.map((node) => collector.fetch(node)));
    const silent = nodes.filter((_, index) => !hasAnswered[index]);
    update(missing, missingLinesNotice(silent));
    filter.offerNodes(nodes);
    if (nodes.length === 0) throw new Error("no node answers");
    draw();
  };
}
