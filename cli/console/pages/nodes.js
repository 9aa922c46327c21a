// The table of the nodes, with the actions on one node.

/** @import { Cluster, ClusterNode } from "../cluster.js" */
/** @import { Recorder } from "../recorder.js" */
import { changeButton } from "../actions.js";
import { getCurrent, getFromNode, LEADER, postToNode } from "../api.js";
import { badge, create, detail, prose, soft, table } from "../elements.js";
import { bytes, count, duration, timeOfDay } from "../format.js";
import { askAndChangeSetting } from "../settings.js";

/**
 * @param {Cluster} cluster
 * @param {Recorder} recorder
 * @param {Element} output For the results of actions.
 */
export function nodeTable(cluster, recorder, output) {
  /** @type {(node: ClusterNode, name: string) => number | null} */
  const gauge = ({ id, status }, name) => status && recorder.gauge(id, name);
  /** @param {ClusterNode} node */
  const disk = (node) => {
    const [used, free] = [gauge(node, "quorate_disk_db_size_bytes"), gauge(node, "quorate_disk_free_bytes")];
    const rest =
      free !== null && create("small", { class: node.status?.disk && "bad" }, `${bytes(free)} free`);
    return used === null ? soft("–") : [`${bytes(used)} used`, rest];
  };
  /** @param {ClusterNode} node */
  const process = (node) => {
    const memory = gauge(node, "process_resident_memory_bytes");
    if (!node.status) return soft("–");
    return [
      `up ${duration(node.status["uptime-seconds"])}`,
      memory !== null && detail(`${bytes(memory)} memory`),
    ];
  };
  /** @param {ClusterNode} node */
  const applied = ({ status }) => {
    if (!status) return soft("–");
    const behind = cluster.behind(status);
    return [count(status["applied-index"]), behind !== null && detail(`${count(behind)} behind`)];
  };
  return table(
    [
      { title: "Node", value: ({ id, last }) => [create("b", {}, id), detail(last?.status.name)] },
      { title: "State", value: state, style: "wide" },
      { title: "Addresses", value: addresses },
      { title: "Version", value: version },
      { title: "Process", value: process },
      { title: "Disk", value: disk },
      { title: "Applied", value: applied, style: "number" },
      { title: "", value: (node) => actions(cluster, node, output), style: "actions" },
    ],
    cluster.nodes,
    "No node has answered yet.",
    ({ key }) => key,
  );
}

/** @param {ClusterNode} node */
function state({ state, tone, status, last, problems }) {
  const reasons = problems.map((text) => detail(prose(text.replace(/^node \d+:? (does not answer: )?/, ""))));
  const seen = !status && last && detail(`last seen at ${timeOfDay(last.time)}`);
  return [badge(tone, state), " ", status?.drained && badge("unknown", "drained"), ...reasons, seen];
}

/** @param {ClusterNode} node */
function addresses({ member }) {
  if (!member) return soft("–");
  const client = member.client.replace("tcp://", "");
  const host = client.slice(0, client.lastIndexOf(":") + 1);
  /** @param {string} address */
  const brief = (address) => (address.startsWith(host) ? address.slice(host.length - 1) : address);
  return [client, detail(`raft ${brief(member.raft)}, admin ${brief(member.admin)}`)];
}

/** @param {ClusterNode} node */
function version({ last }) {
  const commit = last?.status.commit;
  return last ? [last.status.version, commit !== "unknown" && detail(commit)] : soft("–");
}

/**
 * @param {Cluster} cluster
 * @param {ClusterNode} node
 * @param {Element} output
 */
function actions(cluster, { id, status, state }, output) {
  // Nodes of different clusters can have the same id. A request could then reach the wrong one.
  const isUnique = cluster.nodes.filter((node) => node.id === id).length === 1;
  if (!status || !cluster.leader || !isUnique) return null;
  /** @type {(title: string, change: Parameters<typeof askAndChangeSetting>[0]) => HTMLElement} */
  const offer = (title, change) =>
    changeButton(cluster, title, output, () => askAndChangeSetting(change, output));
  const isDrained = async () => (await getFromNode(id, "/v1/status")).drained === true;
  const lead = {
    title: `Make node ${id} the leader`,
    action: "Move the leader",
    effect: "Clients wait for a moment, and then continue with the new leader.",
    send: () => postToNode(LEADER, `/v1/members/${id}/lead`),
    isInEffect: async () => (await getCurrent("/v1/status")).leader === id,
    result: `The leadership has moved to node ${id}.`,
  };
  const drain = {
    title: `Drain node ${id}`,
    action: "Drain",
    effect: "It still votes and stores data, but leads only while no other node can.",
    send: () => postToNode(id, "/v1/drain", { drained: true }),
    isInEffect: isDrained,
    result: `Node ${id} was drained.`,
  };
  const endDrain = {
    title: `End the drain of node ${id}`,
    action: "End the drain",
    effect: "It can lead again.",
    send: () => postToNode(id, "/v1/drain", { drained: false }),
    isInEffect: async () => !(await isDrained()),
    result: `The drain of node ${id} has ended.`,
  };
  if (status.drained) return offer("End drain", endDrain);
  return [state === "follower" && offer("Lead", lead), offer("Drain", drain)];
}
