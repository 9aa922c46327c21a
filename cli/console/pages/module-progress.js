// The notices on the page Modules that show work in progress: a migration, the check of the data before a deployment,
// and the background work of tables.

/** @import { ModuleOverview, TableActivity } from "../types.js" */
import { create, notice, short } from "../elements.js";
import { count } from "../format.js";

/** @type {Record<string, string>} The words for each stage of a check. */
const STAGES = {
  waiting: "waits for the work in the background",
  trying: "tries the activation on a copy",
  decoding: "reads the data",
  comparing: "compares the rows",
  invariants: "checks the invariants",
  "catching-up": "reads the newest writes",
};

/**
 * The last steps of a migration come after the activation of its module, and only clean up.
 * @param {ModuleOverview} overview
 */
export function canAbortMigration({ migration, active }) {
  return Boolean(migration) && migration?.hash !== active;
}

/**
 * @param {ModuleOverview} overview
 * @param {HTMLElement} abortButton Appears in the notice of a migration.
 */
export function progressNotices(overview, abortButton) {
  const { migration, check, background = [] } = overview;
  const notices = [];
  if (migration && canAbortMigration(overview)) notices.push(migrationNotice(migration, abortButton));
  if (check) notices.push(checkNotice(check));
  return [...notices, ...background.flatMap(tableNotices)];
}

/**
 * @param {NonNullable<ModuleOverview["migration"]>} migration
 * @param {HTMLElement} abortButton
 */
function migrationNotice({ hash, undoing, step, steps }, abortButton) {
  // The number of steps is only an estimate.
  const total = steps === undefined ? "" : ` of about ${Math.max(steps, step)}`;
  const progress = `${undoing ? "is being undone" : "runs"}, at step ${step}${total}`;
  const buttons = !undoing && create("div", { class: "buttons" }, abortButton);
  return notice("warning", "The migration to ", short(hash), ` ${progress}. Commands wait.`, buttons);
}

/** @param {NonNullable<ModuleOverview["check"]>} check */
function checkNotice({ hash, stage, done, total }) {
  const amount = total === null ? count(done) : `${count(done)} of ${count(total)}`;
  return notice("unknown", "The check of ", short(hash), ` ${STAGES[stage] ?? stage}: ${amount}.`);
}

/** @param {TableActivity} activity */
function tableNotices(activity) {
  const { table, work, duplicates } = activity;
  if (activity["removed-index"]) return [notice("unknown", `The removed index ${table} is being cleared.`)];
  const notices = duplicates.map(({ index, rows }) =>
    notice(
      "warning",
      `In ${table}, the rows ${rows.join(" and ")} have the same field in the unique index ${index}.`,
    ),
  );
  if (activity["more-duplicates"]) notices.push(notice("warning", `${table} has more such rows.`));
  if (!work) return notices;
  // `filling` has the names of the indexes that are being filled. Rows are converted from version `oldest` to `newest`.
  const tasks = work.filling.map((index) => `fills the index ${index}`);
  if (work.oldest < work.newest) tasks.unshift(`converts its rows to version ${work.newest}`);
  // `work.total` may be incomplete until the first row is done. It can also be too small, because commands may add rows
  // after they were counted.
  const isTotalKnown = work.done > 0 && work.done < work.total;
  const done = count(work.done);
  const progress = isTotalKnown ? `${done} of ${count(work.total)} rows` : `${done} rows so far`;
  const outlook = work.failing ? "It is stuck, and the logs say why." : "Commands go on.";
  const text = `The table ${table} ${tasks.join(" and ")}: ${progress}. ${outlook}`;
  return [notice(work.failing ? "bad" : "unknown", text), ...notices];
}
