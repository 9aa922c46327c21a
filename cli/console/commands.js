// Sends the commands of the page Call. The same JSON is the same intention (intention.js), until the user chooses to
// run it once more, or has sent another command or left the page after its answer.
//
// The tab's session storage has the key of each command without an answer, so a reload does not make it a new command.

/** @import { Reply } from "./api.js" */
/** @import { Cluster } from "./cluster.js" */
import { ask, button } from "./actions.js";
import { hasCode, postCommand } from "./api.js";
import { create, heading, notice, panel, soft } from "./elements.js";
import { count, indented } from "./format.js";
import { Intention } from "./intention.js";

/** @typedef {{ json: string, intention: Intention<Reply | null> }} Command */

const ANSWER_NOT_KEPT =
  "The command has run, but its answer was too large to keep. Read the result with a query.";

/** @type {Set<Command>} The commands that run, or whose outcome is unknown. */
const unanswered = new Set();
let hasRestored = false;

/** @param {Cluster} cluster */
const storageKey = ({ id }) => `commands ${id}`;

/** @param {Cluster} cluster */
function storeUnanswered(cluster) {
  const commands = [...unanswered].map(({ json, intention }) => ({ json, key: intention.key }));
  try {
    sessionStorage.setItem(storageKey(cluster), JSON.stringify(commands));
  } catch {
    // The browser forbids storage.
  }
}

/**
 * Shows the commands that had no answer before the page was loaded. Does so once, when the cluster's id is known.
 * @param {Cluster} cluster
 */
export function restoreCommands(cluster) {
  if (hasRestored || cluster.id === null) return;
  hasRestored = true;
  try {
    for (const { json, key } of JSON.parse(sessionStorage.getItem(storageKey(cluster)) ?? "[]")) {
      new CommandSender(cluster, create("div")).intend(json, { key });
    }
  } catch {
    // The browser forbids storage.
  }
}

/** @param {string} text */
const quoteForShell = (text) => `'${text.replaceAll("'", "'\\''")}'`;

/**
 * Shows the reply to a command or query, and the shell command that sends the same JSON.
 * @param {Reply} reply
 * @param {string} program Such as `quorate query`.
 * @param {string} json
 */
export const replyView = ({ answer, index }, program, json) => [
  heading("Answer", soft(`at log entry ${count(index)}`)),
  panel(create("pre", {}, indented(answer))),
  heading("In a shell"),
  panel(create("pre", {}, `${program} ${quoteForShell(json)}`)),
];

export class CommandSender {
  #cluster;
  #output;
  /** @type {Command | undefined} */
  #last;

  /**
   * @param {Cluster} cluster
   * @param {Element} output
   */
  constructor(cluster, output) {
    this.#cluster = cluster;
    this.#output = output;
  }

  /**
   * @param {string} json
   * @param {(error: unknown) => unknown} explain Adds advice to a refusal.
   */
  send(json, explain) {
    // A refused command has changed nothing, so it may run anew.
    const known = [this.#last ?? [], ...unanswered]
      .flat()
      .find((other) => other.intention.outcome !== "refused" && indented(other.json) === indented(json));
    this.#last = known ?? this.intend(json, { explain });
    return this.#last.intention.run(this.#output);
  }

  /**
   * Creates a new intention, or with `key` continues one.
   * @param {string} json
   * @param {{ key?: string, explain?: (error: unknown) => unknown }} options
   * @returns {Command}
   */
  intend(json, { key, explain = (error) => error }) {
    const program = `${this.#cluster.cli} call`;
    const onceMore = () => button("Run it once more …", this.#output, () => this.#runOnceMore(command));
    /** @type {Intention<Reply | null>} */
    const intention = new Intention(
      {
        title: `The command \`${json}\``,
        send: (key) =>
          postCommand(json, key).catch((error) =>
            hasCode(error, "response-not-kept") ? null : Promise.reject(error),
          ),
        onDone: (reply) => [
          create(
            "div",
            { class: "buttons ran" },
            soft("This command has run. Send repeats only its answer."),
            onceMore(),
          ),
          ...(reply ? replyView(reply, program, json) : [notice("good", ANSWER_NOT_KEPT)]),
        ],
        onRefused: (error) => Promise.reject(explain(error)),
        otherChoices: (key) =>
          create(
            "details",
            {},
            create("summary", {}, "Other ways"),
            create("pre", {}, `${program} ${quoteForShell(json)} --idempotency-key ${key}`),
            onceMore(),
          ),
        onEnd: () => {
          unanswered.delete(command);
          storeUnanswered(this.#cluster);
        },
      },
      key,
    );
    const command = { json, intention };
    unanswered.add(command);
    storeUnanswered(this.#cluster);
    return command;
  }

  /** @param {Command} earlier */
  async #runOnceMore({ json, intention }) {
    const warning =
      intention.outcome === "done" ? "The command has run already." : "The command may have run already.";
    const content = [
      create("p", {}, `${warning} This is a new command, with an effect of its own.`),
      panel(create("pre", {}, json)),
    ];
    if (!(await ask("Run the command once more?", "Run it once more", ...content))) return;
    intention.dismiss();
    this.#last = this.intend(json, {});
    await this.#last.intention.run(this.#output);
  }
}
