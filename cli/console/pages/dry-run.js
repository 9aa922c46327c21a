// The report of a dry run: a verdict, the answers that differ, and what was tried.
// In a dry run, the leader tries a new module on a copy of the data. In the report, `was` is about the active module,
// and `would` about the new one.

/** @import { DataCheck, Difference, DryRun, Migration, Replay } from "../types.js" */
import { create, facts, heading, list, notice, panel, prose, soft, table } from "../elements.js";
import { amount, bytes, count, moduleName, plural } from "../format.js";
import { dataText, droppedData } from "./module-verdict.js";

/** @type {Record<string, string>} Says what happens to the data, for each value of the report's `transition`. */
const TRANSITIONS = {
  none: "stays as it is, because the module is active already",
  install: "starts empty",
  unchanged: "stays as it is, because the state version is the same",
  migrate: "is migrated by the new module",
  "migrate-down": "is migrated back by the active module",
  reinstall: "is DELETED",
};

/**
 * @param {DryRun} report
 * @param {string | null} problem The error with which the CLI would end this dry run. Null if it has passed.
 */
export function dryRunView(report, problem) {
  const { replay, migration, "data-check": check, active } = report;
  // `facts` leaves out a line whose value is false or absent. `replay` is about the recent calls that both modules have
  // run: `commands` were replayed in their order, and `repeated` are older commands, run on the newest state.
  const summary = facts({
    "New module": `${moduleName(report)}, state version ${report["state-version"]}, ${bytes(report.bytes)}`,
    "Active module": active && `${report["active-version"]} (${active.slice(0, 8)})`,
    Data: !check?.error && dataText(TRANSITIONS[report.transition] ?? report.transition, check),
    Migration: migration && report.transition !== "unchanged" && migrationText(migration),
    "Stored values": check && !check.error && `${count(check.values)} were read by the new module`,
    Compared:
      replay &&
      `${plural(replay.commands + replay.repeated, "command")}, ${plural(replay.queries, "query", "queries")}`,
    "Fuel of commands":
      replay && replay.commands > 0 && `${count(replay["fuel-was"])} → ${count(replay["fuel-would"])}`,
    Traps:
      replay &&
      replay["traps-was"] + replay["traps-would"] > 0 &&
      `${count(replay["traps-was"])} → ${count(replay["traps-would"])}`,
  });
  const fixed = replay?.fixed ?? 0;
  return create(
    "section",
    { "aria-label": "Dry run" },
    verdict(report, problem),
    droppedData(check),
    // The numbers count all such answers, but the lists have only the first few.
    differences("Different answers", replay?.differences ?? [], (replay?.differing ?? 0) - fixed),
    differences("Calls that trapped, and now succeed", replay?.fixes ?? [], fixed),
    differences("Answers that only have new fields", replay?.extensions ?? [], replay?.extended ?? 0),
    heading("What was tried"),
    panel(create("div", { class: "padded" }, summary)),
  );
}

/**
 * @param {DryRun} report
 * @param {string | null} problem
 */
function verdict({ replay, transition, "data-check": check }, problem) {
  const isActiveAlready = transition === "none";
  // A sentence for each thing that the dry run has not checked.
  const gaps = isActiveAlready ? [] : [...replayWarnings(replay), ...dataWarnings(check)];
  if (!check && !isActiveAlready) gaps.push("The stored values were not checked.");
  /** @param {string} text */
  const title = (text) => create("strong", {}, text);
  const unchanged = create("p", { class: "soft" }, "The cluster is unchanged.");
  if (problem !== null) {
    const reason = create("p", {}, prose(problem[0].toUpperCase() + problem.slice(1)));
    return notice("bad", title("The dry run has failed"), reason, list(gaps), unchanged);
  }
  if (isActiveAlready) return notice("unknown", title("This module is active already"));
  if (gaps.length > 0) {
    return notice("warning", title("The dry run found no problem, but is incomplete"), list(gaps), unchanged);
  }
  return notice("good", title("The dry run has passed"), unchanged);
}

/** @param {Replay | null} replay */
function replayWarnings(replay) {
  if (!replay) return ["No answers were compared."];
  if (replay["left-out"]) return ["Some recent calls were not compared."];
  if (replay.commands + replay.repeated + replay.queries + replay.differing === 0) {
    return ["No answers were compared, because there were no recent commands or queries."];
  }
  return [];
}

/**
 * Says which data a check has left out.
 * @param {DataCheck | null | undefined} check
 */
function dataWarnings(check) {
  if (!check || check.error) return [];
  const lines = [
    !check.complete && `Only ${count(check.values)} of the stored values were checked.`,
    check.unlisted.length > 0 && `These collections were not checked: ${check.unlisted.join(", ")}`,
    ...(check.warnings ?? []),
  ];
  return lines.filter((line) => line !== false);
}

/** @param {Migration} migration */
function migrationText(migration) {
  const { outcome, milliseconds, "bytes-before": before, "bytes-after": after } = migration;
  if (outcome !== "success") return `has failed: ${outcome}`;
  const keys = `${plural(migration["keys-written"], "key")} written, ${count(migration["keys-deleted"])} deleted`;
  const size = before && after ? `, ${bytes(Number(before))} → ${bytes(Number(after))}` : "";
  return `${amount(milliseconds)} ms, ${keys}${size}`;
}

/**
 * Shows the answers of both modules side by side. The report has only the first few of `total` differences.
 * @param {string} title
 * @param {Difference[]} shown
 * @param {number} total
 */
function differences(title, shown, total) {
  const rows = table(
    [
      { title: "Request", value: ({ to }) => request(to), style: "third" },
      { title: "Active module", value: ({ was, would }) => marked(was, would, "del"), style: "third" },
      { title: "New module", value: ({ was, would }) => marked(would, was, "ins"), style: "third" },
    ],
    shown,
    "",
  );
  const remark = shown.length < total ? `the first ${count(shown.length)} of ${count(total)}` : count(total);
  return total > 0 && [heading(title, soft(remark)), panel(rows)];
}

/** @param {string} text A query, or the log position of a command as `INDEX:POSITION`. */
const request = (text) =>
  /^\d+:\d+$/.test(text) ? `operation in log entry ${text}` : create("code", {}, text);

/**
 * Highlights the part of `text` that differs from `other`: all words except their common prefix and suffix.
 * @param {string} text
 * @param {string} other
 * @param {"del" | "ins"} mark
 */
function marked(text, other, mark) {
  // A word is a run of letters and digits, or any other single character.
  /** @param {string} whole */
  const wordsOf = (whole) => [...(whole.match(/[\p{L}\p{N}]+|./gsu) ?? [])];
  const own = wordsOf(text);
  const others = wordsOf(other);
  const shortest = Math.min(own.length, others.length);
  let prefix = 0;
  let suffix = 0;
  while (prefix < shortest && own[prefix] === others[prefix]) prefix += 1;
  while (prefix + suffix < shortest && own.at(-1 - suffix) === others.at(-1 - suffix)) suffix += 1;
  const suffixStart = own.length - suffix;
  const middle = create(mark, {}, own.slice(prefix, suffixStart).join(""));
  return create("code", {}, own.slice(0, prefix).join(""), middle, own.slice(suffixStart).join(""));
}
