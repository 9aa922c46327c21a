// The dialog in which an operator confirms a *correction*: a change of one row, or another attempt for a job.
//
// The dialog stays open until the correction is applied or the user gives up. So an error never takes the input away,
// and the user can repeat a correction whose outcome is unknown.

/** @import { Cluster } from "./cluster.js" */
/** @import { Content } from "./elements.js" */
/** @import { Correction, Entry } from "./types.js" */
import { button, needsLeader, showDialog } from "./actions.js";
import { hasCode, messageOf, postCorrection } from "./api.js";
import { create, notice } from "./elements.js";
import { readEntry } from "./stored.js";
import { differenceView } from "./values.js";

/** With these errors, the module has refused a correction. This holds for all attempts with its idempotency key. */
const FINAL_REFUSALS = ["value-changed", "correction-refused"];
/** With these errors, a correction may have been applied. */
const UNKNOWN_OUTCOMES = ["outcome-unknown", "node-error", "no-answer"];

/**
 * @typedef {object} Question The contents of one dialog.
 * @property {string} title
 * @property {string} action The title of the button that sends the correction.
 * @property {boolean} [isDestructive]
 * @property {Content} content
 * @property {() => Correction} read Returns the correction from the user's input, or throws.
 * @property {() => Promise<void>} [check] Runs before each attempt, and throws if the correction must not be sent.
 * @property {Entry} [seen] The row that the user sees. The correction fails if the row has changed.
 */

/**
 * Shows the dialog. Returns the index of the log entry that has applied the correction, or null if the user has left.
 * @param {Cluster} cluster
 * @param {Question} question
 * @returns {Promise<string | null>}
 */
export async function askForCorrection(cluster, question) {
  const output = create("div");
  const sender = new CorrectionSender();
  /** The correction applies only if the row still has this value. */
  let seen = question.seen;
  /** @type {string | null} */
  let appliedAt = null;
  /** @type {Promise<unknown>} The last attempt to send the correction. */
  let attempt = Promise.resolve();
  /** @type {() => void} */
  const close = () => form.closest("dialog")?.close();

  /**
   * Shows what somebody else has changed. The user must accept it before the correction can succeed.
   * @param {Entry} outdated
   */
  const showConflict = async (outdated) => {
    const current = await readEntry(cluster, outdated.collection, outdated.key);
    if (!current) throw new Error("The row was deleted after you opened it. Nothing was changed.");
    const accept = async () => {
      seen = current;
      output.replaceChildren(notice("unknown", `Press "${question.action}" to change the new row.`));
    };
    const conflict = notice(
      "warning",
      create("p", { role: "alert" }, "The row has changed after you opened it, so nothing was done."),
      differenceView(outdated, current),
      button("Continue with the new row", output, accept),
    );
    output.replaceChildren(conflict);
  };
  const send = async () => {
    output.replaceChildren();
    const correction = { ...question.read(), seen: seen && { format: seen.format, value: seen.value } };
    try {
      await question.check?.();
      appliedAt = await sender.send(correction);
      close();
    } catch (error) {
      if (seen && hasCode(error, "value-changed")) return showConflict(seen);
      if (!sender.mayHaveApplied) throw error;
      const advice = `It may have been applied. Press "${question.action}" again: it takes effect only once.`;
      throw new Error(`${messageOf(error)}\n${advice}`);
    }
  };
  const startAttempt = () => {
    attempt = send();
    return attempt;
  };

  const style = question.isDestructive ? "main destructive" : "main";
  const submit = button(question.action, output, startAttempt, { type: "submit", class: style });
  const cancel = create("button", { type: "button", onclick: close }, "Cancel");
  const buttons = create("div", { class: "buttons" }, cancel, needsLeader(cluster, submit));
  const form = create("form", { class: "correction" }, question.content, output, buttons);
  await showDialog(question.title, { class: "medium" }, form);
  // Closing the dialog does not stop a correction that is on its way, so the caller must learn its outcome.
  // The button is busy for as long as an attempt runs.
  const isUnderWay = submit.ariaBusy !== null;
  if (isUnderWay) await attempt;
  return appliedAt;
}

/** Gives a repeated correction the idempotency key of its first attempt, so that it takes effect only once. */
class CorrectionSender {
  /**
   * The last correction and its idempotency key. A final refusal clears it, so that the next attempt gets a new key.
   * @type {{ json: string, key: string } | null}
   */
  #lastSent = null;
  /** Becomes true when an attempt has an unknown outcome. Only a final refusal makes it false again. */
  mayHaveApplied = false;

  /**
   * Returns the index of the log entry that has applied the correction.
   * @param {Correction} correction
   */
  async send(correction) {
    const json = JSON.stringify(correction);
    if (this.#lastSent?.json !== json) this.#lastSent = { json, key: crypto.randomUUID() };
    try {
      const { index } = await postCorrection({ ...correction, "idempotency-key": this.#lastSent.key });
      return index;
    } catch (error) {
      if (UNKNOWN_OUTCOMES.some((code) => hasCode(error, code))) this.mayHaveApplied = true;
      if (FINAL_REFUSALS.some((code) => hasCode(error, code))) {
        this.#lastSent = null;
        this.mayHaveApplied = false;
      }
      throw error;
    }
  }
}
