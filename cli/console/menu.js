// The menu of services and partitions. A choice loads the page again, so nothing of another cluster remains.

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
    if (menu.selectedIndex === 0) address.searchParams.delete("cluster");
    else address.searchParams.set("cluster", menu.value);
    // The Back button may restore this page as it is, so its menu must show this page's cluster again.
    menu.value = shown;
    location.assign(address);
  };
  name.hidden = true;
  name.after(menu);
}
