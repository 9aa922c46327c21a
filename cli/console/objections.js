// Asks for consent to the objections with which the leader refuses a deployment or a correction.

/** @import { Objection } from "./types.js" */
import { create, notice, prose } from "./elements.js";

/**
 * Lists the objections, each with a checkbox. Keeps `goOn` disabled until all are ticked.
 * @param {Objection[]} objections
 * @param {HTMLButtonElement} goOn
 */
export function objectionsNotice(objections, goOn) {
  const boxes = objections.map(() => create("input", { type: "checkbox" }));
  const labels = objections.map(({ name, text, remedy }, at) => {
    const description = create("span", {}, create("code", {}, name), ": ", prose(`${text} (${remedy})`));
    return create("label", {}, boxes[at], description);
  });
  const onchange = () => {
    goOn.disabled = !boxes.every((box) => box.checked);
  };
  onchange();
  return notice(
    "bad",
    create("strong", { role: "alert" }, "The leader refuses this, unless you accept each objection"),
    create("div", { class: "objections", onchange }, labels),
  );
}
