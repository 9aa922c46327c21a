// Records the history of the cluster since the page was opened, because the nodes keep none. The history survives a
// reload, in the tab's session storage.
//
// A *sample* has the values of all charts at one time. An *event* is a sentence about a change, such as a new leader.
// A *series* is a Prometheus metric with its labels and its value. A *tone*, such as "warning", selects a colour.

/** @import { Cluster } from "./cluster.js" */
/** @import { Tone } from "./elements.js" */
/** @import { Filter, Metrics, Series } from "./metrics.js" */
import { chosenCluster, getFromNode, secret } from "./api.js";
import { moduleName } from "./format.js";
import { parse, quantile, rates, sum } from "./metrics.js";
import { verdictOf } from "./verdict.js";

/** Older samples are dropped. */
const KEPT_MS = 30 * 60_000;
/** The rates of each function of the module are averages over this time. */
const RECENT_MS = 60_000;
const EVENTS_MAX = 100;
const STORAGE_KEY = `recorder ${secret} ${chosenCluster}`;
/** The metric whose value changes when a node restarts. */
const START_TIME = "process_start_time_seconds";
/** The metric with the time that the functions have taken for each client. */
export const CLIENT_TIME = "quorate_client_module_seconds_total";
/** Outcomes of requests that have reached the module. */
const EXECUTED = ["applied", "answered", "application-error", "trapped"];

/** @typedef {Record<string, number | null>} Values By the name of a line in a chart. Null if unknown. */
/** @typedef {{ time: number, tone: Tone, charts: Record<string, Values> }} Sample */
/** @typedef {{ time: number, tone: Tone, text: string }} ClusterEvent */

export class Recorder {
  /** @type {Sample[]} Oldest first. */
  samples = [];
  /** @type {ClusterEvent[]} Newest first. */
  events = [];
  /** @type {Map<string, { time: number, metrics: Metrics }>} The newest metrics of the nodes that answer. */
  #latest = new Map();
  /** @type {Map<string, string>} The last sentence about each node, the leader, the module and the overall health. */
  #statements = new Map();
  /** @type {Map<string, number>} The last uptime of each node. A smaller one shows a restart. */
  #uptimes = new Map();
  /**
   * For each sample of the last `RECENT_MS`: how much the counters of functions have grown since the sample before.
   * @type {{ time: number, seconds: number, growth: Series[] }[]}
   */
  #recent = [];
  /** @type {number | null} The time of the last sample. */
  #measuredAt = null;

  constructor() {
    try {
      // `JSON.stringify` skips private fields, so only `samples` and `events` are stored and restored.
      Object.assign(this, JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? "{}"));
      addEventListener("pagehide", () => sessionStorage.setItem(STORAGE_KEY, JSON.stringify(this)));
    } catch {
      // The browser forbids storage.
    }
  }

  /**
   * Returns the newest value of a metric of a node, or null.
   * @param {string} node
   * @param {string} name
   */
  gauge(node, name) {
    return sum(this.#latest.get(node)?.metrics.values() ?? [], name);
  }

  /** @param {string} node */
  hasMetrics(node) {
    return this.#latest.has(node);
  }

  /**
   * Returns the metrics of the module's functions, from all nodes. `totals` has their current values. `recent` has how
   * much they have grown lately, and `seconds` is the duration of that growth.
   */
  functions() {
    return {
      totals: [...this.#latest.values()].flatMap(({ metrics }) => [...metrics.values()].filter(isOfFunction)),
      recent: this.#recent.flatMap(({ growth }) => growth),
      seconds: this.#recent.reduce((total, { seconds }) => total + seconds, 0),
    };
  }

  /**
   * Adds an event for each change since the last call.
   * @param {Cluster} cluster
   */
  observe(cluster) {
    const verdict = verdictOf(cluster);
    // Before the first report, there is no state from which anything could change.
    if (cluster.checkedAt === null) return;
    const { report, leader } = cluster;
    if (report) {
      for (const node of cluster.nodes) this.#observeNode(node);
    }
    if (leader) {
      this.#reportChange("leader", "good", `Node ${leader["node-id"]} leads in term ${leader.term}`);
    }
    if (leader?.module) this.#reportChange("module", "good", `${moduleName(leader.module)} is active`);
    this.#reportChange("verdict", verdict.tone, verdict.title);
  }

  /**
   * Adds an event if a node has restarted, or its state has changed.
   * @param {Cluster["nodes"][number]} node Unlike `id`, its `key` is unique even across two clusters.
   */
  #observeNode({ id, key, status, state, tone }) {
    const lastUptime = this.#uptimes.get(key) ?? 0;
    const uptime = status?.["uptime-seconds"] ?? lastUptime;
    if (uptime < lastUptime) this.#add("warning", `Node ${id} has restarted`);
    this.#uptimes.set(key, uptime);
    // A new leader gets its event in `observe`, so record its state without adding a second event.
    if (state === "leader") this.#statements.set(key, state);
    else this.#reportChange(key, tone, `Node ${id}: ${state}`);
  }

  /**
   * Records the current statement about a subject, and adds an event if it has changed. The first statement adds none.
   * @param {string} subject
   * @param {Tone} tone
   * @param {string} text
   */
  #reportChange(subject, tone, text) {
    const before = this.#statements.get(subject);
    this.#statements.set(subject, text);
    if (before !== undefined && before !== text) this.#add(tone, text);
  }

  /**
   * @param {Tone} tone
   * @param {string} text
   */
  #add(tone, text) {
    this.events = [{ time: Date.now(), tone, text }, ...this.events].slice(0, EVENTS_MAX);
  }

  /**
   * Adds a sample, from the metrics of all nodes that answer.
   * @param {Cluster} cluster
   */
  async measure(cluster) {
    const latest = new Map();
    /** @type {Map<string, Series[]>} The growth per second of all series, for each node. */
    const ratesByNode = new Map();
    /** @type {Series[]} The growth of the series of functions since the last sample. */
    const growth = [];
    /** @param {{ id: string }} node */
    const ask = async ({ id }) => {
      const text = await getFromNode(id, "/metrics").catch(() => null);
      if (text === null) return;
      const now = { time: Date.now(), metrics: parse(text) };
      latest.set(id, now);
      const before = this.#comparableMeasurement(id, now);
      if (before === null) return;
      ratesByNode.set(id, rates(now.metrics, before.metrics, (now.time - before.time) / 1000));
      // With one second as the divisor, the rates are the plain differences.
      const differences = rates(now.metrics, before.metrics, 1);
      growth.push(...differences.filter((series) => series.value > 0 && isOfFunction(series)));
    };
    await Promise.all(cluster.nodes.filter((node) => node.status).map(ask));
    this.#latest = latest;
    const time = Date.now();
    this.#addToRecent(time, ratesByNode.size > 0 ? growth : null);
    this.#addSample(time, cluster, ratesByNode);
  }

  /**
   * Returns the previous measurement of a node, or null if there is none from which rates can be computed.
   * @param {string} node
   * @param {{ time: number, metrics: Metrics }} now
   */
  #comparableMeasurement(node, now) {
    const before = this.#latest.get(node);
    if (!before || now.time <= before.time) return null;
    // A restart resets the counters, so the difference would mean nothing.
    const hasRestarted = this.gauge(node, START_TIME) !== sum(now.metrics.values(), START_TIME);
    return hasRestarted ? null : before;
  }

  /**
   * @param {number} time
   * @param {Series[] | null} growth Null if no node has an earlier measurement to compare with.
   */
  #addToRecent(time, growth) {
    this.#recent = this.#recent.filter((sample) => sample.time > time - RECENT_MS);
    if (growth !== null && this.#measuredAt !== null) {
      this.#recent.push({ time, seconds: (time - this.#measuredAt) / 1000, growth });
    }
    this.#measuredAt = time;
  }

  /**
   * @param {number} time
   * @param {Cluster} cluster
   * @param {Map<string, Series[]>} ratesByNode
   */
  #addSample(time, cluster, ratesByNode) {
    // Samples from the future are dropped too. They exist if the clock was set back.
    this.samples = this.samples.filter((sample) => sample.time > time - KEPT_MS && sample.time < time);
    this.samples.push({ time, tone: verdictOf(cluster).tone, charts: chartValues(cluster, ratesByNode) });
  }
}

/** @param {Series} series */
const isOfFunction = ({ name }) => name.startsWith("quorate_function_") || name === CLIENT_TIME;

/**
 * @param {Cluster} cluster
 * @param {Map<string, Series[]>} ratesByNode
 * @returns {Record<string, Values>}
 */
function chartValues(cluster, ratesByNode) {
  const all = [...ratesByNode.values()].flat();
  /** @type {(name: string, filter: Filter) => number | null} */
  const rate = (name, filter) => (ratesByNode.size === 0 ? null : (sum(all, name, filter) ?? 0));
  /** @param {Filter} filter */
  const requests = (filter) => rate("quorate_client_requests_total", filter);
  /** @param {string} kind */
  const latency = (kind) => {
    /** @param {number} share */
    const quantileAt = (share) =>
      quantile(share, all, "quorate_client_request_duration_seconds", (labels) => labels.kind === kind);
    return { median: quantileAt(0.5), "99 %": quantileAt(0.99) };
  };
  /** @param {(node: Cluster["nodes"][number]) => number | null} value */
  const byNode = (value) => Object.fromEntries(cluster.nodes.map((node) => [`node ${node.id}`, value(node)]));
  return {
    requests: {
      commands: requests(({ kind, outcome }) => kind === "command" && EXECUTED.includes(outcome)),
      queries: requests(({ kind, outcome }) => kind === "query" && EXECUTED.includes(outcome)),
    },
    failures: {
      refused: requests(({ outcome }) => !EXECUTED.includes(outcome)),
      trapped: requests(({ outcome }) => outcome === "trapped"),
      "HTTP 5xx": rate("quorate_http_requests_total", ({ status }) => status.startsWith("5")),
    },
    commands: latency("command"),
    queries: latency("query"),
    disk: byNode(({ id }) =>
      quantile(0.99, ratesByNode.get(id) ?? [], "quorate_disk_log_fsync_duration_seconds"),
    ),
    behind: byNode(({ status }) => status && cluster.behind(status)),
  };
}
