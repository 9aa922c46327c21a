// The button that pauses or resumes a function of the module. The pages Functions, Jobs and Cluster have it.

/** @import { Cluster } from "./cluster.js" */
/** @import { Status } from "./types.js" */
import { changeButton } from "./actions.js";
import { getCurrent, LEADER, postToNode } from "./api.js";
import { askAndChangeSetting, partitionRemark } from "./settings.js";

const CALLS = {
  pause: "Its calls are refused until you resume it, even after a restart or a deployment.",
  resume: "Its calls run again.",
};
/** The effects for each kind of function that can be paused. */
const EFFECTS = new Map([
  ["command", CALLS],
  ["query", CALLS],
  [
    "timer",
    {
      pause: "No timer with this name fires until you resume it, even after a restart or a deployment.",
      resume: "The timers with this name fire again. Overdue ones do so at once.",
    },
  ],
]);
/** Matches the functions of the library, and the labels for unknown functions, such as `(other)`. */
const NOT_OF_THE_MODULE = /^quorate\.|^\(.*\)$|^-?$/;

/**
 * Creates the button. Returns null for a function that cannot be paused.
 * @param {Cluster} cluster
 * @param {{ kind: string, name: string, isPaused: boolean }} subject
 * @param {Element} output
 */
export function pauseButton(cluster, { kind, name, isPaused }, output) {
  const effects = EFFECTS.get(kind);
  if (!effects || (!isPaused && NOT_OF_THE_MODULE.test(name))) return null;
  const shallPause = !isPaused;
  const action = shallPause ? "Pause" : "Resume";
  const isInEffect = async () => {
    /** @type {Status} */
    const { paused = [] } = await getCurrent("/v1/status");
    return paused.some((pause) => pause.kind === kind && pause.name === name) === shallPause;
  };
  const change = {
    title: `${action} the ${kind} ${name}`,
    action,
    effect: shallPause ? effects.pause : effects.resume,
    remark: partitionRemark(cluster),
    send: () => postToNode(LEADER, "/v1/pauses", { kind, name, paused: shallPause }),
    isInEffect,
    result: `The ${kind} ${name} was ${shallPause ? "paused" : "resumed"}.`,
  };
  return changeButton(cluster, action, output, () => askAndChangeSetting(change, output));
}
