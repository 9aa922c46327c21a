// The page that tries, deploys and rolls back modules.
//
// A deployment uploads the module, lets the leader check it, asks the user, and activates it. A rollback takes the same
// steps without the upload. Modules are identified by their hashes.

/** @import { Cluster } from "../cluster.js" */
/** @import { Content } from "../elements.js" */
/** @import { Activation, ModuleCheck, ModuleName, ModuleOverview, Objection } from "../types.js" */
import { changeButton } from "../actions.js";
import {
  getCurrent,
  getFromNode,
  hasCode,
  isVerdict,
  judgeDryRun,
  LEADER,
  messageOf,
  postToNode,
  RequestError,
} from "../api.js";
import { badge, create, heading, notice, panel, prose, short, table } from "../elements.js";
import { count, dateAndTime, moduleName } from "../format.js";
import { Intention } from "../intention.js";
import { askAndChangeSetting, notInEffectNotice } from "../settings.js";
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
 * Returns true while the leader checks the data for a module, or migrates to it.
 * @param {ModuleOverview} overview
 * @param {string} hash
 */
const isUnderWay = ({ check, migration }, hash) =>
  check?.hash === hash || (migration?.hash === hash && !migration.undoing);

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
    this.output.replaceChildren(notice("unknown", prose(text)));
  }

  /** @param {Blob} file */
  async dryRun(file) {
    this.#showStatus("The leader runs recent commands with this module, on a copy of the data.");
    const report = await postToNode(LEADER, "/v1/modules/dry-run?deployment=true", file);
    this.output.replaceChildren(dryRunView(report, await judgeDryRun(report)));
  }

  /** @param {Blob} file */
  async deploy(file) {
    const overview = await getOverview(LEADER);
    this.#showStatus("The nodes receive the module.");
    const uploaded = await postToNode(LEADER, "/v1/modules", file);
    await this.#replace(overview, uploaded, "Deploy");
  }

  /** @param {Activation} [target] By default, the previous module. */
  async rollBack(target) {
    const overview = await getOverview(LEADER);
    if (!this.output.isConnected) return;
    const active = lastActivation(overview, overview.active);
    if (canAbortMigration(overview)) return this.abortMigration(overview);
    const module = target ?? lastActivation(overview, overview.previous);
    if (!module) throw new Error("no other module was active before");
    if (!target && active?.rollback) {
      throw new Error("the last deployment is rolled back already; choose a module in the history");
    }
    await this.#replace(overview, module, "Roll back");
  }

  /** @param {ModuleOverview} overview Has the running migration. */
  async abortMigration(overview) {
    const active = lastActivation(overview, overview.active);
    if (!active || !overview.migration) return;
    const aborted = overview.migration.hash;
    const change = {
      title: `Abort the migration, and keep ${moduleName(active)}`,
      action: "Abort the migration",
      effect: "All its steps are undone, and then commands go on.",
      // The old module is still the active one. Activating it again aborts the migration.
      send: () => this.#postWhenCompiled(active.hash, "activate", { expected: active.hash }, () => {}),
      isInEffect: async () => {
        /** @type {ModuleOverview} */
        const current = await getCurrent("/v1/modules");
        return current.active === active.hash && !isUnderWay(current, aborted);
      },
      result: `The migration was aborted. ${moduleName(active)} stays active.`,
    };
    await askAndChangeSetting(change, this.output);
  }

  /**
   * Checks a module, and activates it if the user agrees.
   * @param {ModuleOverview} overview
   * @param {ModuleName & { "state-version": number }} module
   * @param {"Deploy" | "Roll back"} action
   */
  async #replace(overview, module, action) {
    if (module.hash === overview.active) {
      if (canAbortMigration(overview)) return this.abortMigration(overview);
      return this.#showStatus(`${moduleName(module)} is active already.`);
    }
    this.#showStatus(`The leader checks ${moduleName(module)} against the clients and the data.`);
    // Without the mark, the cluster takes the return to an earlier module for a rollback.
    const deployment = action === "Deploy" && lastActivation(overview, module.hash) !== undefined;
    const options = { expected: overview.active, deployment };
    /** @type {ModuleCheck} */
    const check = await this.#postWhenCompiled(module.hash, "check", options, (text) =>
      this.#showStatus(text),
    );
    // The leader sends advice in `hint` only if the module cannot decode a stored value.
    if (check.data?.hint) {
      throw new Error(`${moduleName(module)} cannot read the data: ${check.data.error} (${check.data.hint})`);
    }
    const question = questionFor(overview, module, action);
    /** @type {(objections: Objection[], accepted: string[]) => Promise<void>} */
    const askAndActivate = async (objections, accepted) => {
      this.output.replaceChildren();
      const agrees = this.output.isConnected && (await askToReplace(question, check, objections));
      if (!agrees) return this.#showStatus("Nothing was changed.");
      const accept = [...accepted, ...objections.map(({ name }) => name)];
      await this.#activate(module, { ...options, accept }, async (error) => {
        // The rest of a long check, or the rows that were written during the question, can add objections.
        const added = error instanceof RequestError ? error.objections : [];
        if (added.length === 0 || !this.output.isConnected) throw error;
        await askAndActivate(added, accept);
        return null;
      });
    };
    await askAndActivate(check.objections, []);
  }

  /**
   * @param {ModuleName} module
   * @param {object} options Has `expected`, and the objections that the user has accepted.
   * @param {(error: unknown) => Promise<Content>} onRefused
   */
  #activate(module, options, onRefused) {
    let wasSent = false;
    /** @type {Intention<{ index: string } | undefined>} Has no answer if the activation is not in effect. */
    const intention = new Intention({
      title: `Activate ${moduleName(module)}`,
      send: async (_key, showProgress) => {
        if (wasSent) {
          // A repeat must not bring back a module that somebody has replaced or stopped since, as in settings.js.
          /** @type {ModuleOverview} */
          const current = await getCurrent("/v1/modules");
          const isActive = current.active === module.hash;
          if (!isActive && !isUnderWay(current, module.hash)) return undefined;
          // Nor must it abort the migration to a later module.
          if (isActive && canAbortMigration(current)) return lastActivation(current, module.hash);
        }
        wasSent = true;
        showProgress(`The nodes activate ${moduleName(module)}.`);
        return this.#postWhenCompiled(module.hash, "activate", options, showProgress);
      },
      onDone: (activated) =>
        activated
          ? notice("good", `${moduleName(module)} is active, as of log entry ${count(activated.index)}.`)
          : notInEffectNotice(),
      onRefused,
    });
    return intention.run(this.output);
  }

  /**
   * Sends a check or an activation. Repeats it while nodes are compiling the module, for at most `COMPILE_MS`, and
   * while the leader is still checking or migrating the data.
   * @param {string} hash
   * @param {"check" | "activate"} action
   * @param {object} options
   * @param {(text: string) => void} showProgress
   */
  async #postWhenCompiled(hash, action, options, showProgress) {
    const deadline = performance.now() + COMPILE_MS;
    /** @type {unknown} The error of an earlier request that may still take effect. */
    let unconfirmed = null;
    for (;;) {
      try {
        // The leader waits up to a second for the nodes to compile, so this loop needs no pause of its own.
        return await postToNode(LEADER, `/v1/modules/${hash}/${action}`, { ...options, "wait-ms": 1000 });
      } catch (error) {
        // The check or migration of large data takes longer than a request may, which leaves the outcome unknown. The
        // next request waits for the same work.
        if (hasCode(error, "outcome-unknown") && (await this.#isStillUnderWay(hash))) {
          unconfirmed = error;
          continue;
        }
        const isCompiling = hasCode(error, "module-not-ready") && performance.now() < deadline;
        if (!isCompiling) throw isVerdict(error) ? error : (unconfirmed ?? error);
        showProgress(messageOf(error));
      }
      // If the user has left the page, stop repeating a check. An activation goes on, because the user has agreed to
      // it.
      if (!this.output.isConnected && action === "check") throw new Error("the user has left the page");
    }
  }

  /** @param {string} hash */
  async #isStillUnderWay(hash) {
    const overview = await getOverview(LEADER).catch(() => null);
    return overview !== null && isUnderWay(overview, hash);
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

/**
 * Reads the chosen file. A browser refuses this if the file has changed since the choice.
 * @param {HTMLInputElement} input
 */
async function readChosen(input) {
  const file = input.files?.[0];
  if (!file) throw new Error("choose a file first");
  try {
    return new Blob([await file.arrayBuffer()]);
  } catch {
    input.value = "";
    throw new Error(`${file.name} has changed or moved since you chose it; choose it again`);
  }
}

/** @param {ModuleOverview["refused"]} refused */
function failuresTable(refused) {
  return table(
    [
      { title: "Hash", value: ({ hash }) => short(hash) },
      { title: "Log entry", value: ({ index }) => count(index), style: "number" },
      { title: "Reason", value: ({ message }) => prose(message), style: "wide" },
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
  /** @type {(title: string, work: () => Promise<unknown>, style?: string) => HTMLElement} */
  const offer = (title, work, style) => changeButton(cluster, title, output, work, { class: style });
  const controls = create(
    "div",
    { class: "buttons padded" },
    create("label", { class: "grow" }, "Module ", file),
    offer("Dry run", async () => deployment.dryRun(await readChosen(file))),
    offer("Deploy", async () => deployment.deploy(await readChosen(file)), "main"),
    offer("Roll back", () => deployment.rollBack()),
  );
  main.append(heading("Change the module"), panel(controls), output, overviewArea);
  return async () => {
    const overview = await getOverview(cluster.readerId());
    const { history, refused } = overview;
    /** @type {(activation: Activation) => Content} */
    const actionCell = (activation) => {
      if (activation === history.at(-1)) return badge("good", "active");
      const isCodeStored = activation.kept;
      const canReturn = isCodeStored && activation.hash !== overview.active && !canAbortMigration(overview);
      return canReturn && offer("Return to it", () => deployment.rollBack(activation));
    };
    const activations = historyTable(history, actionCell);
    const failures = failuresTable(refused);
    const abortButton = offer("Abort …", () => deployment.abortMigration(overview));
    update(
      overviewArea,
      progressNotices(overview, abortButton),
      heading("History"),
      panel(activations),
      refused.length > 0 && [heading("Failed activations"), panel(failures)],
    );
  };
}
