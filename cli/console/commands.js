// Sends the commands of the page Call. The same JSON, in any spelling, is the same intention (intention.js) on every
// page, until the user chooses to run it once more.
//
// The tab's session storage has the key of each command without an answer, so a reload does not make it a new command.

/** @import { Reply } from "./api.js" */
/** @import { Cluster } from "./cluster.js" */
import { ask, button } from "./actions.js";
import { hasCode, postCommand } from "./api.js";
import { callErrorView } from "./call-error.js";
import { create, heading, notice, panel, soft } from "./elements.js";
import { count, indented, isJson } from "./format.js";
import { Intention } from "./intention.js";

/**
 * @typedef {object} Command
 * @property {string} json
 * @property {Intention<Reply | null>} intention
 * @property {Element} output The place on the page that has sent the command last.
 */

const ANSWER_NOT_KEPT =
  "The command has run, but its answer was too large to keep. Read the result with a query.";

/** @type {Set<Command>} The commands that run, or whose outcome is unknown. */
const unanswered = new Set();
/** @type {Map<string, Command>} The newest command with each `contentOf`, since the page was loaded. */
const sent = new Map();
let hasRestored = false;

/** Matches a string, or a number that is so long that parsing may round it. */
const STRING_OR_LONG_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|[-+\d.eE]{16,}/g;

/**
 * Returns the same text for all spellings of a JSON value.
 * @param {string} json
 */
function contentOf(json) {
  if (!isJson(json)) return json;
  const exact = json.replace(STRING_OR_LONG_NUMBER, (token) =>
    token.startsWith('"') ? token : `{"\\u0000":"${token}"}`,
  );
  return JSON.stringify(JSON.parse(exact), (_, value) =>
    typeof value === "object" && value !== null && !Array.isArray(value)
      ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
      : value,
  );
}

const notRunAgain = () =>
  notice(
    "warning",
    create("strong", {}, "Not run again"),
    create("p", {}, "You have sent this command before. Below is the answer that it had then."),
  );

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
 * @param {string} program Such as `quorate --endpoints tcp://10.0.0.1:7400 query`.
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
  async send(json, explain) {
    const known = sent.get(contentOf(json));
    // A refused command has changed nothing, so it may run anew.
    const command = known && known.intention.outcome !== "refused" ? known : this.intend(json, { explain });
    command.output = this.#output;
    const hasRun = command.intention.outcome === "done";
    if (hasRun) this.#output.replaceChildren();
    await command.intention.run(this.#output);
    if (hasRun) this.#output.prepend(notRunAgain());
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
        onRefused: async (error) => callErrorView(explain(error)),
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
    const command = { json, intention, output: this.#output };
    sent.set(contentOf(json), command);
    unanswered.add(command);
    storeUnanswered(this.#cluster);
    return command;
  }

  /** @param {Command} earlier */
  async #runOnceMore({ json, intention, output }) {
    const warning =
      intention.outcome === "done" ? "The command has run already." : "The command may have run already.";
    const content = [
      create("p", {}, `${warning} This is a new command, with an effect of its own.`),
      panel(create("pre", {}, json)),
    ];
    if (!(await ask("Run the command once more?", "Run it once more", ...content))) return;
    intention.dismiss();
    await new CommandSender(this.#cluster, output).intend(json, {}).intention.run(output);
  }
}
