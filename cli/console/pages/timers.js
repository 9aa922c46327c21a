// The lists of schedules and timers, on the Jobs page.
//
// A timer calls the module at a later time, and a *schedule* does so at the times of a cron expression. A timer is
// *failing* if its function has failed, and the cluster repeats it. This can also happen to a schedule, and to the
// timers with which the module's library ends jobs and sessions.

/** @import { Cluster } from "../cluster.js" */
/** @import { Column, Content } from "../elements.js" */
/** @import { Timer } from "../types.js" */
import { badge, create, detail, heading, soft, table } from "../elements.js";
import { dateAndTime, duration, exactDuration } from "../format.js";
import { Pager } from "../pager.js";
import { pauseButton } from "../pauses.js";
import { readData } from "../stored.js";

/** @typedef {Timer & { isPaused: boolean }} ListedTimer */

const PAGE_TIMERS = "20";
/** The other kinds are hooks and the library's own work. */
const PAUSABLE_KINDS = ["timer", "schedule", "job"];
const UNKNOWN_ERROR = "This node has not logged the error. The next attempt will.";

/**
 * Shows a time, and its distance from now.
 * @param {string | null | undefined} time
 * @param {boolean} [isPaused] True if an operator keeps the timer from firing.
 * @returns {Content}
 */
export function dueView(time, isPaused) {
  if (!time) return soft("–");
  if (isPaused)
    return [
      soft("not before the pause ends"),
      detail(`set for ${Number.isNaN(Date.parse(time)) ? time : dateAndTime(time)}`),
    ];
  const seconds = (Date.parse(time) - Date.now()) / 1000;
  // A module can set a timer beyond the years that the browser reads.
  if (Number.isNaN(seconds)) return time;
  return [dateAndTime(time), detail(seconds >= 0 ? `in ${duration(seconds)}` : `${duration(-seconds)} ago`)];
}

/** @param {string | null | undefined} error */
export const errorView = (error) => (error ? create("div", { class: "excerpt error" }, error) : soft("–"));

/** @param {ListedTimer} timer */
function stateView(timer) {
  if (timer.isPaused) return badge("warning", "paused");
  return timer["failing-since"] ? badge("bad", "failing") : badge("unknown", "waiting");
}

/** @param {Timer} timer */
const keyView = ({ key }) => (key ? create("code", {}, key) : soft("–"));

/** @param {Timer} timer */
function intervalView({ "every-ms": interval }) {
  if (interval === undefined) return soft("once");
  return `every ${exactDuration(interval)}`;
}

/**
 * The three lists. `show` is the parameter that selects their timers at `/v1/data/timers`.
 * @type {{ show: string, title: string, remark: string, empty: string, columns: Column<ListedTimer>[] }[]}
 */
const LISTS = [
  {
    show: "failing",
    title: "Failing timers and schedules",
    remark: "repeated until they succeed",
    empty: "No timer or schedule is failing.",
    columns: [
      { title: "Name", value: ({ name, kind }) => [name, detail(kind)] },
      { title: "Key", value: keyView, style: "timer-key" },
      {
        title: "Error",
        value: ({ error }) => (error ? errorView(error) : soft(UNKNOWN_ERROR)),
        style: "wide",
      },
      { title: "Failing since", value: (timer) => dueView(timer["failing-since"]) },
      { title: "Next attempt", value: ({ due, isPaused }) => dueView(due, isPaused) },
    ],
  },
  {
    show: "schedules",
    title: "Schedules",
    remark: "",
    empty: "The module has no schedule.",
    columns: [
      { title: "Name", value: ({ name }) => name },
      { title: "Expression", value: ({ expression }) => create("code", {}, expression), style: "wide" },
      { title: "State", value: stateView },
      { title: "Next run", value: ({ due, isPaused }) => dueView(due, isPaused) },
    ],
  },
  {
    show: "waiting",
    title: "Timers",
    remark: "earliest first",
    empty: "No timer is set.",
    columns: [
      { title: "Name", value: ({ name }) => name },
      { title: "Key", value: keyView, style: "wide" },
      { title: "Fires", value: intervalView },
      { title: "State", value: stateView },
      { title: "Due", value: ({ due, isPaused }) => dueView(due, isPaused) },
    ],
  },
];

export class TimerLists {
  /** Stays empty until the first `reload`. */
  element = create("div");
  #cluster;
  /** @type {Column<ListedTimer>} */
  #actions;

  /**
   * @param {Cluster} cluster
   * @param {Element} output For the results of "Pause" and "Resume".
   */
  constructor(cluster, output) {
    this.#cluster = cluster;
    /** @param {ListedTimer} timer */
    const value = (timer) =>
      PAUSABLE_KINDS.includes(timer.kind) && pauseButton(cluster, { ...timer, kind: "timer" }, output);
    this.#actions = { title: "", value, style: "actions" };
  }

  /**
   * Shows the first page of each list.
   * @param {Set<string>} paused The names of the paused timers.
   */
  async reload(paused) {
    this.element.replaceChildren();
    const reads = LISTS.map(({ show, title, remark, empty, columns }) => {
      const pager = new Pager();
      this.element.append(
        create("section", { "aria-label": title }, heading(title, soft(remark)), pager.element),
      );
      return pager.show({
        read: (after) => this.#read(show, after),
        view: (timers) => {
          const listed = timers.map((timer) => ({ ...timer, isPaused: paused.has(timer.name) }));
          return table([...columns, this.#actions], listed, empty);
        },
      });
    });
    await Promise.all(reads);
  }

  /**
   * @param {string} show
   * @param {string | undefined} after
   */
  async #read(show, after) {
    /** @type {{ timers: Timer[], next?: string }} */
    const { timers, next } = await readData(this.#cluster, "/v1/data/timers", {
      show,
      after,
      limit: PAGE_TIMERS,
    });
    return { items: timers, next };
  }
}
