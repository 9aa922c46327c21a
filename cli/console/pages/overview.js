// The first page: the main figures, the pauses, the nodes, the backup, the charts and the events.

/** @import { Cluster } from "../cluster.js" */
/** @import { Content } from "../elements.js" */
/** @import { ClusterEvent, Recorder } from "../recorder.js" */
import { chart } from "../chart.js";
import { create, detail, heading, list, notice, panel, short, soft, table } from "../elements.js";
import { count, dateAndTime } from "../format.js";
import { pauseButton } from "../pauses.js";
import { update } from "../update.js";
import { nodeTable } from "./nodes.js";

/** Each name is a key in the samples of recorder.js. */
const CHARTS = [
  { name: "requests", title: "Executed requests", unit: "per second" },
  { name: "commands", title: "Latency of commands", unit: "ms" },
  { name: "queries", title: "Latency of queries", unit: "ms" },
  { name: "failures", title: "Failed requests", unit: "per second" },
  { name: "disk", title: "Latency of log writes, 99 %", unit: "ms" },
  { name: "behind", title: "Replication lag", unit: "log entries" },
];

/**
 * Fills `main` with the page, and returns a function that refreshes it.
 * @param {HTMLElement} main
 * @param {Cluster} cluster
 * @param {Recorder} recorder
 */
export function openOverview(main, cluster, recorder) {
  const figures = create("div", { class: "panel figures" });
  const charts = create("div", { class: "charts" });
  const pauses = create("div");
  const pauseOutput = create("div", { "aria-live": "polite" });
  const nodes = panel();
  const events = panel();
  // Shows the results of the buttons in the table of nodes.
  const output = create("div");
  const backup = create("div");
  main.append(
    figures,
    pauseOutput,
    pauses,
    heading("Nodes"),
    output,
    nodes,
    heading("Backup"),
    backup,
    heading("Load", soft("up to 30 minutes, since this page was opened; shaded while not healthy")),
    charts,
    heading("Events", soft("as this page has seen them")),
    events,
  );
  // The time under the mouse pointer, or null. All charts share it.
  const pointer = {
    time: /** @type {number | null} */ (null),
    /** @param {number | null} time */
    move(time) {
      pointer.time = time;
      drawCharts();
    },
  };
  const drawCharts = () =>
    update(
      charts,
      CHARTS.map((definition) => chart(definition, recorder.samples, pointer)),
    );
  return async () => {
    update(figures, mainFigures(cluster));
    update(pauses, pausesView(cluster, pauseOutput));
    update(nodes, nodeTable(cluster, recorder, output));
    update(backup, backupView(cluster));
    update(events, eventTable(recorder.events));
    drawCharts();
  };
}

/**
 * `leader` is the status of the leader. `newest` is the same, or without a leader that of the node with the newest
 * data. `report` is the newest result of `quorate cluster status`. All three are null while the console has no contact.
 * @param {Cluster} cluster
 */
function mainFigures({ report, nodes, leader, newest }) {
  /** @type {(title: string, value: Content, ...remark: Content[]) => HTMLElement} */
  const figure = (title, value, ...remark) =>
    create("div", {}, detail(title), create("strong", {}, value || "–"), " ", soft(...remark));
  const module = newest?.module;
  return [
    figure("Nodes that answer", report && `${nodes.filter((node) => node.status).length} of ${nodes.length}`),
    figure(
      "Leader",
      leader ? `node ${leader["node-id"]}` : report && "none",
      leader && `term ${leader.term}`,
    ),
    figure("Module", module && `${module.name} ${module.version}`, module && short(module.hash)),
    figure("Sessions", newest && count(newest.sessions)),
    figure("Log entry", newest && count(newest["committed-index"])),
  ];
}

/**
 * @param {Cluster} cluster
 * @param {Element} output For the result of "Resume".
 */
function pausesView(cluster, output) {
  const pauses = (cluster.newest?.paused ?? []).map((pause) => ({ ...pause, isPaused: true }));
  const view = table(
    [
      { title: "Name", value: ({ name }) => create("code", {}, name), style: "wide" },
      { title: "Kind", value: ({ kind }) => kind },
      { title: "Paused by", value: ({ by }) => by ?? "–" },
      { title: "Since", value: ({ since }) => dateAndTime(since) },
      { title: "", value: (pause) => pauseButton(cluster, pause, output), style: "actions" },
    ],
    pauses,
    "",
    ({ kind, name }) => `${kind} ${name}`,
  );
  return pauses.length > 0 && [heading("Paused functions"), panel(view)];
}

/** @param {Cluster} cluster */
function backupView({ report }) {
  if (!report) return notice("unknown", "Unknown, because the console has no contact.");
  const { ok, lines, archives } = report.backup;
  if (archives.length === 0) return notice("unknown", list(lines));
  return notice(ok ? "good" : "warning", list(lines));
}

/** @param {ClusterEvent[]} events */
const eventTable = (events) =>
  table(
    [
      { title: "Time", value: ({ time }) => dateAndTime(time) },
      {
        title: "Event",
        value: ({ tone, text }) => create("span", { class: `dot ${tone}` }, text),
        style: "wide",
      },
    ],
    events,
    "Nothing has changed.",
    ({ time, text }) => `${time} ${text}`,
  );
