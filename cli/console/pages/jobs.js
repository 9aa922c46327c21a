// The page that shows the work of the module: its jobs, and below them its schedules and timers (`timers.js`).
//
// A *queue* is a collection of jobs. The *catalog* is a node's list of all collections. The page reads only when the
// user asks for it, like the Data page.

/** @import { Cluster } from "../cluster.js" */
/** @import { Column } from "../elements.js" */
/** @import { Catalog, Collection, Job, JobCounts, JobState, Status } from "../types.js" */
import { button, changeButton } from "../actions.js";
import { getFromNode } from "../api.js";
import { askForCorrection } from "../correction.js";
import {
  badge,
  create,
  detail,
  facts,
  heading,
  notice,
  placeholder,
  short,
  soft,
  table,
} from "../elements.js";
import { count, plural } from "../format.js";
import { Pager } from "../pager.js";
import { readCatalog, readData, readOnce, SourceView, showCatalogError } from "../stored.js";
import { valueView } from "../values.js";
import { dueView, errorView, TimerLists } from "./timers.js";

/** @typedef {Collection & { jobs: JobCounts }} Queue */

const PAGE_JOBS = "20";
/** @type {{ name: JobState, title: string, empty: string }[]} In the order of a job's life. */
const STATES = [
  { name: "waiting", title: "Waiting", empty: "No job waits for a worker." },
  { name: "running", title: "Running", empty: "No job runs." },
  { name: "pausing", title: "Retrying", empty: "No job waits for its next attempt." },
  { name: "failed", title: "Failed", empty: "No job has failed." },
];
const UNKNOWN_QUEUES =
  "The module does not describe its collections, so its jobs are unknown. Run `quorate module update-sdk`.";
/** The dialogs for the two corrections of a failed job. `job` is a text such as "job 12 of mails". */
const CORRECTIONS = {
  retry: {
    action: "Try again",
    title: (/** @type {string} */ job) => `Try ${job} again?`,
    effect: "The job gets one more attempt, with the same idempotency key.",
    result: "gets another attempt",
  },
  delete: {
    action: "Discard",
    title: (/** @type {string} */ job) => `Discard ${job}?`,
    effect: "The job is deleted with its payload. No function of the module runs.",
    result: "was discarded",
  },
};

/**
 * @param {HTMLElement} main
 * @param {Cluster} cluster
 */
export function openJobs(main, cluster) {
  const page = new JobsPage(main, cluster);
  return readOnce(main, cluster, () => page.reload());
}

class JobsPage {
  #cluster;
  #source = new SourceView();
  /** Shows errors, and the result of the last change. */
  #output = create("div", { "aria-live": "polite" });
  #overview = create("section", { class: "panel", "aria-label": "Queues" });
  #list = create("section", { "aria-label": "Jobs" });
  #pager = new Pager();
  #timers;
  /** @type {Queue[]} */
  #queues = [];
  /** @type {{ queue: string, state: JobState } | null} The jobs that are listed. */
  #chosen = null;
  /** @type {Set<string>} The names of the paused timers. The timers of a queue have its name. */
  #paused = new Set();

  /**
   * @param {HTMLElement} main
   * @param {Cluster} cluster
   */
  constructor(main, cluster) {
    this.#cluster = cluster;
    this.#timers = new TimerLists(cluster, this.#output);
    const refresh = () => {
      this.#output.replaceChildren();
      return this.reload();
    };
    main.classList.add("cards");
    main.append(
      heading("Jobs", this.#source.remark, button("Refresh", this.#output, refresh)),
      this.#source.warning,
      this.#output,
      this.#overview,
      this.#list,
      this.#timers.element,
    );
  }

  async reload() {
    /** @type {Catalog} */
    let catalog;
    try {
      catalog = await readCatalog(this.#cluster);
      // The last check of the health may be older than a pause.
      /** @type {Status} */
      const { paused = [] } = await getFromNode(this.#cluster.readerId(), "/v1/status");
      this.#paused = new Set(paused.filter(({ kind }) => kind === "timer").map(({ name }) => name));
    } catch (error) {
      return showCatalogError(this.#output, error);
    }
    this.#source.show(catalog);
    // Only a queue has `jobs`, the counts of its jobs and workers.
    this.#queues = catalog.collections.flatMap(({ jobs, ...rest }) => (jobs ? [{ ...rest, jobs }] : []));
    await Promise.all([this.#showQueues(catalog), this.#timers.reload(this.#paused)]);
  }

  /**
   * Shows the overview of the queues, and one list of jobs. The user's choice stays if its queue still exists.
   * @param {Catalog} catalog
   */
  async #showQueues({ described }) {
    if (this.#queues.length === 0) {
      const text = described === "no" ? UNKNOWN_QUEUES : "The module has no jobs.";
      this.#overview.replaceChildren(placeholder(text));
      return this.#list.replaceChildren();
    }
    const chosen = this.#chosen;
    const queue = this.#queues.find(({ name }) => name === chosen?.queue);
    if (queue && chosen) return this.#showJobs(queue, chosen.state);
    // Nothing is chosen, or the chosen queue is gone. So list the jobs that most need attention: failed ones first,
    // and waiting ones last.
    for (const { name: state } of STATES.toReversed()) {
      const found = this.#queues.find(({ jobs }) => Number(jobs[state]) > 0);
      if (found) return this.#showJobs(found, state);
    }
    return this.#showJobs(this.#queues[0], "waiting");
  }

  /**
   * Lists the jobs of a queue that are in one state, and marks this choice in the overview.
   * @param {Queue} queue
   * @param {JobState} state
   */
  #showJobs(queue, state) {
    this.#chosen = { queue: queue.name, state };
    this.#overview.replaceChildren(table(this.#queueColumns(), this.#queues, ""));
    const tabs = STATES.map(({ name, title }) =>
      button(title, this.#output, () => this.#showJobs(queue, name), {
        "aria-pressed": String(name === state),
      }),
    );
    // In a heading, this empty element takes the free space, and pushes the tabs to the right.
    const spacer = soft();
    this.#list.replaceChildren(
      create(
        "div",
        { class: "heading" },
        create("h3", {}, queue.name),
        spacer,
        create("div", { class: "tabs" }, tabs),
      ),
      state === "failed" ? restrictionView(queue) : "",
      this.#pager.element,
    );
    const empty = STATES.find(({ name }) => name === state)?.empty ?? "";
    return this.#pager.show({
      read: async (after) => {
        const parameters = { collection: queue.name, state, after, limit: PAGE_JOBS };
        /** @type {{ jobs: Job[], next?: string }} */
        const { jobs, next } = await readData(this.#cluster, "/v1/data/jobs", parameters);
        return { items: jobs, next };
      },
      view: (jobs) => table(this.#jobColumns(queue, state), jobs, empty),
    });
  }

  /** @returns {Column<Queue>[]} */
  #queueColumns() {
    const counts = STATES.map(({ name, title }) => ({
      title,
      value: (/** @type {Queue} */ queue) => this.#countButton(queue, name, title),
      style: "number",
    }));
    return [
      { title: "Queue", value: ({ name }) => name, style: "queue" },
      ...counts,
      { title: "Done", value: ({ jobs }) => count(jobs.finished), style: "number" },
      { title: "Workers", value: workersView, style: "number" },
    ];
  }

  /**
   * Creates a button that shows the number of jobs in a state, and lists them.
   * @param {Queue} queue
   * @param {JobState} state
   * @param {string} title
   */
  #countButton(queue, state, title) {
    const number = queue.jobs[state];
    const isChosen = this.#chosen?.queue === queue.name && this.#chosen.state === state;
    const hasFailures = state === "failed" && Number(number) > 0;
    return button(count(number), this.#output, () => this.#showJobs(queue, state), {
      class: hasFailures ? "count bad" : "count",
      "aria-label": `${title} in ${queue.name}: ${number}`,
      "aria-pressed": String(isChosen),
    });
  }

  /**
   * @param {Queue} queue
   * @param {JobState} state
   * @returns {Column<Job>[]}
   */
  #jobColumns(queue, state) {
    /** @type {Column<Job>[]} */
    const columns = [
      { title: "Job", value: ({ id }) => create("code", {}, id) },
      { title: "Payload", value: ({ payload }) => payloadView(payload), style: "third" },
      {
        title: state === "failed" ? "Error" : "Last error",
        value: ({ error }) => errorView(error),
        style: "wide",
      },
      { title: "Attempts", value: attemptsView, style: "number" },
    ];
    /** @param {Job} job */
    const due = (job) => dueView(job.due, this.#paused.has(queue.name));
    if (state === "running") {
      columns.push(
        { title: "Worker", value: ({ worker }) => worker && short(worker) },
        { title: "Lease ends", value: due },
      );
    }
    if (state === "pausing") columns.push({ title: "Next attempt", value: due });
    if (state === "failed" && queue.editable) {
      /** @type {(keyof typeof CORRECTIONS)[]} */
      const kinds = queue.retryable === false ? ["delete"] : ["retry", "delete"];
      /** @param {Job} job */
      const value = (job) =>
        kinds.map((kind) => {
          const correct = () => this.#correct(queue, job, kind);
          return changeButton(this.#cluster, CORRECTIONS[kind].action, this.#output, correct);
        });
      columns.push({ title: "", value, style: "actions" });
    }
    return columns;
  }

  /**
   * Tries a failed job again or discards it, after the user has confirmed that in a dialog.
   * @param {Queue} queue
   * @param {Job} job
   * @param {keyof typeof CORRECTIONS} kind
   */
  async #correct(queue, job, kind) {
    this.#output.replaceChildren();
    const { action, title, effect, result } = CORRECTIONS[kind];
    const corrected = await askForCorrection(this.#cluster, {
      title: title(`job ${job.id} of ${queue.name}`),
      action,
      isDestructive: kind === "delete",
      content: [
        facts({ Payload: payloadView(job.payload), Error: errorView(job.error) }),
        create("p", {}, effect),
      ],
      read: () => ({ collection: queue.name, key: job.id, action: kind }),
    });
    if (corrected === null) return;
    const text = `Job ${job.id} of ${queue.name} ${result}, as of log entry ${count(corrected.index)}.`;
    this.#output.replaceChildren(notice("good", text));
  }
}

/**
 * Says why the failed jobs of a queue lack a button.
 * @param {Queue} queue
 */
function restrictionView({ editable, retryable = true }) {
  if (editable && retryable) return "";
  const text = editable
    ? "The module does not let these jobs be tried again, because it may have made up for their failure."
    : "The module does not let operators try these jobs again, or discard them.";
  return create("p", { class: "soft" }, text);
}

/** @param {Queue} queue */
function workersView({ jobs }) {
  const lacksWorker = Number(jobs.workers) === 0 && Number(jobs.waiting) > 0;
  if (lacksWorker) return badge("warning", "no worker");
  // A waiting job proves that no idle session takes it.
  const possible = Number(jobs.waiting) === 0 ? Number(jobs["possible-workers"] ?? 0) : 0;
  return [count(jobs.workers), possible > 0 && detail(`${plural(possible, "idle session")} might take jobs`)];
}

/** @param {Job["payload"]} payload */
const payloadView = (payload) => create("div", { class: "excerpt" }, valueView(payload));

/** @param {Job} job */
const attemptsView = (job) => [
  count(job.attempt),
  job.state !== "failed" && detail(`${count(job["attempts-left"])} left`),
];
