// Deploys and rolls back modules in the console: node verdicts.js ADDRESS. typescript/verdicts/ways.rs starts it.
//
// Each line of the input is JSON with the `file` to deploy, or null for a rollback, and the `accepted` objections.
// The answer is a line with the names of the objections for which the step was cancelled.

const assert = require("node:assert");
const fs = require("node:fs");
const path = require("node:path");
const readline = require("node:readline");
const { chromium } = require("playwright-core");

async function attempt(page, { file, accepted }) {
  await page.reload();
  const action = file ? "Deploy" : "Roll back";
  if (file) await page.getByLabel("Module").setInputFiles(file);
  await page.getByRole("button", { name: action, exact: true }).click();
  const dialog = page.getByRole("dialog");
  const mainButton = dialog.locator("button.main");
  await dialog.waitFor();
  const names = await dialog.locator("label > span > code:first-child").allTextContents();

  if (names.length === 0) {
    assert.equal(await mainButton.textContent(), action);
    assert.equal(await dialog.locator(".bad").count(), 0, "a harmless step looks harmless");
    await mainButton.click();
  } else {
    assert.equal(await mainButton.textContent(), "Cancel");
    assert.doesNotMatch(await dialog.innerText(), /stays as it is/);
    const goOn = dialog.getByRole("button", { name: `${action} anyway` });
    assert.ok(await goOn.isDisabled());
    if (accepted.length === 0) {
      await mainButton.click();
      await page.getByText("Nothing was changed.").waitFor();
      return names;
    }
    for (const name of accepted) await dialog.getByLabel(`${name}:`).check();
    await goOn.click();
  }
  await page.getByText("is active, as of log entry").waitFor();
  return [];
}

(async () => {
  const candidates = process.env.PATH.split(path.delimiter).map((directory) => path.join(directory, "chromium"));
  const browser = await chromium.launch({ executablePath: candidates.find(fs.existsSync) });
  try {
    const page = await browser.newPage();
    page.setDefaultTimeout(300_000);
    await page.goto(`${process.argv[2]}#modules`);
    for await (const line of readline.createInterface({ input: process.stdin })) {
      console.log(JSON.stringify(await attempt(page, JSON.parse(line))));
    }
  } finally {
    await browser.close();
  }
})();
