// The steps that all scenarios of browser.js share: they act on the cluster, use the page, and take pictures.

const assert = require("node:assert");
const readline = require("node:readline");

/** The addresses and files that console.rs has prepared. */
const setting = JSON.parse(process.argv[3]);
/** console.rs writes a line here when it has done what `onCluster` asked for. */
const confirmations = readline.createInterface({ input: process.stdin });
/** The pages must show this as text. As HTML, it would request `/x` and open a dialog, which fails the test. */
const MARKUP = "<img src=x onerror=alert(1)>";
/** The time limit for steps that wait until a module is compiled. */
const UNTIL_COMPILED = { timeout: 300_000 };
/** A local cluster can answer within this time between two clicks. */
const DOUBLE_CLICK_MS = 200;

/**
 * Asks console.rs to act on the cluster, and waits until it has. The words are `quorate` or `quorate-fails` and the
 * arguments of the CLI, or `kill`, `restart`, `pause` or `resume` and the id of a node.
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
    // Clicks twice at the same point, whatever is there by the second time.
    async doubleClick(name, within = page) {
      await within.getByRole("button", { name, exact: true }).click();
      await page.waitForTimeout(DOUBLE_CLICK_MS);
      await page.mouse.down({ clickCount: 2 });
      await page.mouse.up({ clickCount: 2 });
    },
    // Lets the next matching POST request succeed, and then breaks its connection.
    async loseAnswer(url) {
      const lose = async (route) => {
        if (route.request().method() !== "POST") return route.fallback();
        const response = await route.fetch({ timeout: UNTIL_COMPILED.timeout });
        if (!response.ok()) return route.fulfill({ response });
        await route.abort();
        await page.unroute(url, lose);
      };
      await page.route(url, lose);
    },
    row: (text) => page.getByRole("row").filter({ hasText: text }),
    node: (id) => page.getByRole("row").filter({ hasText: `node-${id}` }),
    see: (text, options) => page.getByText(text).first().waitFor(options),
    // Waits until the summary of the cluster's health has this text.
    verdict: (text) => page.getByRole("region", { name: "Health" }).filter({ hasText: text }).waitFor(),
    dialog: page.getByRole("dialog"),
  };
}

/** Searches the history of the open row until it has `change`, which the backup may not have copied yet. */
async function searchHistoryUntil(page, change) {
  for (let searches = 0; (await change.count()) === 0; searches += 1) {
    assert.ok(searches < 100, `the history lacks ${change}`);
    const answered = page.waitForResponse(/\/history\?/, UNTIL_COMPILED);
    await helpers(page).press("Show the history");
    await answered;
    await page.getByText(/^Searched from|nothing of this time/).waitFor();
  }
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

module.exports = {
  DOUBLE_CLICK_MS,
  MARKUP,
  UNTIL_COMPILED,
  confirmations,
  helpers,
  onCluster,
  picture,
  searchHistoryUntil,
  setting,
};
