// The menu of services and partitions. A choice loads the page again, so nothing of another cluster remains.

import { chosenCluster, getClusters } from "./api.js";
import { create } from "./elements.js";

/**
 * Shows a menu in place of the name of the cluster, if the console has several.
 * @param {HTMLElement} name
 */
export async function offerClusters(name) {
  // The verdict reports a console that does not answer.
  const names = await getClusters().catch(() => []);
  if (names.length < 2) return;
  const options = names.map((it) => create("option", {}, it));
  const menu = create("select", { "aria-label": "Service", autocomplete: "off" }, options);
  const shown = chosenCluster ?? names[0];
  menu.value = shown;
  menu.onchange = () => {
    const address = new URL(location.href);
    if (menu.selectedIndex === 0) address.searchParams.delete("cluster");
    else address.searchParams.set("cluster", menu.value);
    // The browser may keep this page as it is, for the button Back.
    menu.value = shown;
    location.assign(address);
  };
  name.hidden = true;
  name.after(menu);
}
