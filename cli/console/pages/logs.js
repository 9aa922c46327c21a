// The page with the lines, panics and traps of the module, from all nodes.

/** @import { Cluster, ClusterNode } from "../cluster.js" */
/** @import { Row } from "../module-log.js" */
/** @import { LogLine } from "../types.js" */
import { pageArgument } from "../api.js";
import { badge, create, heading, notice, panel, searchField, short, soft, table } from "../elements.js";
import { exactTime, plural } from "../format.js";
import { LineCollector, lineView, withTheirCalls } from "../module-log.js";
import { update } from "../update.js";

const SHOWN_MAX = 200;

/**
 * Returns the colour of a line's badge. "unknown" is the neutral one.
 * @param {LogLine} line
 */
function toneOf({ kind, level }) {
  if (kind === "trap" || kind === "panic" || level === "error") return "bad";
  return kind === "dropped" || level === "warn" ? "warning" : "unknown";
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
      { title: "Text", value: lineView, style: "wide" },
    ],
    rows,
    empty,
    ({ key }) => key,
  );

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
    this.#words.value = pageArgument() ?? "";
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
  const collector = new LineCollector();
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
  main.classList.add("cards");
  main.append(heading("Log of the module", remark, controls), missing, list);
  return async () => {
    if (pause.checked) return;
    const { nodes } = cluster;
    const hasAnswered = await Promise.all(nodes.map(({ id, status }) => status && collector.fetch(id)));
    const silent = nodes.filter((_, index) => !hasAnswered[index]);
    update(missing, missingLinesNotice(silent));
    filter.offerNodes(nodes);
    if (nodes.length === 0) throw new Error("no node answers");
    draw();
  };
}
