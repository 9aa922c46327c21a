// Changes a *setting*: a pause, a limit, the leader, or a drain.
//
// The cluster has no idempotency keys for settings. A repeated request would have a second effect if somebody has
// undone the first one in between. So each request is sent once, and "Ask again" only looks at the setting.

/** @import { Cluster } from "./cluster.js" */
/** @import { Content } from "./elements.js" */
import { ask } from "./actions.js";
import { create, notice } from "./elements.js";
import { Intention } from "./intention.js";

/**
 * @typedef {object} SettingChange
 * @property {string} title Such as "Drain node 2".
 * @property {() => Promise<unknown>} send
 * @property {() => Promise<boolean>} isInEffect Reads the current setting, and compares it with the wanted one.
 * @property {string} result The sentence that reports the success.
 */

export const notInEffectNotice = () =>
  notice(
    "warning",
    create("strong", {}, "Not in effect"),
    create("p", {}, "This change has not been applied, or has been undone since. It was not sent again."),
  );

/**
 * Warns that a setting belongs to one cluster, if the service has several.
 * @param {Cluster} cluster
 */
export const partitionRemark = ({ report, name }) =>
  (report?.partitions ?? 1) > 1 && create("p", {}, `This applies only to the partition ${name}.`);

/**
 * Sends the change, and shows its outcome in `output`.
 * @param {SettingChange} change
 * @param {Element} output
 */
export async function changeSetting({ title, send, isInEffect, result }, output) {
  let wasSent = false;
  const sendOrLook = async () => {
    if (wasSent) return isInEffect();
    wasSent = true;
    await send();
    return true;
  };
  /** @param {boolean} hasEffect */
  const onDone = (hasEffect) => (hasEffect ? notice("good", result) : notInEffectNotice());
  await new Intention({ title, send: sendOrLook, onDone }).run(output);
  // The button may be far down in a long table.
  output.scrollIntoView({ block: "nearest" });
}

/**
 * Asks the user, and then makes the change. `action` is the title of the button that agrees.
 * @param {SettingChange & { action: string, effect: string, remark?: Content }} change
 * @param {Element} output
 */
export async function askAndChangeSetting(change, output) {
  const { title, action, effect, remark } = change;
  output.replaceChildren();
  if (await ask(`${title}?`, action, create("p", {}, effect), remark)) await changeSetting(change, output);
}
