// The menu that chooses the cluster to show: a service, or one of its partitions. A choice loads the page again, so
// nothing of the previous cluster remains.

import { chosenCluster, getClusters } from "./api.js";
import { create } from "./elements.js";

/**
 * Replaces the cluster's name with a menu, if the console can show several clusters.
 * @param {HTMLElement} name
 */
export async function offerClusters(name) {
  // A failure needs no message here: verdict.js reports a console that does not answer.
  const names = await getClusters().catch(() => []);
  if (names.length < 2) return;
  const options = names.map((cluster) => create("option", {}, cluster));
  const menu = create("select", { "aria-label": "Service", autocomplete: "off" }, options);
  const shown = chosenCluster ?? names[0];
  menu.value = shown;
  menu.onchange = () => {
    const address = new URL(location.href);
    // An address without this parameter stands for the first cluster.
    if (menu.selectedIndex === 0) address.searchParams.delete("cluster");
    else address.searchParams.set("cluster", menu.value);
    // The Back button may restore this page as it is, so its menu must show this page's cluster again.
    menu.value = shown;
    location.assign(address);
  };
  name.hidden = true;
  name.after(menu);
}
