// The history of one row: who has changed it, when, and how.
//
// Nodes keep no history. `quorate console` finds it by replaying the log in the archive of a backup. That can take
// minutes, so the user starts the search. An archive can lack changes, so the result always says what was searched.

/** @import { Change, History } from "../types.js" */
import { button, showError } from "../actions.js";
import { getHistory } from "../api.js";
import { badge, create, detail, list, notice, panel, placeholder, prose, soft } from "../elements.js";
import { count, dateAndTime } from "../format.js";
import { differenceView } from "../values.js";

/** The times that the user can search. `since` is as in `quorate backup history`. */
const PERIODS = [
  { since: "1h", title: "last hour" },
  { since: "1d", title: "last day", isDefault: true },
  { since: "7d", title: "last week" },
  { since: "all", title: "whole archive" },
];
const NO_ARCHIVE = "The history is in the archive of the backup. Start `quorate console --from ARCHIVE`.";

/**
 * Returns the view, and a function that repeats the search if the user has started one.
 * @param {string} collection
 * @param {string} key
 * @param {AbortSignal} signal Ends a running search.
 */
export function historyView(collection, key, signal) {
  const changes = create("ol", { class: "history" });
  const footer = create("div", { "aria-live": "polite" });
  const options = PERIODS.map(({ since, title, isDefault }) =>
    create("option", { value: since, selected: isDefault }, title),
  );
  const period = create("select", { "aria-label": "Period" }, options);
  /** Numbers the searches, so that a slow search adds nothing to the result of a later one. */
  let latestSearch = 0;

  /**
   * Fetches one page of changes, and appends it to the list.
   * @param {string} since
   * @param {string} [before] The cursor from the previous answer.
   */
  const search = async (since, before) => {
    latestSearch += 1;
    const thisSearch = latestSearch;
    footer.replaceChildren(placeholder("Replaying the archive. This can take minutes."));
    const answer = await getHistory({ collection, key, since, before }, signal);
    if (thisSearch !== latestSearch) return;
    if ("no-archive" in answer) return footer.replaceChildren(notice("unknown", prose(NO_ARCHIVE)));
    changes.append(...answer.changes.map(changeView));
    const isEmpty = changes.childElementCount === 0;
    footer.replaceChildren(
      isEmpty ? panel(placeholder("No change was found.")) : "",
      answer.next ? button("Earlier changes", footer, () => search(since, answer.next)) : "",
      coverageView(answer),
    );
  };
  const start = () => {
    changes.replaceChildren();
    return search(period.value);
  };
  // In a heading, this empty element takes the free space, and pushes the controls to the right.
  const spacer = soft();
  // The second argument of `button` is the element in which an error of the search appears.
  const controls = [spacer, period, button("Show the history", footer, start)];
  const title = create("div", { class: "heading" }, create("h3", {}, "History"), controls);
  const refresh = () => {
    if (latestSearch > 0) start().catch((error) => showError(footer, error));
  };
  return { element: create("section", { "aria-label": "History" }, title, changes, footer), refresh };
}

/**
 * `caller` is the authenticated client or operator, and `user` the person for whom it has called. `cause` is a word
 * such as "command" or "timer". `before` and `after` are null if the row did not exist.
 * @param {Change} change
 */
function changeView({ time, index, caller, user, cause, command, before, after }) {
  const authors = [caller && `by ${caller}`, user && `for the user ${user}`];
  const summary = create(
    "div",
    { class: "buttons" },
    create("strong", {}, verbFor(before !== null, after !== null)),
    badge(cause === "correction" ? "warning" : "unknown", cause),
    create("bdi", { class: "grow" }, authors.filter(Boolean).join(" ")),
    detail(`${dateAndTime(time)} · entry ${count(index)}`),
  );
  const origin = command && create("details", {}, create("summary", {}, create("code", {}, command)));
  return create("li", {}, summary, differenceView(before, after), origin);
}

/**
 * @param {boolean} existedBefore
 * @param {boolean} existsAfterwards
 */
function verbFor(existedBefore, existsAfterwards) {
  if (!existsAfterwards) return "Deleted";
  return existedBefore ? "Changed" : "Created";
}

/**
 * Says which times were searched, and which changes may be missing.
 * @param {History} history
 */
function coverageView(history) {
  const spans = history.searched.map(({ from, to }) => `from ${dateAndTime(from)} to ${dateAndTime(to)}`);
  const searched =
    spans.length > 0 ? `Searched ${spans.join(", and ")}.` : "The archive has nothing of this time.";
  const earlier = history["has-earlier"]
    ? "A longer period may have more."
    : "The archive has nothing before that.";
  const warnings = [
    history["has-gap"] && "The archive has a gap in this time, so changes may be missing.",
    !history["is-current"] && "The archive is behind the cluster, so the newest changes may be missing.",
    history["other-timelines"] > 0 &&
      "The archive also has data from before a restore, or of other clusters. `quorate backup history` searches it.",
  ].filter((warning) => warning !== false);
  return create(
    "div",
    {},
    create("p", { class: "soft" }, `${searched} ${earlier}`),
    warnings.length > 0 && notice("warning", list(warnings)),
  );
}
