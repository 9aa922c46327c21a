// The dialog in which an operator confirms a *correction*: a change of one row, or of a failed job.
//
// The dialog stays open until the correction is applied or the user gives up. So an error never takes the input away,
// and the same input stays the same intention (intention.js).

/** @import { Cluster } from "./cluster.js" */
/** @import { Content } from "./elements.js" */
/** @import { Corrected, Correction, Entry, Objection } from "./types.js" */
import { button, changeButton, showDialog } from "./actions.js";
import { hasCode, messageOf, postCorrection, RequestError } from "./api.js";
import { create, notice, present } from "./elements.js";
import { count } from "./format.js";
import { Intention } from "./intention.js";
import { objectionsNotice } from "./objections.js";
import { readEntry } from "./stored.js";
import { differenceView } from "./values.js";

/** @typedef {Corrected & { key?: string }} Applied Has the key that was sent, since the form may show another. */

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
 * @returns {Promise<Applied | null>}
 */
export function askForCorrection(cluster, question) {
  return new CorrectionDialog(cluster, question).show();
}

class CorrectionDialog {
  #cluster;
  #question;
  /** The correction applies only if the row still has this value. */
  #seen;
  /** @type {Map<string, Intention<Corrected>>} By the JSON of the correction. */
  #intentions = new Map();
  /** @type {Map<string, string[]>} The accepted objections, by the same JSON. So they do not cover another input. */
  #consent = new Map();
  #form = create("form", { class: "correction" });
  #output = create("div");
  /** @type {Promise<unknown>} The last attempt to send the correction. */
  #attempt = Promise.resolve();
  /** @type {Applied | null} The log entry that has applied the correction. */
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
    const properties = { type: "submit", class: style };
    const submit = changeButton(this.#cluster, action, this.#output, () => this.#send(), properties);
    const cancel = create("button", { type: "button", onclick: () => this.#close() }, "Cancel");
    const buttons = create("div", { class: "buttons" }, cancel, submit);
    this.#form.append(...present([content, this.#output, buttons]));
    await showDialog(title, { class: "medium" }, this.#form);
    // Closing the dialog does not stop a correction that is on its way, so the caller must learn its outcome.
    await this.#attempt;
    return this.#appliedAt;
  }

  #close() {
    this.#form.closest("dialog")?.close();
  }

  async #send() {
    const row = this.#seen;
    const seen = row && { format: row.format, value: row.value, unreadable: row.unreadable !== undefined };
    const correction = { ...this.#question.read(), seen };
    const json = JSON.stringify(correction);
    let intention = this.#intentions.get(json);
    if (!intention || intention.outcome === "refused") intention = this.#intend(correction);
    this.#intentions.set(json, intention);
    this.#attempt = intention.run(this.#output);
    await this.#attempt;
  }

  /**
   * @param {Correction} correction
   * @returns {Intention<Corrected>}
   */
  #intend(correction) {
    const accept = this.#consent.get(JSON.stringify(correction));
    return new Intention({
      title: this.#question.title.replace(/\?$/, ""),
      send: async (key) => {
        // A lost answer to the check must not count as one to the correction.
        await this.#question.check?.().catch((error) => Promise.reject(new Error(messageOf(error))));
        return postCorrection({ ...correction, accept, "idempotency-key": key });
      },
      onDone: (corrected) => {
        this.#appliedAt = { ...corrected, key: correction.key };
        const isOpen = this.#form.isConnected;
        this.#close();
        return !isOpen && notice("good", `It was applied at log entry ${count(corrected.index)}.`);
      },
      onRefused: async (error) => {
        if (!this.#form.isConnected) throw error;
        const objections = error instanceof RequestError ? error.objections : [];
        if (objections.length > 0) return this.#objectionsView(correction, objections);
        if (this.#seen && hasCode(error, "value-changed")) return this.#conflictView(this.#seen);
        throw error;
      },
    });
  }

  /**
   * Shows the invariants that a correction would break, and lets the user accept that.
   * @param {Correction} correction
   * @param {Objection[]} objections
   */
  #objectionsView(correction, objections) {
    const json = JSON.stringify(correction);
    const acceptAndSend = () => {
      this.#consent.set(json, [...(this.#consent.get(json) ?? []), ...objections.map(({ name }) => name)]);
      return this.#send();
    };
    const goOn = button(`${this.#question.action} anyway`, this.#output, acceptAndSend);
    const view = objectionsNotice(objections, goOn);
    view.append(create("p", {}, "Go on only if your next corrections restore the rule."), goOn);
    return view;
  }

  /**
   * Shows what somebody else has changed. The user must accept it before the correction can succeed.
   * @param {Entry} outdated
   */
  async #conflictView(outdated) {
    const current = await readEntry(this.#cluster, outdated.collection, outdated.key);
    if (!current) throw new Error("The row was deleted after you opened it. Nothing was changed.");
    return notice(
      "warning",
      create("p", { role: "alert" }, "The row has changed after you opened it, so nothing was done."),
      differenceView(outdated, current),
      button("Continue with the new row", this.#output, async () => this.#accept(current)),
    );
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
