// The page with the clients and operators that the cluster admits.

/** @import { Cluster } from "../cluster.js" */
/** @import { Access } from "../types.js" */
import { getFromNode, hasCode } from "../api.js";
import { create, heading, notice, panel, placeholder, prose, soft, table } from "../elements.js";
import { update } from "../update.js";

/** @param {Access} access */
function keysView({ keys }) {
  // A name has two public keys during a rotation. In the replicated list ("cluster"), they are adjacent, with the
  // newest one last. The order in a node's file says nothing about their age.
  const rows = keys.map((key, index) => ({
    ...key,
    isOld: key.from === "cluster" && keys[index + 1]?.name === key.name,
  }));
  return table(
    [
      { title: "Name", value: ({ name, isOld }) => [name, isOld && soft(" old key")] },
      { title: "Rights", value: ({ rights }) => rights },
      { title: "From", value: ({ from }) => from },
      { title: "Added by", value: (key) => key["added-by"] ?? "" },
      { title: "Public key", value: (key) => create("code", {}, key["public-key"]), style: "wide" },
    ],
    rows,
    "The cluster admits nobody.",
  );
}

/**
 * Lists the names that have a revoked key, and no valid one.
 * @param {Access} access
 */
function revokedView({ keys, revoked }) {
  const admitted = new Set(keys.map(({ name }) => name));
  const names = [...new Set(revoked.map(({ name }) => name))].filter((name) => !admitted.has(name));
  return placeholder(names.length > 0 ? names.sort().join(", ") : "No name was revoked.");
}

/**
 * Puts the page into `main`, and returns the function that loads the list and shows it, at each refresh.
 * @param {HTMLElement} main
 * @param {Cluster} cluster
 */
export function openClients(main, cluster) {
  const content = create("div");
  main.append(heading("Clients", soft(prose("`quorate access` changes them"))), content);
  return async () => {
    const isStale = !cluster.leader;
    const path = isStale ? "/v1/access?stale=true" : "/v1/access";
    /** @type {Access | null} */
    const access = await getFromNode(cluster.readerId(), path).catch((error) => {
      // A cluster that is not secure has no list, and refuses the request.
      if (hasCode(error, "access-refused")) return null;
      throw error;
    });
    if (!access) {
      update(content, panel(placeholder("This cluster has no identities, so it admits everybody.")));
      return;
    }
    const fileOnly = "The node has `security.file-only`, and admits only its file `clients`.";
    update(content, [
      access["file-only"] && notice("warning", prose(fileOnly)),
      isStale && notice("warning", prose("No node leads, so this list may be old.")),
      panel(keysView(access)),
      heading("Revoked"),
      panel(revokedView(access)),
    ]);
  };
}
