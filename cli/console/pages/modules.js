// The page that tries, deploys and rolls back modules.
//
// A deployment uploads the module, lets the leader check it, asks the user, and activates it. A rollback takes the same
// steps without the upload. Modules are identified by their hashes.

/** @import { Cluster } from "../cluster.js" */
/** @import { Content } from "../elements.js" */
/** @import { Activation, ModuleCheck, ModuleName, ModuleOverview, Objection } from "../types.js" */
import { ask, button, requireLeader } from "../actions.js";
import { getFromNode, hasCode, judgeDryRun, LEADER, messageOf, postToNode, RequestError } from "../api.js";
import { badge, create, heading, notice, panel, short, table } from "../elements.js";
import { count, dateAndTime, moduleName } from "../format.js";
import { update } from "../update.js";
import { dryRunView } from "./dry-run.js";
import { canAbortMigration, progressNotices } from "./module-progress.js";
import { askToReplace } from "./module-verdict.js";

/** Time for the nodes to compile a module. */
const COMPILE_MS = 5 * 60_000;

/**
 * @param {string} node
 * @returns {Promise<ModuleOverview>}
 */
const getOverview = (node) => getFromNode(node, "/v1/modules");

/**
 * @param {ModuleOverview} overview
 * @param {string | null} hash
 */
const lastActivation = ({ history }, hash) => history.findLast((activation) => activation.hash === hash);

/**
 * The steps of a dry run, a deployment and a rollback. They show their progress and their result in `output`.
 *
 * Several steps take `expected`: the hash of the module that was active at the start. The leader refuses if a different
 * module has become active since then.
 */
class Deployment {
  /**
   * @param {Cluster} cluster
   * @param {Element} output
   */
  constructor(cluster, output) {
    this.cluster = cluster;
    this.output = output;
  }

  /** @param {string} text */
  #showStatus(text) {
    this.output.replaceChildren(notice("unknown", text));
  }

  /** @param {File} file */
  async dryRun(file) {
    this.#showStatus("The leader runs recent commands with this module, on a copy of the data.");
    const report = await postToNode(LEADER, "/v1/modules/dry-run?deployment=true", file);
    this.output.replaceChildren(dryRunView(report, await judgeDryRun(report)));
  }

  /** @param {File} file */
  async deploy(file) {
    const overview = await getOverview(LEADER);
    this.#showStatus("The nodes receive the module.");
    const uploaded = await postToNode(LEADER, "/v1/modules", file);
    await this.#replace(overview, uploaded, "Deploy");
  }

  /** @param {Activation} [target] By default, the previous module. */
  async rollBack(target) {
    const overview = await getOverview(LEADER);
    const active = lastActivation(overview, overview.active);
    if (canAbortMigration(overview) && active) {
      // The old module is still the active one. Activating it again aborts the migration.
      const agrees = await ask(`Abort the migration, and keep ${moduleName(active)}?`, "Abort the migration");
      if (!agrees) return this.#showStatus("Nothing was changed.");
      return this.#activate(active, overview.active);
    }
    const module = target ?? lastActivation(overview, overview.previous);
    if (!module) throw new Error("no other module was active before");
    if (!target && active?.rollback) {
      throw new Error("the last deployment is rolled back already; choose a module in the history");
    }
    await this.#replace(overview, module, "Roll back");
  }

  /**
   * Checks a module, and activates it if the user agrees.
   * @param {ModuleOverview} overview
   * @param {ModuleName & { "state-version": number }} module
   * @param {"Deploy" | "Roll back"} action
   */
  async #replace(overview, module, action) {
    if (module.hash === overview.active && !canAbortMigration(overview)) {
      return this.#showStatus(`${moduleName(module)} is active already.`);
    }
    this.#showStatus(`The leader checks ${moduleName(module)} against the clients and the data.`);
    // Without the mark, the cluster takes the return to an earlier module for a rollback.
    const deployment = action === "Deploy" && lastActivation(overview, module.hash) !== undefined;
    /** @type {ModuleCheck} */
    const check = await this.#postWhenCompiled(module.hash, "check", overview.active, { deployment });
    if (!check.objections)
      throw new Error("the leader is too old to give a verdict; upgrade the nodes first");
    // The leader sends advice in `hint` only if the module cannot decode a stored value.
    if (check.data?.hint) {
      throw new Error(`${moduleName(module)} cannot read the data: ${check.data.error} (${check.data.hint})`);
    }
    const question = questionFor(overview, module, action);
    /** @type {Objection[]} */
    let objections = check.objections;
    /** @type {string[]} */
    const accept = [];
    while (await askToReplace(question, check, objections)) {
      accept.push(...objections.map(({ name }) => name));
      try {
        return await this.#activate(module, overview.active, { accept, deployment });
      } catch (error) {
        // The rest of a long check, or the rows that were written during the question, can add objections.
        if (!(error instanceof RequestError) || error.objections.length === 0) throw error;
        objections = error.objections;
      }
    }
    this.#showStatus("Nothing was changed.");
  }

  /**
   * @param {ModuleName} module
   * @param {string | null} expected
   * @param {object} [consent] The options for the changes of the data that the user has agreed to.
   */
  async #activate(module, expected, consent) {
    this.#showStatus(`The nodes activate ${moduleName(module)}.`);
    const { index, outcome } = await this.#postWhenCompiled(module.hash, "activate", expected, consent);
    // `notice` leaves out a part that is `false`.
    const preface = outcome === "migration-aborted" && "The migration was aborted. ";
    const text = `${moduleName(module)} is active, as of log entry ${count(index)}.`;
    this.output.replaceChildren(notice("good", preface, text));
  }

  /**
   * Sends a check or an activation. Repeats it while nodes are compiling the module, for at most `COMPILE_MS`, and
   * while the leader is still checking the data.
   * @param {string} hash
   * @param {"check" | "activate"} action
   * @param {string | null} expected
   * @param {object} [consent]
   */
  async #postWhenCompiled(hash, action, expected, consent) {
    const deadline = performance.now() + COMPILE_MS;
    for (;;) {
      try {
        // The leader waits up to a second for the nodes to compile, so this loop needs no pause of its own.
        const options = { expected, "wait-ms": 1000, ...consent };
        return await postToNode(LEADER, `/v1/modules/${hash}/${action}`, options);
      } catch (error) {
        // The check of large data takes longer than a request may, which leaves the outcome unknown. The next request
        // waits for the same check.
        if (hasCode(error, "outcome-unknown") && (await this.#isBeingChecked(hash))) continue;
        const isCompiling = hasCode(error, "module-not-ready");
        if (!isCompiling || performance.now() > deadline) throw error;
        this.#showStatus(messageOf(error));
      }
      // If the user has left the page, stop repeating a check. An activation goes on, because the user has agreed to
      // it.
      if (!this.output.isConnected && action === "check") throw new Error("the user has left the page");
    }
  }

  /** @param {string} hash */
  async #isBeingChecked(hash) {
    const { check } = await getOverview(LEADER);
    return check?.hash === hash;
  }
}

/**
 * @param {ModuleOverview} overview
 * @param {ModuleName & { "state-version": number }} module
 * @param {"Deploy" | "Roll back"} action
 */
function questionFor(overview, module, action) {
  const active = lastActivation(overview, overview.active);
  const earlier = lastActivation(overview, module.hash);
  const from = active?.["state-version"];
  const to = module["state-version"];
  return {
    title: `${action === "Deploy" ? "Deploy" : "Roll back to"} ${moduleName(module)}?`,
    action,
    modules: {
      Replaces: active && moduleName(active),
      "Last activated": earlier && dateAndTime(earlier.time),
    },
    data: from === to ? "stays as it is" : `is converted from state version ${from} to ${to}`,
  };
}

/** @param {ModuleOverview["refused"]} refused */
function failuresTable(refused) {
  return table(
    [
      { title: "Hash", value: ({ hash }) => short(hash) },
      { title: "Log entry", value: ({ index }) => count(index), style: "number" },
      { title: "Reason", value: ({ message }) => message, style: "wide" },
    ],
    refused.toReversed(),
    "",
  );
}

/**
 * @param {Activation[]} history
 * @param {(activation: Activation) => Content} actionCell
 */
function historyTable(history, actionCell) {
  return table(
    [
      { title: "Module", value: ({ name, version }) => `${name} ${version}`, style: "wide" },
      { title: "Hash", value: ({ hash }) => short(hash) },
      { title: "State version", value: (row) => count(row["state-version"]), style: "number" },
      { title: "Activated", value: ({ time }) => dateAndTime(time) },
      { title: "Rollback", value: ({ rollback }) => (rollback ? "yes" : "–") },
      { title: "Deployed by", value: ({ by }) => by ?? "–" },
      { title: "Log entry", value: ({ index }) => count(index), style: "number" },
      { title: "", value: actionCell, style: "actions" },
    ],
    history.toReversed(),
    "No module was active yet.",
    ({ index }) => index,
  );
}

/**
 * Builds the page in `main`, and returns the function that refreshes it.
 * @param {HTMLElement} main
 * @param {Cluster} cluster
 */
export function openModules(main, cluster) {
  const overviewArea = create("div");
  const output = create("div", { "aria-live": "polite" });
  const deployment = new Deployment(cluster, output);
  const file = create("input", { type: "file", accept: ".wasm", onchange: () => output.replaceChildren() });
  const chosenFile = () => {
    if (!file.files?.[0]) throw new Error("choose a file first");
    return file.files[0];
  };
  const controls = create(
    "div",
    { class: "buttons padded" },
    create("label", { class: "grow" }, "Module ", file),
    button("Dry run", output, async () => deployment.dryRun(chosenFile())),
    button("Deploy", output, async () => deployment.deploy(chosenFile()), { class: "main" }),
    button("Roll back", output, () => deployment.rollBack()),
  );
  main.append(heading("Change the module"), panel(controls), output, overviewArea);
  return async () => {
    requireLeader(cluster, controls.querySelectorAll("button"));
    const overview = await getOverview(cluster.readerId());
    const { history, refused } = overview;
    /** @type {(activation: Activation) => Content} */
    const actionCell = (activation) => {
      if (activation === history.at(-1)) return badge("good", "active");
      const isCodeStored = activation.kept;
      const canReturn = isCodeStored && activation.hash !== overview.active && !canAbortMigration(overview);
      return (
        canReturn && cluster.leader && button("Return to it", output, () => deployment.rollBack(activation))
      );
    };
    const activations = historyTable(history, actionCell);
    const failures = failuresTable(refused);
    update(
      overviewArea,
      progressNotices(overview),
      heading("History"),
      panel(activations),
      refused.length > 0 && [heading("Failed activations"), panel(failures)],
    );
  };
}
