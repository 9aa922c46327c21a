// Notices on the work that changes the data: a check, a migration, and the tables' work in the background.

/** @import { ModuleOverview, TableActivity } from "../types.js" */
import { notice, short } from "../elements.js";
import { count } from "../format.js";

/** @type {Record<string, string>} */
const STAGES = {
  waiting: "waits for the work in the background",
  trying: "tries the activation on a copy",
  decoding: "reads the data",
  comparing: "compares the rows",
  "catching-up": "reads the newest writes",
};

/** @param {ModuleOverview} overview */
export function progressNotices({ migration, check, background = [] }) {
  const notices = background.flatMap(tableNotices);
  if (check) {
    const amount = `${count(check.done)}${check.total === null ? "" : ` of ${count(check.total)}`}`;
    const stage = STAGES[check.stage] ?? check.stage;
    notices.unshift(notice("unknown", "The check of ", short(check.hash), ` ${stage}: ${amount}.`));
  }
  if (migration) {
    const { hash, undoing, step, steps } = migration;
    const total = steps === undefined ? "" : ` of about ${Math.max(steps, step)}`;
    const progress = `${undoing ? "is being undone" : "runs"}, at step ${step}${total}`;
    notices.unshift(notice("warning", "The migration to ", short(hash), ` ${progress}. Commands wait.`));
  }
  return notices;
}

/** @param {TableActivity} activity */
function tableNotices({ table, work, duplicates }) {
  const notices = duplicates.map(({ index, rows }) =>
    notice(
      "warning",
      `In ${table}, the rows ${rows.join(" and ")} have the same field in the unique index ${index}.`,
    ),
  );
  if (!work) return notices;
  const tasks = work.filling.map((index) => `fills the index ${index}`);
  if (work.oldest < work.newest) tasks.unshift(`converts its rows to version ${work.newest}`);
  // Commands may add rows after the count.
  const progress = `${count(work.done)} of ${count(Math.max(work.total, work.done + 1))} rows`;
  const outlook = work.failing ? "It is stuck, and the logs say why." : "Commands go on.";
  const text = `The table ${table} ${tasks.join(" and ")}: ${progress}. ${outlook}`;
  return [notice(work.failing ? "bad" : "unknown", text), ...notices];
}
