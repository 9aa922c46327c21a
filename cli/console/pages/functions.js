// The page with the rate, the errors and the time of each function, and with the time of each client. It also pauses
// and resumes functions.
//
// A function is a command, query, timer, hook or background task. The numbers come from the metrics of the nodes, which
// recorder.js collects. A `Series` is one counter of one node, with its labels.

/** @import { Cluster } from "../cluster.js" */
/** @import { Column, Content } from "../elements.js" */
/** @import { Series } from "../metrics.js" */
/** @import { Recorder } from "../recorder.js" */
/** @import { Pause } from "../types.js" */
import { badge, create, detail, heading, notice, panel, soft, table } from "../elements.js";
import { amount, count, duration, plural } from "../format.js";
import { quantile, sum } from "../metrics.js";
import { pauseButton } from "../pauses.js";
import { CLIENT_TIME } from "../recorder.js";
import { update } from "../update.js";

const CALLS = "quorate_function_calls_total";
const TIME = "quorate_function_duration_seconds";
/** The label of the calls whose payload names no known function. */
const OTHER = "(other)";
/** The kinds of functions that no client calls. Each has a table only if it has rows. */
const INTERNAL_KINDS = [
  { kind: "timer", title: "Timers" },
  { kind: "hook", title: "Hooks" },
  { kind: "background", title: "Background work" },
];

/**
 * @typedef {object} Row
 * @property {string} kind
 * @property {string} name
 * @property {boolean} isPaused
 * @property {Series[]} totals The counters since the start of each node.
 * @property {Series[]} recent The growth of these counters during the last minute, at most.
 */

/**
 * Adds the page to `main`, and returns the function that refreshes it.
 * @param {HTMLElement} main
 * @param {Cluster} cluster
 * @param {Recorder} recorder
 */
export function openFunctions(main, cluster, recorder) {
  const problem = create("div");
  const output = create("div", { "aria-live": "polite" });
  /** @param {Row} row */
  const actions = (row) => pauseButton(cluster, row, output);
  const period = soft();
  const commands = panel();
  const queries = panel();
  const internal = create("div");
  const clients = panel();
  main.classList.add("cards");
  main.append(problem, output, heading("Commands", period), commands, heading("Queries"), queries, internal);
  main.append(heading("Time of each client", soft("(module) is timers, hooks and background work")), clients);
  main.append(create("p", {}, soft("Times are those in the module. Totals begin when a node starts.")));
  return async () => {
    const { totals, recent, seconds } = recorder.functions();
    const silent = cluster.nodes.filter(({ id }) => !recorder.hasMetrics(id)).map(({ id }) => `node ${id}`);
    const isIncomplete = recorder.samples.length > 0 && silent.length > 0;
    update(problem, isIncomplete && notice("warning", `The numbers lack ${silent.join(", ")}.`));
    update(
      period,
      seconds > 0 ? `rates and times of the last ${duration(Math.round(seconds))}` : "measuring",
    );
    const pauses = cluster.newest?.paused ?? [];
    update(commands, functionTable(rowsOf("command", totals, recent, pauses), seconds, actions));
    update(queries, functionTable(rowsOf("query", totals, recent, pauses), seconds, actions));
    const sections = INTERNAL_KINDS.map(({ kind, title }) => {
      const rows = rowsOf(kind, totals, recent, pauses);
      return rows.length > 0 && [heading(title), panel(functionTable(rows, seconds, actions))];
    });
    update(internal, ...sections);
    update(clients, clientTable(totals, recent, seconds));
  };
}

/**
 * Returns the functions of a kind, sorted by name. The row `OTHER` comes last, and only if it has had calls.
 * @param {string} kind
 * @param {Series[]} totals
 * @param {Series[]} recent
 * @param {Pause[]} pauses
 */
function rowsOf(kind, totals, recent, pauses) {
  /** @type {Map<string, Row>} */
  const rows = new Map();
  // A paused timer that has never run has no counters, but needs a row.
  for (const { name } of pauses.filter((pause) => pause.kind === kind)) {
    rows.set(name, { kind, name, isPaused: true, totals: [], recent: [] });
  }
  for (const series of totals.filter(({ labels }) => labels.kind === kind)) {
    const name = series.labels.function;
    if (!rows.has(name)) rows.set(name, { kind, name, isPaused: false, totals: [], recent: [] });
    rows.get(name)?.totals.push(series);
  }
  for (const series of recent.filter(({ labels }) => labels.kind === kind)) {
    rows.get(series.labels.function)?.recent.push(series);
  }
  const named = [...rows.values()].filter((row) => row.name !== OTHER);
  named.sort((a, b) => a.name.localeCompare(b.name));
  const other = rows.get(OTHER);
  return other && calls(other.totals) > 0 ? [...named, other] : named;
}

/**
 * Returns the number of calls with this outcome, or of all calls.
 * @param {Series[]} series
 * @param {string} [outcome]
 */
const calls = (series, outcome) =>
  sum(series, CALLS, (labels) => !outcome || labels.outcome === outcome) ?? 0;

/** @param {number | null} ms */
const milliseconds = (ms) => (ms === null ? soft("–") : `${amount(ms)} ms`);

/**
 * Returns a column with the recent rate of calls, and their total below it. With an `outcome`, it counts only those
 * failures, and highlights recent ones.
 * @param {{ title: string, noun: string, outcome?: string }} subject
 * @param {number} seconds The time that `recent` covers. 0 before the second measurement.
 * @returns {Column<Row>}
 */
function rateColumn({ title, noun, outcome }, seconds) {
  /** @param {number} events */
  const rateView = (events) => {
    const text = seconds > 0 ? amount(events / seconds) : "–";
    if (events <= 0) return soft(text);
    if (!outcome) return text;
    const tone = outcome === "trapped" ? "bad" : "warning";
    return create("span", { class: `badge ${tone}` }, text);
  };
  return {
    title,
    style: "number",
    value: ({ recent, totals }) => {
      const total = calls(totals, outcome);
      return [rateView(calls(recent, outcome)), detail(total > 0 ? plural(total, noun) : count(0))];
    },
  };
}

/**
 * @param {Row[]} rows
 * @param {number} seconds
 * @param {(row: Row) => Content} actions
 */
function functionTable(rows, seconds, actions) {
  /** @param {Row} row */
  const spentMs = ({ recent }) => 1000 * (sum(recent, `${TIME}_sum`) ?? 0);

  /** @type {Column<Row>[]} */
  const columns = [
    {
      title: "Name",
      value: ({ name, isPaused }) => [
        create("code", {}, name),
        isPaused && " ",
        isPaused && badge("warning", "paused"),
      ],
      style: "wide",
    },
    rateColumn({ title: "Calls per second", noun: "call" }, seconds),
    rateColumn({ title: "Errors per second", noun: "error", outcome: "application-error" }, seconds),
    rateColumn({ title: "Traps per second", noun: "trap", outcome: "trapped" }, seconds),
    {
      title: "Mean time",
      value: (row) => milliseconds(calls(row.recent) > 0 ? spentMs(row) / calls(row.recent) : null),
      style: "number",
    },
    { title: "99 %", value: ({ recent }) => milliseconds(quantile(0.99, recent, TIME)), style: "number" },
    {
      title: "Time per second",
      value: (row) => milliseconds(calls(row.recent) > 0 ? spentMs(row) / seconds : null),
      style: "number",
    },
    { title: "", value: actions, style: "actions" },
  ];
  return table(columns, rows, "None is known.", ({ name }) => name);
}

/**
 * Lists the clients that have used the module. The client with the most time in `recent` comes first.
 * @param {Series[]} totals
 * @param {Series[]} recent
 * @param {number} seconds
 */
function clientTable(totals, recent, seconds) {
  /** @type {(series: Series[], name: string) => number} */
  const spent = (series, name) => sum(series, CLIENT_TIME, ({ client }) => client === name) ?? 0;
  const used = totals.filter(({ name, value }) => name === CLIENT_TIME && value > 0);
  const names = new Set(used.map(({ labels }) => labels.client));
  const rows = [...names].map((name) => ({ name, total: spent(used, name), growth: spent(recent, name) }));
  rows.sort((a, b) => b.growth - a.growth || b.total - a.total);
  return table(
    [
      { title: "Client", value: ({ name }) => create("code", {}, name), style: "wide" },
      { title: "Total time", value: ({ total }) => `${amount(total)} s`, style: "number" },
      {
        title: "Time per second",
        value: ({ growth }) => milliseconds(growth > 0 ? (1000 * growth) / seconds : null),
        style: "number",
      },
    ],
    rows,
    "None is known.",
    ({ name }) => name,
  );
}
