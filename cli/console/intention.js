// Sends every change of the console, so that it takes effect once.
//
// An *intention* is one change that the user has decided on. It has one idempotency key, however often it is sent. If
// its answer gets lost, it says that the outcome is unknown, and offers to ask again. This notice outlives its page or
// dialog: it then moves to the top of the console.
//
// Commands and corrections pass the key to the cluster. All other changes have no key there, so asking again first looks
// at their effect (settings.js).

/** @import { Content } from "./elements.js" */
import { button, errorNotice } from "./actions.js";
import { isUnconfirmed, isVerdict, messageOf, RequestError } from "./api.js";
import { create, notice, present, prose, soft } from "./elements.js";

/** The cluster remembers a key for an hour, which leaves five minutes for the last attempt. */
const REPEATABLE_MS = 55 * 60_000;

/** @type {Set<Intention<any>>} The intentions that run, or whose outcome is unknown. */
const unsettled = new Set();
/** Holds the intentions that have lost their page or dialog. */
const shelter = /** @type {HTMLElement} */ (document.querySelector("#intentions"));

/**
 * @template Answer
 * @typedef {object} Plan
 * @property {string} title Says what the change does, such as "Drain node 2". Text in backticks is code.
 * @property {(key: string, showProgress: (text: string) => void) => Promise<Answer>} send Makes one attempt.
 * @property {(answer: Answer) => Content} onDone Returns the view of the result.
 * @property {(error: unknown) => Promise<Content>} [onRefused] Returns the view of a refusal, or throws.
 * @property {(key: string) => Content} [otherChoices] Appears below "Ask again".
 * @property {() => void} [onEnd] Runs when the outcome is known, or the user has dismissed the intention.
 */

/** The event with which the element `main` learns that a change may have outdated its page. */
export const OUTDATED = "outdated";
const markPageOutdated = () => document.querySelector("main")?.dispatchEvent(new Event(OUTDATED));

/** Returns a key in the CLI's format, whose time shows when a repeat comes too late. */
function newKey() {
  return `cli-${Math.floor(Date.now() / 1000)}-${crypto.randomUUID().replaceAll("-", "")}`;
}

/** @template Answer */
export class Intention {
  /** @type {"new" | "unknown" | "done" | "refused"} After "refused", nothing has changed. */
  outcome = "new";
  #plan;
  #view = create("div");
  #element;
  /** @type {Promise<void> | null} */
  #attempt = null;

  /**
   * @param {Plan<Answer>} plan
   * @param {string} [earlierKey] Continues an intention from before the page was loaded. Its outcome is unknown.
   */
  constructor(plan, earlierKey) {
    this.#plan = plan;
    this.key = earlierKey ?? newKey();
    const title = create("h2", {}, prose(plan.title));
    this.#element = create("div", { class: "intention" }, title, this.#view);
    if (!earlierKey) return;
    unsettled.add(this);
    this.#showUnknown("the page was loaded again before the answer came");
  }

  /**
   * Sends the change, unless it is on its way or has an outcome, and shows its state in `output`. Never throws.
   * @param {Element} [output]
   */
  async run(output) {
    if (output && this.#element.parentNode !== output) output.replaceChildren(this.#element);
    if (this.outcome === "done" || this.outcome === "refused") return;
    this.#attempt ??= this.#send()
      .catch((error) => this.#show(errorNotice(error)))
      .finally(() => {
        this.#attempt = null;
      });
    await this.#attempt;
  }

  /** Removes the notice. The change may still take effect. */
  dismiss() {
    unsettled.delete(this);
    this.#plan.onEnd?.();
    this.#element.remove();
    markPageOutdated();
  }

  /** Moves each unsettled intention that has lost its place to the top of the console. */
  static keepVisible() {
    for (const intention of unsettled) {
      if (!intention.#element.isConnected) shelter.append(intention.#element);
    }
  }

  /** Removes the results from the top of the console. */
  static clearResults() {
    shelter.replaceChildren();
    Intention.keepVisible();
  }

  get #isTooLate() {
    const createdMs = 1000 * Number(this.key.split("-")[1]);
    return Date.now() - createdMs > REPEATABLE_MS;
  }

  async #send() {
    if (this.#isTooLate) return this.#showUnknown("the cluster may have forgotten the first attempt");
    unsettled.add(this);
    /** @param {string} text */
    const showProgress = (text) => this.#show(notice("unknown", prose(text)));
    showProgress("Waiting for the answer.");
    /** @type {Answer} */
    let answer;
    try {
      answer = await this.#plan.send(this.key, showProgress);
    } catch (error) {
      // An error such as "no leader" says nothing about an earlier attempt.
      const isUnknown = this.outcome === "unknown" ? !isVerdict(error) : isUnconfirmed(error);
      // The hints of the CLI advise other ways to repeat a request.
      if (isUnknown)
        return this.#showUnknown(error instanceof RequestError ? error.reason : messageOf(error));
      this.#settle("refused");
      if (!this.#plan.onRefused) throw error;
      return this.#show(await this.#plan.onRefused(error));
    }
    this.#settle("done");
    this.#show(this.#plan.onDone(answer));
    markPageOutdated();
  }

  /** @param {"done" | "refused"} outcome */
  #settle(outcome) {
    this.outcome = outcome;
    unsettled.delete(this);
    this.#plan.onEnd?.();
    this.#view.replaceChildren();
  }

  /** @param {string} reason */
  #showUnknown(reason) {
    this.outcome = "unknown";
    const advice = this.#isTooLate
      ? "It is too late to ask again. Find out from the data whether it was applied."
      : "Asking again is safe: it takes effect only once.";
    this.#show(
      notice(
        "warning",
        create("strong", { role: "alert" }, "The outcome is unknown"),
        create("p", {}, `It may have been applied. ${advice}`),
        create("p", {}, soft(prose(reason))),
        create(
          "div",
          { class: "buttons" },
          !this.#isTooLate && button("Ask again", this.#view, () => this.run(), { class: "main" }),
          button("Dismiss", this.#view, async () => this.dismiss()),
        ),
        this.#plan.otherChoices?.(this.key),
      ),
    );
  }

  /** @param {Content} content */
  #show(content) {
    const children = present([content]);
    this.#view.replaceChildren(...children);
    if (children.length === 0) this.#element.remove();
    else if (!this.#element.isConnected) shelter.append(this.#element);
  }
}
