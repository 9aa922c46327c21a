// Shows the page that the address names, and refreshes it.

import { getFromNode, getStatus } from "/api.js";
import { create } from "/elements.js";
import { Load } from "/load.js";
import { pages } from "/pages.js";

const REFRESH_MS = 2000;

const main = document.querySelector("main");
const navigation = document.querySelector("nav");
const verdict = document.querySelector("#verdict");
const problem = document.querySelector("#problem");

/** The cluster as of the last refresh. A node that does not answer has no status. */
const cluster = { leader: null, nodes: [], load: new Load() };
/** Refreshes the open page. */
let refreshPage = () => {};

/** Shows the verdict of `quorate cluster status` at the top of each page. */
function showVerdict({ healthy, problems, notes }) {
  const lines = [...problems, ...notes].map((text) => create("li", {}, text));
  verdict.className = healthy ? "healthy" : "problem";
  verdict.replaceChildren(
    create("strong", { class: healthy ? "good" : "bad" }, healthy ? "The cluster is healthy" : "The cluster is unhealthy"),
    create("ul", {}, lines),
  );
}

async function refreshCluster() {
  const report = await getStatus().catch((error) => ({ healthy: false, problems: [error.message], notes: [], nodes: [] }));
  const leader = report.leader ?? null;
  const nodes = report.nodes.map((node) => ({ id: node["node-id"], problems: node.problems, status: node.error ? null : node }));
  Object.assign(cluster, { leader, nodes });
  showVerdict(report);
  const name = nodes.find((node) => node.status)?.status["cluster-name"] ?? "";
  document.querySelector("#cluster").textContent = name;
  const metrics = leader === null ? null : await getFromNode(leader, "/metrics").catch(() => null);
  if (metrics !== null) cluster.load.add(leader, metrics);
}

/** Shows an error above the page, or hides it. */
function report(error) {
  problem.hidden = !error;
  problem.textContent = error?.message ?? "";
}

async function refresh() {
  try {
    await refreshCluster();
    await refreshPage();
    report(null);
  } catch (error) {
    report(error);
  }
}

async function openPage() {
  const name = location.hash.slice(1);
  const open = pages.find((page) => page.name === name) ?? pages[0];
  for (const link of navigation.children) {
    if (link.hash === `#${open.name}`) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  document.title = `${open.title} – Quorate`;
  refreshPage = () => {};
  main.replaceChildren();
  const opened = open.open(main, cluster);
  refreshPage = opened;
  await refresh();
}

navigation.append(...pages.map(({ name, title }) => create("a", { href: `#${name}` }, title)));
addEventListener("hashchange", openPage);
await openPage();
for (;;) {
  await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
  if (!document.hidden) await refresh();
}
