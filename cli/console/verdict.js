// The verdict on health, at the top of each page. It is the same as that of `quorate cluster status`.

/** @import { Cluster } from "./cluster.js" */
/** @import { Tone } from "./elements.js" */
/** @import { Report, Status } from "./types.js" */
import { create, list, prose, soft } from "./elements.js";
import { duration, plural } from "./format.js";

/** @typedef {{ tone: Tone, title: string, summary: string, lines: string[] }} Verdict `tone` is its colour. */

/**
 * @param {Cluster} cluster Its `report` is null before the first check, and if the last one has failed or is too old.
 * @returns {Verdict}
 */
export function verdictOf({ report, leader, failure, checkedAt }) {
  if (!report && checkedAt === null && failure === null) {
    return { tone: "unknown", title: "Asking the nodes", summary: "", lines: [] };
  }
  if (!report) {
    const summary = "The console has no contact. The cluster may be down, and this page may be out of date.";
    const lines = [failure ?? "the check takes longer than usual"];
    return { tone: "unknown", title: "The health is unknown", summary, lines };
  }
  // These problems, such as stuck messages to another cluster, leave `report.healthy` true.
  const serviceProblems = report["service-problems"] ?? [];
  const lines = [...report.problems, ...serviceProblems, ...report.notes];
  if (!leader) {
    const summary = "No leader answers the console. Without a leader, commands and queries fail.";
    return { tone: "bad", title: "The cluster is unhealthy: no leader", summary, lines };
  }
  const summary = describeFaultTolerance(leader, report);
  // "Busy" must not hide a different problem, such as a lost node.
  const busy = report.nodes.flatMap((node) => ("error" in node ? [] : (node.busy?.message ?? [])));
  const isOnlyBusy = report.problems.every((problem) => busy.some((message) => problem.includes(message)));
  if (!report.healthy && busy.length > 0 && isOnlyBusy) {
    return { tone: "warning", title: "The cluster is busy", summary, lines };
  }
  if (!report.healthy) return { tone: "warning", title: "The cluster is unhealthy", summary, lines };
  if (serviceProblems.length > 0) {
    return { tone: "warning", title: "The service has a problem", summary, lines };
  }
  return { tone: "good", title: "The cluster is healthy", summary, lines };
}

/**
 * Says how many more voters may fail. Only a healthy cluster gets a promise, because a voter that answers
 * may still be of no use.
 * @param {Status} leader
 * @param {Report} report
 */
function describeFaultTolerance({ "node-id": id, health, members }, { healthy: isHealthy, nodes }) {
  const silent = nodes.flatMap((node) => ("error" in node ? node["node-id"] : []));
  const reached = members.filter((member) => member.voter && !silent.includes(member.id));
  // The leader notices a lost voter later than the console, or still reaches it. Neither number is certain then.
  if (!health || health["voters-answering"] > reached.length) return `Node ${id} leads.`;
  const { voters, "voters-answering": answering } = health;
  const spare = answering - (Math.floor(voters / 2) + 1);
  const state = `Node ${id} leads, with ${answering} of ${plural(voters, "voter")}.`;
  if (spare <= 0) return `${state} The next failure stops the cluster.`;
  return isHealthy ? `${state} The cluster survives the loss of ${plural(spare, "voter")}.` : state;
}

/**
 * @param {Verdict} verdict
 * @param {number | null} checkedAt
 */
export function verdictView({ tone, title, summary, lines }, checkedAt) {
  const age = checkedAt !== null && duration((Date.now() - checkedAt) / 1000);
  const help = "`quorate explain cluster-unhealthy` says what to do.";
  return create(
    "div",
    { class: `notice verdict ${tone}` },
    create("strong", { role: "status" }, title),
    soft(age && `checked ${age} ago`),
    create("p", {}, summary),
    list(lines),
    (tone === "bad" || tone === "warning") && create("p", { class: "soft" }, prose(help)),
  );
}
