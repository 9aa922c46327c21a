// Shows the leader's verdict on a deployment or rollback, and asks whether to go on. The leader has all rules.

/** @import { DataCheck, ModuleCheck, Objection } from "../types.js" */
import { ask, showDialog } from "../actions.js";
import { create, facts, list, notice } from "../elements.js";
import { objectionsNotice } from "../objections.js";

/**
 * @typedef {object} Question
 * @property {string} title
 * @property {"Deploy" | "Roll back"} action
 * @property {Record<string, string | undefined>} modules Facts about the two modules.
 * @property {string} data Says what the activation does with the data, if nothing is lost.
 */

/**
 * Returns true if the user agrees, and accepts each of the objections.
 * @param {Question} question
 * @param {ModuleCheck} check
 * @param {Objection[]} objections
 */
export async function askToReplace({ title, action, modules, data }, check, objections) {
  const { pause } = check;
  const isRefused = objections.length > 0;
  const summary = facts({
    ...modules,
    Data: !isRefused && dataText(data, check.data),
    "Commands wait": pause && pause.steps > 1 && `about ${(pause.milliseconds / 1000).toFixed(1)} s`,
  });
  const remarks = [droppedData(check.data), changesForClients(check, objections), warnings(check)];
  if (!isRefused) return ask(title, action, summary, ...remarks);

  const goOn = create("button", { value: "yes" }, `${action} anyway`);
  const refusal = objectionsNotice(objections, goOn);
  const cancel = create("button", { class: "main", autofocus: true }, "Cancel");
  const buttons = create("form", { method: "dialog", class: "buttons" }, cancel, goOn);
  return (await showDialog(title, {}, refusal, summary, ...remarks, buttons)) === "yes";
}

/**
 * Says what an activation does with the data.
 * @param {string} usual The text for a module that drops nothing.
 * @param {DataCheck | null | undefined} check
 */
export function dataText(usual, check) {
  const names = (check?.dropped ?? []).map(({ name }) => name);
  return names.length > 0 ? `loses ${names.join(", ")}, and otherwise ${usual}` : usual;
}

/**
 * Lists the data that the module drops on purpose, with an example of each.
 * @param {DataCheck | null | undefined} check
 */
export function droppedData(check) {
  const lines = (check?.dropped ?? []).map(({ name, text }) => `${name}: ${text}`);
  return (
    lines.length > 0 && notice("warning", create("strong", {}, "The module drops this data"), list(lines))
  );
}

/**
 * Lists the changes that clients may notice, and that need no consent.
 * @param {ModuleCheck} check
 * @param {Objection[]} objections
 */
function changesForClients({ changes }, objections) {
  const isObjected = objections.some(({ kind }) => kind === "broken-client");
  const shown = changes.filter(
    ({ impact }) => impact === "may-break" || (impact === "breaks" && !isObjected),
  );
  return shown.length > 0 && list(shown.map(({ place, text }) => `Clients: ${place} ${text}`));
}

/** @param {ModuleCheck} check */
function warnings(check) {
  const closings = (check["closes-way-back"] ?? []).map(
    (condition) => `This closes the way back ${condition}.`,
  );
  const lines = [...(check.data?.warnings ?? []), ...closings];
  return lines.length > 0 && notice("warning", list(lines));
}
