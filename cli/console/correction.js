// The dialog in which an operator confirms a *correction*: a change of one row, or another attempt for a job.
//
// The dialog stays open until the correction is applied or the user gives up. So an error never takes the input away,
// and the user can repeat a correction whose outcome is unknown.

/** @import { Cluster } from "./cluster.js" */
/** @import { Content } from "./elements.js" */
/** @import { Corrected, Correction, Entry } from "./types.js" */
import { button, needsLeader, showDialog } from "./actions.js";
import { hasCode, messageOf, postCorrection } from "./api.js";
import { create, notice, present } from "./elements.js";
import { readEntry } from "./stored.js";
import { differenceView } from "./values.js";

/**
 * With these errors, the module has refused a correction. A repeat with the same idempotency key would get the same
 * refusal.
 */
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
 * @property {Entry} [seen] The row that the user sees. The correction fails if the row has changed since then.
 */

/**
 * Shows the dialog. Returns the log entry that has applied the correction, or null if the user has left.
 * @param {Cluster} cluster
 * @param {Question} question
 * @returns {Promise<Corrected | null>}
 */
export function askForCorrection(cluster, question) {
  return new CorrectionDialog(cluster, question).show();
}

class CorrectionDialog {
  #cluster;
  #question;
  /** The correction applies only if the row still has this value. */
  #seen;
  #sender = new CorrectionSender();
  #form = create("form", { class: "correction" });
  #output = create("div");
  /** @type {Promise<unknown>} The last attempt to send the correction. */
  #attempt = Promise.resolve();
  /** @type {Corrected | null} The log entry that has applied the correction. */
  #appliedAt = null;

  /**
   * @param {Cluster} cluster
   * @param {Question} question
   */
  constructor(cluster, question) {
    this.#cluster = cluster;
    this.#question = question;
    this.#seen = question.seen;
  }

  async show() {
    const { title, action, isDestructive, content } = this.#question;
    const style = isDestructive ? "main destructive" : "main";
    const submit = button(action, this.#output, () => this.#startAttempt(), { type: "submit", class: style });
    const cancel = create("button", { type: "button", onclick: () => this.#close() }, "Cancel");
    const buttons = create("div", { class: "buttons" }, cancel, needsLeader(this.#cluster, submit));
    this.#form.append(...present([content, this.#output, buttons]));
    await showDialog(title, { class: "medium" }, this.#form);
    // Closing the dialog does not stop a correction that is on its way, so the caller must learn its outcome.
    // The button is busy for as long as an attempt runs.
    const isUnderWay = submit.ariaBusy !== null;
    if (isUnderWay) await this.#attempt;
    return this.#appliedAt;
  }

  #close() {
    this.#form.closest("dialog")?.close();
  }

  #startAttempt() {
    this.#attempt = this.#send();
    return this.#attempt;
  }

  async #send() {
    this.#output.replaceChildren();
    const row = this.#seen;
    const seen = row && { format: row.format, value: row.value, unreadable: row.unreadable !== undefined };
    const correction = { ...this.#question.read(), seen };
    try {
      await this.#question.check?.();
      this.#appliedAt = await this.#sender.send(correction);
      this.#close();
    } catch (error) {
      if (this.#seen && hasCode(error, "value-changed")) return this.#showConflict(this.#seen);
      if (!this.#sender.mayHaveApplied) throw error;
      const advice = `It may have been applied. Press "${this.#question.action}" again: it takes effect only once.`;
      throw new Error(`${messageOf(error)}\n${advice}`);
    }
  }

  /**
   * Shows what somebody else has changed. The user must accept it before the correction can succeed.
   * @param {Entry} outdated
   */
  async #showConflict(outdated) {
    const current = await readEntry(this.#cluster, outdated.collection, outdated.key);
    if (!current) throw new Error("The row was deleted after you opened it. Nothing was changed.");
    const conflict = notice(
      "warning",
      create("p", { role: "alert" }, "The row has changed after you opened it, so nothing was done."),
      differenceView(outdated, current),
      button("Continue with the new row", this.#output, async () => this.#accept(current)),
    );
    this.#output.replaceChildren(conflict);
  }

  /**
   * Makes the next attempt apply to the row as it is now.
   * @param {Entry} current
   */
  #accept(current) {
    this.#seen = current;
    const advice = `Press "${this.#question.action}" to change the new row.`;
    this.#output.replaceChildren(notice("unknown", advice));
  }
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
   * Returns the log entry that has applied the correction.
   * @param {Correction} correction
   */
  async send(correction) {
    const json = JSON.stringify(correction);
    if (this.#lastSent?.json !== json) this.#lastSent = { json, key: crypto.randomUUID() };
    try {
      return await postCorrection({ ...correction, "idempotency-key": this.#lastSent.key });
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
