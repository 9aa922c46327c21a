// The page with the rate, the errors and the time of each command and query.

/** @import { Cluster } from "../cluster.js" */
/** @import { Column } from "../elements.js" */
/** @import { Series } from "../metrics.js" */
/** @import { Recorder } from "../recorder.js" */
import { create, detail, heading, notice, panel, soft, table } from "../elements.js";
import { amount, count, duration, plural } from "../format.js";
import { quantile, sum } from "../metrics.js";
import { update } from "../update.js";

const CALLS = "quorate_function_calls_total";
const TIME = "quorate_function_duration_seconds";
const OTHER = "(other)";

/**
 * @typedef {object} Row
 * @property {string} name
 * @property {Series[]} totals Since each node has started.
 * @property {Series[]} recent The growth during the recent seconds.
 */

/**
 * @param {HTMLElement} main
 * @param {Cluster} cluster
 * @param {Recorder} recorder
 */
export function openFunctions(main, cluster, recorder) {
  const [problem, period, commands, queries] = [create("div"), soft(), panel(), panel()];
  main.append(problem, heading("Commands", period), commands, heading("Queries"), queries);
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
    update(commands, functionTable(rowsOf("command", totals, recent), seconds));
    update(queries, functionTable(rowsOf("query", totals, recent), seconds));
  };
}

/**
 * Returns the functions of a kind, by name. The row for other payloads is last, and only if there were some.
 * @param {string} kind
 * @param {Series[]} totals
 * @param {Series[]} recent
 */
function rowsOf(kind, totals, recent) {
  /** @type {Map<string, Row>} */
  const rows = new Map();
  for (const series of totals.filter(({ labels }) => labels.kind === kind)) {
    const name = series.labels.function;
    if (!rows.has(name)) rows.set(name, { name, totals: [], recent: [] });
    rows.get(name)?.totals.push(series);
  }
  for (const series of recent.filter(({ labels }) => labels.kind === kind)) {
    rows.get(series.labels.function)?.recent.push(series);
  }
  return [...rows.values()]
    .filter((row) => row.name !== OTHER || calls(row.totals) > 0)
    .sort((a, b) => Number(a.name === OTHER) - Number(b.name === OTHER) || a.name.localeCompare(b.name));
}

/**
 * @param {Series[]} series
 * @param {string} [outcome]
 */
const calls = (series, outcome) => sum(series, CALLS, (it) => !outcome || it.outcome === outcome) ?? 0;

/** @param {number | null} ms */
const milliseconds = (ms) => (ms === null ? soft("–") : `${amount(ms)} ms`);

/**
 * @param {Row[]} rows
 * @param {number} seconds
 */
function functionTable(rows, seconds) {
  /** @param {Row} row */
  const spentMs = ({ recent }) => 1000 * (sum(recent, `${TIME}_sum`) ?? 0);
  /** @type {(title: string, noun: string, outcome?: string) => Column<Row>} */
  const rate = (title, noun, outcome) => ({
    title,
    style: "number",
    value: ({ recent, totals }) => {
      const [events, total] = [calls(recent, outcome), calls(totals, outcome)];
      const text = seconds > 0 ? amount(events / seconds) : "–";
      const tone = outcome === "trapped" ? "bad" : "warning";
      const shown = outcome && events > 0 ? create("span", { class: `badge ${tone}` }, text) : text;
      return [events > 0 ? shown : soft(text), detail(total > 0 ? plural(total, noun) : count(0))];
    },
  });
  /** @type {Column<Row>[]} */
  const columns = [
    { title: "Name", value: ({ name }) => create("code", {}, name), style: "wide" },
    rate("Calls per second", "call"),
    rate("Errors per second", "error", "application-error"),
    rate("Traps per second", "trap", "trapped"),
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
  ];
  return table(columns, rows, "None is known.", ({ name }) => name);
}
