// The entry point of the console. Shows the verdict on the cluster's health, and below it the page that the URL's
// fragment names. Refreshes both.

import { closeDialogs, keepDoubleClicksInTheirDialog, requireRightToChange } from "./actions.js";
import { messageOf } from "./api.js";
import { Cluster } from "./cluster.js";
import { restoreCommands } from "./commands.js";
import { badge, create, prose } from "./elements.js";
import { Intention } from "./intention.js";
import { offerClusters } from "./menu.js";
import { openCall } from "./pages/call.js";
import { openClients } from "./pages/clients.js";
import { openData } from "./pages/data.js";
import { openFunctions } from "./pages/functions.js";
import { openJobs } from "./pages/jobs.js";
import { openLimits } from "./pages/limits.js";
import { openLogs } from "./pages/logs.js";
import { openModules } from "./pages/modules.js";
import { openOverview } from "./pages/overview.js";
import { openSessions } from "./pages/sessions.js";
import { Recorder } from "./recorder.js";
import { update } from "./update.js";
import { verdictOf, verdictView } from "./verdict.js";

const CHECK_PAUSE_MS = 2000;

/** Each page fills an element when it opens, and returns a function that refreshes it. */
const PAGES = [
  { name: "cluster", title: "Cluster", open: openOverview },
  { name: "functions", title: "Functions", open: openFunctions },
  { name: "data", title: "Data", open: openData },
  { name: "jobs", title: "Jobs", open: openJobs },
  { name: "modules", title: "Modules", open: openModules },
  { name: "sessions", title: "Sessions", open: openSessions },
  { name: "clients", title: "Clients", open: openClients },
  { name: "logs", title: "Logs", open: openLogs },
  { name: "call", title: "Call", open: openCall },
  { name: "limits", title: "Limits", open: openLimits },
];
/** The prefix of the title for each tone of the verdict. A tab in the background shows only its title. */
const ALARMS = { good: "", warning: "Unhealthy – ", bad: "No leader – ", unknown: "No contact – " };

/** @param {string} selector */
const find = (selector) => /** @type {HTMLElement} */ (document.querySelector(selector));

const cluster = new Cluster();
/** Keeps the metrics and the events of the cluster since the console was opened, for the pages. */
const recorder = new Recorder();
let page = PAGES[0];
let refreshPage = async () => {};

/**
 * Returns a function that starts `work`, unless the previous call is still running. It returns the running promise.
 * @param {() => Promise<void>} work
 */
function oneAtATime(work) {
  /** @type {Promise<void> | null} */
  let running = null;
  return () => {
    running ??= work().finally(() => {
      running = null;
    });
    return running;
  };
}

/** Updates all that depends on the cluster's health: the verdict, the events, the buttons and the tab's title. */
function showVerdict() {
  const verdict = verdictOf(cluster);
  recorder.observe(cluster);
  update(find("#verdict"), verdictView(verdict, cluster.checkedAt));
  update(find("#cluster"), cluster.name);
  update(find("#rights"), cluster.isReadOnly && badge("unknown", "read-only"));
  for (const element of document.querySelectorAll(".changes-cluster")) {
    requireRightToChange(cluster, /** @type {HTMLButtonElement} */ (element));
  }
  const alarm = cluster.checkedAt === null ? "" : ALARMS[verdict.tone];
  document.title = `${alarm}${page.title} – Quorate ${cluster.name}`;
}

function openPage() {
  // A page may append something of its own, as in `#data/orders`.
  const [fragment] = location.hash.split("/");
  page = PAGES.find(({ name }) => `#${name}` === fragment) ?? PAGES[0];
  const links = PAGES.map(({ name, title }) =>
    create("a", { href: `#${name}`, "aria-current": name === page.name ? "page" : undefined }, title),
  );
  update(find("nav"), links);
  const main = create("main");
  const problem = find("#problem");
  find("main").replaceWith(main);
  problem.hidden = true;
  closeDialogs();
  Intention.clearResults();
  const refresh = page.open(main, cluster, recorder);
  refreshPage = oneAtATime(async () => {
    const isBeforeFirstCheck = cluster.checkedAt === null && cluster.failure === null;
    if (document.hidden || isBeforeFirstCheck) return;
    // The message of the error, or null after a success.
    const failure = await refresh().then(() => null, messageOf);
    // The user may have opened another page meanwhile.
    if (!main.isConnected) return;
    problem.hidden = failure === null;
    update(problem, failure !== null && prose(`This page is not up to date: ${failure}`));
  });
  showVerdict();
  refreshPage();
}

addEventListener("hashchange", openPage);
document.addEventListener("visibilitychange", showVerdict);
keepDoubleClicksInTheirDialog();
new MutationObserver(Intention.keepVisible).observe(document.body, { childList: true, subtree: true });
openPage();
offerClusters(find("#cluster"));

const measure = oneAtATime(() => recorder.measure(cluster));

// `cluster.report` becomes null when the last check is too old. That can happen while the loop below hangs in a check,
// so this timer then keeps the page up to date.
setInterval(() => {
  showVerdict();
  const hasLostReport = !cluster.report && cluster.checkedAt !== null;
  if (!hasLostReport) return;
  measure();
  refreshPage();
}, 1000);

// Check the cluster for as long as the tab is open. The next check waits neither for the metrics nor for the page,
// because the node that they ask may be silent.
for (;;) {
  await cluster.check();
  restoreCommands(cluster);
  showVerdict();
  const measured = measure();
  // These two pages show metrics, so they are refreshed again when the new ones have arrived.
  if (page.open === openOverview || page.open === openFunctions) measured.then(() => refreshPage());
  refreshPage();
  await new Promise((resolve) => setTimeout(resolve, CHECK_PAUSE_MS));
}
