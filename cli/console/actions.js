// Buttons that run an asynchronous action, and modal dialogs. The pages of the console share them.

/** @import { Cluster } from "./cluster.js" */
/** @import { Content, Properties } from "./elements.js" */
import { messageOf } from "./api.js";
import { create, prose } from "./elements.js";

/** @param {unknown} error */
export const errorNotice = (error) =>
  create("p", { class: "notice bad", role: "alert" }, prose(messageOf(error)));

/**
 * Shows the error of an action.
 * @param {Element} output
 * @param {unknown} error
 */
export function showError(output, error) {
  output.replaceChildren(errorNotice(error));
}

/**
 * Creates a button that cannot be pressed again while its work runs. Errors appear in `output`.
 * @param {string} title
 * @param {Element} output
 * @param {() => Promise<unknown>} work
 * @param {Properties} properties
 */
export function button(title, output, work, properties = {}) {
  /** @param {Event & { currentTarget: Element }} event */
  const run = async (event) => {
    const element = event.currentTarget;
    event.preventDefault();
    if (element.ariaBusy) return;
    element.ariaBusy = "true";
    await work().catch((error) => showError(output, error));
    element.ariaBusy = null;
  };
  return create("button", { type: "button", onclick: run, ...properties }, title);
}

/**
 * Creates a `button` that changes the cluster. `main.js` disables it whenever that is not possible.
 * @param {Cluster} cluster
 * @param {Parameters<typeof button>} parameters
 */
export function changeButton(cluster, ...parameters) {
  const element = button(...parameters);
  element.classList.add("changes-cluster");
  requireRightToChange(cluster, element);
  return element;
}

/**
 * Disables a button unless the operator may change the cluster, and the cluster has a leader.
 * @param {Cluster} cluster
 * @param {HTMLButtonElement} element
 */
export function requireRightToChange(cluster, element) {
  if (!cluster.isReadOnly) return requireLeader(cluster, element);
  element.disabled = true;
  element.title = "Your identity may look, but not change anything.";
}

/**
 * Disables a button while the cluster has no leader, and says so in its tooltip.
 * @param {Cluster} cluster
 * @param {HTMLButtonElement} element
 */
export function requireLeader({ leader }, element) {
  element.disabled = !leader;
  element.title = leader ? "" : "This needs a leader, and the console knows none at the moment.";
}

/**
 * Returns true if the user agrees. Unlike `confirm`, this does not block the page, so the cluster's health
 * keeps refreshing.
 * @param {string} question
 * @param {string} action The title of the button that agrees.
 * @param {Content[]} content
 * @returns {Promise<boolean>}
 */
export async function ask(question, action, ...content) {
  const buttons = create(
    "form",
    { method: "dialog", class: "buttons" },
    create("button", { autofocus: true }, "Cancel"),
    create("button", { value: "yes", class: "main" }, action),
  );
  return (await showDialog(question, {}, ...content, buttons)) === "yes";
}

/**
 * Shows a dialog until the user closes it. Returns the `value` of the button that has closed it, or else "".
 * @param {string} title
 * @param {Properties} properties
 * @param {Content[]} content
 * @returns {Promise<string>}
 */
export function showDialog(title, properties, ...content) {
  const dialog = create(
    "dialog",
    { "aria-label": title, ...properties },
    create("h2", {}, title),
    ...content,
  );
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.onclose = () => {
      dialog.remove();
      resolve(dialog.returnValue);
    };
  });
}

/** Closes all dialogs, as if the user had cancelled them. */
export function closeDialogs() {
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
}

/**
 * The first click of a double click can open or close a dialog, and so put another button below the pointer. This
 * drops the second click in that case.
 */
export function keepDoubleClicksInTheirDialog() {
  /** @type {Element | null} */
  let dialogOfFirstClick = null;
  /** @param {MouseEvent} event */
  const check = (event) => {
    const dialog = /** @type {Element} */ (event.target).closest("dialog");
    if (event.detail <= 1) dialogOfFirstClick = dialog;
    if (dialog === dialogOfFirstClick) return;
    event.preventDefault();
    event.stopPropagation();
  };
  // The second `mousedown` would select a word.
  addEventListener("mousedown", check, { capture: true });
  addEventListener("click", check, { capture: true });
}
