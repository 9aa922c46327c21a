// The page with the limits of the cluster.

/** @import { Cluster } from "../cluster.js" */
/** @import { Limit } from "../types.js" */
import { getFromNode } from "../api.js";
import { create, heading, panel, prose, soft, table } from "../elements.js";
import { count, exactBytes, exactDuration } from "../format.js";
import { update } from "../update.js";

/**
 * @param {number} value
 * @param {string} unit
 */
function withUnit(value, unit) {
  if (unit === "bytes") return exactBytes(value);
  return unit === "milliseconds" ? exactDuration(value) : count(value);
}

/**
 * @param {HTMLElement} main
 * @param {Cluster} cluster
 */
export function openLimits(main, cluster) {
  const list = panel();
  main.append(heading("Limits", soft(prose("`quorate limits set` changes them"))), list);
  return async () => {
    /** @type {{ limits: Limit[] }} */
    const { limits } = await getFromNode(cluster.readerId(), "/v1/limits");
    const view = table(
      [
        { title: "Limit", value: ({ name }) => create("code", {}, name) },
        { title: "Value", value: ({ value, unit }) => withUnit(value, unit), style: "number" },
        {
          title: "Range",
          value: ({ min, max, unit }) => soft(`${withUnit(min, unit)} to ${withUnit(max, unit)}`),
          style: "wide",
        },
      ],
      limits,
      "The node names no limits.",
    );
    update(list, view);
  };
}
