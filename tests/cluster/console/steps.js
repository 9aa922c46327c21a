// The steps that all scenarios of browser.js share: they act on the cluster, use the page, and take pictures.

const readline = require("node:readline");

/** The addresses and files that console.rs has prepared. */
const setting = JSON.parse(process.argv[3]);
/** console.rs writes a line here when it has done what `onCluster` asked for. */
const confirmations = readline.createInterface({ input: process.stdin });
/** The pages must show this as text. As HTML, it would request `/x` and open a dialog, which fails the test. */
const MARKUP = "<img src=x onerror=alert(1)>";
/** The time limit for steps that wait until a module is compiled. */
const UNTIL_COMPILED = { timeout: 300_000 };

/**
 * Asks console.rs to act on the cluster, and waits until it has. The words are `quorate` and its arguments, or `kill`,
 * `restart`, `pause` or `resume` and the id of a node.
 */
function onCluster(...words) {
  console.log(JSON.stringify(words));
  return new Promise((resolve) => confirmations.once("line", resolve));
}

/**
 * Returns short ways to find and use the elements of a page. The text of a row has nothing between its cells, so a
 * pattern such as `/memory-max64 MiB/` spans two of them.
 */
function helpers(page) {
  return {
    open: (name) => page.getByRole("link", { name, exact: true }).click(),
    press: (name, within = page) => within.getByRole("button", { name, exact: true }).click(),
    row: (text) => page.getByRole("row").filter({ hasText: text }),
    node: (id) => page.getByRole("row").filter({ hasText: `node-${id}` }),
    see: (text, options) => page.getByText(text).first().waitFor(options),
    // Waits until the summary of the cluster's health has this text.
    verdict: (text) => page.getByRole("region", { name: "Health" }).filter({ hasText: text }).waitFor(),
    dialog: page.getByRole("dialog"),
  };
}

/** Saves three screenshots in the directory QUORATE_PICTURES, if that is set. */
async function picture(page, name) {
  const directory = process.env.QUORATE_PICTURES;
  if (!directory) return;
  for (const [look, colorScheme, width] of [
    ["phone", "light", 390],
    ["dark", "dark", 1280],
    ["light", "light", 1280],
  ]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 860 });
    // A dialog covers only the visible part of the page.
    const fullPage = (await page.getByRole("dialog").count()) === 0;
    await page.screenshot({ path: `${directory}/${name}-${look}.png`, fullPage });
  }
}

module.exports = { MARKUP, UNTIL_COMPILED, confirmations, helpers, onCluster, picture, setting };
