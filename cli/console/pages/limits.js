// The page that shows and changes the limits of the cluster.

/** @import { Cluster } from "../cluster.js" */
/** @import { Limit } from "../types.js" */
import { changeButton, showDialog, showError } from "../actions.js";
import { getCurrent, getFromNode, LEADER, postToNode } from "../api.js";
import { create, facts, heading, panel, soft, table } from "../elements.js";
import { count, exactBytes, exactDuration } from "../format.js";
import { changeSetting, partitionRemark } from "../settings.js";
import { update } from "../update.js";

/** @type {Record<string, Record<string, number>>} The multiples of a limit's unit that the user can choose. */
const MULTIPLES = {
  bytes: { B: 1, KiB: 2 ** 10, MiB: 2 ** 20, GiB: 2 ** 30 },
  milliseconds: { ms: 1, s: 1000, min: 60_000, h: 3_600_000, d: 86_400_000 },
};

/**
 * @param {number} value
 * @param {string} unit
 */
function withUnit(value, unit) {
  if (unit === "bytes") return exactBytes(value);
  return unit === "milliseconds" ? exactDuration(value) : count(value);
}

/** @param {Limit} limit */
const rangeText = ({ min, max, unit }) => `${withUnit(min, unit)} to ${withUnit(max, unit)}`;

/**
 * Creates the inputs for a number and its unit. `read` returns the value in the unit of the limit, or NaN.
 * @param {Limit} limit
 */
function valueInput({ value, unit }) {
  const multiples = Object.entries(MULTIPLES[unit] ?? { "": 1 });
  const chosen = multiples.findLast(([, factor]) => value % factor === 0)?.[1] ?? 1;
  const options = multiples.map(([name, factor]) =>
    create("option", { value: factor, selected: factor === chosen }, name),
  );
  const menu = create("select", { "aria-label": "Unit", hidden: options.length === 1 }, options);
  const number = create("input", { value: value / chosen, inputmode: "decimal", autofocus: true });
  // Rounding to 15 digits makes 1.1 s exactly 1100 ms.
  const read = () =>
    Number((Number(number.value.replace(/[\s_]/g, "")) * Number(menu.value)).toPrecision(15));
  return { element: create("p", {}, create("label", {}, "New value ", number), " ", menu), read };
}

/**
 * Returns the value that the user wants, or null if the user has left.
 * @param {Cluster} cluster
 * @param {Limit} limit
 */
async function askForValue(cluster, limit) {
  const input = valueInput(limit);
  const problem = create("div");
  /** @param {Event} event */
  const onsubmit = (event) => {
    const value = input.read();
    if (Number.isInteger(value) && value >= limit.min && value <= limit.max) return;
    event.preventDefault();
    const number = limit.unit in MULTIPLES ? `a whole number of ${limit.unit}` : "a whole number";
    showError(problem, `The value must be ${number}, from ${rangeText(limit)}.`);
  };
  const close = () => form.closest("dialog")?.close();
  const cancel = create("button", { type: "button", onclick: close }, "Cancel");
  const submit = create("button", { value: "yes", class: "main" }, "Change the limit");
  /** @type {HTMLElement} */
  const form = create(
    "form",
    { method: "dialog", autocomplete: "off", onsubmit },
    facts({ Now: withUnit(limit.value, limit.unit), Range: rangeText(limit) }),
    input.element,
    partitionRemark(cluster),
    problem,
    create("div", { class: "buttons" }, cancel, submit),
  );
  return (await showDialog(`Change ${limit.name}`, {}, form)) === "yes" ? input.read() : null;
}

/**
 * @param {Cluster} cluster
 * @param {Limit} limit
 * @param {Element} output
 */
async function changeLimit(cluster, limit, output) {
  output.replaceChildren();
  const value = await askForValue(cluster, limit);
  if (value === null) return;
  const { name, unit } = limit;
  const isInEffect = async () => {
    /** @type {{ limits: Limit[] }} */
    const { limits } = await getCurrent("/v1/limits");
    return limits.some((current) => current.name === name && current.value === value);
  };
  const change = {
    title: `Set ${name} to ${withUnit(value, unit)}`,
    send: () => postToNode(LEADER, "/v1/limits", { set: { [name]: value } }),
    isInEffect,
    result: `${name} was set to ${withUnit(value, unit)}.`,
  };
  await changeSetting(change, output);
}

/**
 * @param {HTMLElement} main
 * @param {Cluster} cluster
 */
export function openLimits(main, cluster) {
  const output = create("div", { "aria-live": "polite" });
  const list = panel();
  main.classList.add("cards");
  main.append(heading("Limits"), output, list);
  /** @param {Limit} limit */
  const actions = (limit) =>
    changeButton(cluster, "Change", output, () => changeLimit(cluster, limit, output));
  return async () => {
    /** @type {{ limits: Limit[] }} */
    const { limits } = await getFromNode(cluster.readerId(), "/v1/limits");
    const view = table(
      [
        { title: "Limit", value: ({ name }) => create("code", {}, name) },
        { title: "Value", value: ({ value, unit }) => withUnit(value, unit), style: "number" },
        { title: "Range", value: (limit) => soft(rangeText(limit)), style: "wide" },
        { title: "", value: actions, style: "actions" },
      ],
      limits,
      "The node names no limits.",
    );
    update(list, view);
  };
}
