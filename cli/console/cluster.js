// The console's view of the cluster: the newest report of `quorate cluster status`, until that report expires.
// main.js calls `check` regularly, and the pages read the result.

/** @import { Tone } from "./elements.js" */
/** @import { Member, Report, Status } from "./types.js" */
import { getStatus, LEADER, messageOf } from "./api.js";

/** A report expires at these ages. An unhealthy report lasts longer, because silent nodes delay the next one. */
const HEALTHY_MS_MAX = 6000;
const UNHEALTHY_MS_MAX = 15_000;

/**
 * @typedef {object} ClusterNode
 * @property {string} id
 * @property {string} key Is unique, unlike `id`: a report can have nodes of two clusters with the same id.
 * @property {Status | null} status Null unless the node has answered in the current report.
 * @property {{ status: Status, time: number }} [last] Its newest answer, however old.
 * @property {Member} [member] Its addresses.
 * @property {string[]} problems
 * @property {string} state A few words, such as `leader` or `no answer`.
 * @property {Tone} tone The colour of `state`.
 */

export class Cluster {
  /** @type {Report | null} */
  #report = null;
  /** @type {ClusterNode[]} */
  #nodes = [];
  /** @type {string | null} The reason why the last check gave no report. */
  failure = null;
  /** @type {number | null} The time of the last report. From `Date.now`, which runs on while the machine sleeps. */
  checkedAt = null;
  /** The name of the service, or else of the cluster. Empty before the first report. */
  name = "";
  /** @type {string | null} The random id of the cluster. Null until a node has answered. */
  id = null;
  /** The start of a command line for this cluster, such as `quorate --endpoints tcp://10.0.0.1:7400`. */
  cli = "quorate";

  /** Fetches a new report. Never throws: an error goes into `failure`. */
  async check() {
    try {
      const report = await getStatus();
      this.#nodes = nodesOf(report, this.#nodes);
      this.#report = report;
      this.failure = null;
      this.checkedAt = Date.now();
      const clusterName = this.#nodes.find((node) => node.status)?.status?.["cluster-name"];
      this.name = report.service ?? clusterName ?? this.name;
      this.id ??= this.newest?.["cluster-id"] ?? null;
      this.cli = report.cli;
    } catch (error) {
      this.#report = null;
      this.failure = messageOf(error);
    }
  }

  /** Null if the last check has failed, or is too old. */
  get report() {
    // The difference is negative if the clock was set back. The report must then expire too.
    const age = Math.abs(Date.now() - (this.checkedAt ?? 0));
    return age <= (this.#report?.healthy ? HEALTHY_MS_MAX : UNHEALTHY_MS_MAX) ? this.#report : null;
  }

  /**
   * Without a current report, these are the last known nodes, in the state `unknown`.
   * @returns {ClusterNode[]}
   */
  get nodes() {
    if (this.report) return this.#nodes;
    return this.#nodes.map((node) => ({
      ...node,
      status: null,
      problems: [],
      state: "unknown",
      tone: "unknown",
    }));
  }

  /** The status of the leader, or null. */
  get leader() {
    const id = this.report?.leader;
    return this.nodes.find((node) => node.id === id && node.status?.role === "leader")?.status ?? null;
  }

  /** The status of the leader, or else of the node with the newest data. */
  get newest() {
    const statuses = this.nodes.flatMap((node) => node.status ?? []);
    statuses.sort((a, b) => Number(b["applied-index"]) - Number(a["applied-index"]));
    return this.leader ?? statuses.at(0) ?? null;
  }

  /** True if the console's identity may not change the cluster. */
  get isReadOnly() {
    return this.newest?.["read-only"] === true;
  }

  /**
   * Returns the number of committed entries that a node has not applied. Returns null without a leader.
   * @param {Status} status
   */
  behind(status) {
    if (!this.leader) return null;
    const committed = this.nodes.map((node) => Number(node.status?.["committed-index"] ?? 0));
    return Math.max(Math.max(...committed) - Number(status["applied-index"]), 0);
  }

  /** Returns the best node to read from, or throws. */
  readerId() {
    if (this.leader) return LEADER;
    if (!this.newest) throw new Error("no node answers");
    return this.newest["node-id"];
  }
}

/**
 * @param {Report} report
 * @param {ClusterNode[]} before The previous result. A silent node keeps its `member` and `last` from there.
 * @returns {ClusterNode[]}
 */
function nodesOf(report, before) {
  const members = report.nodes.flatMap((node) => ("error" in node ? [] : node.members));
  return report.nodes.map((node, index) => {
    const id = node["node-id"];
    const earlierWithSameId = report.nodes.slice(0, index).filter((other) => other["node-id"] === id);
    const key = `${id}/${earlierWithSameId.length}`;
    const old = before.find((other) => other.key === key);
    const status = "error" in node ? null : node;
    // Prefer the node's own list of members to those of the other nodes.
    const member = [...(status?.members ?? []), ...members].find((other) => other.id === id) ?? old?.member;
    const last = status ? { status, time: Date.now() } : old?.last;
    return {
      id,
      key,
      status,
      last,
      member,
      problems: node.problems,
      ...stateOf(status, node.problems, report),
    };
  });
}

/**
 * @param {Status | null} status
 * @param {string[]} problems
 * @param {Report} report
 * @returns {{ state: string, tone: Tone }}
 */
function stateOf(status, problems, report) {
  if (!status) return { state: "no answer", tone: "bad" };
  if (status.role === "stopped") return { state: "not serving", tone: status.activity ? "warning" : "bad" };
  // The role alone can mislead: a node that has lost the majority still calls itself leader or follower.
  if (report.leader === undefined) return { state: "no leader", tone: "bad" };
  const isOldLeader = status.role === "leader" && status["node-id"] !== report.leader;
  // The cluster has a leader, but this node knows none, or has not noticed that it was replaced.
  if (status.leader === null || isOldLeader) return { state: "cut off", tone: "bad" };
  return { state: status.role, tone: problems.length > 0 ? "warning" : "good" };
}
