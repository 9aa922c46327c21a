// Shows the error of a command or query. The answer to a trapped call has only the kind of the trap, so this looks up
// the cause in the module's log.

import { errorNotice } from "./actions.js";
import { hasCode, LEADER, RequestError } from "./api.js";
import { create, prose } from "./elements.js";
import { LineCollector, lineView, withTheirCalls } from "./module-log.js";

/** @param {unknown} error */
export function callErrorView(error) {
  if (!(error instanceof RequestError) || !error.logSearch) return errorNotice(error);
  const search = error.logSearch;
  // The link replaces the line of the hint that makes the same search with the CLI.
  const lines = error.message.split("\n").filter((line) => !line.includes(search));
  const link = hasCode(error, "function-paused")
    ? create("a", { href: "#functions" }, "Resume it on the page Functions")
    : create("a", { href: `#logs/${encodeURIComponent(search)}` }, "Show this call on the page Logs");
  const cause = create("div");
  if (hasCode(error, "module-trapped")) showCause(search, cause);
  const message = create("p", {}, prose(lines.join("\n")));
  return create("div", { class: "notice bad", role: "alert" }, message, cause, create("p", {}, link));
}

/**
 * Shows the panic and the trap of a call, if the leader has them.
 * @param {string} search
 * @param {Element} output
 */
async function showCause(search, output) {
  const collector = new LineCollector();
  await collector.fetch(LEADER);
  const rows = withTheirCalls(collector.rows, ({ text }) => text.includes(search));
  const failures = rows.filter(({ kind }) => kind === "panic" || kind === "trap").toReversed();
  output.append(...failures.map((line) => create("div", { class: "cause" }, lineView(line))));
}
