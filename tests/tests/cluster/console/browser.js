// Opens each page of the console, and uses it: node browser.js ADDRESS MODULE [FOLDER]
// With a folder, it also takes pictures of the pages, in both colour schemes and on a phone.

const assert = require("node:assert");
const { chromium } = require("playwright-core");

const [address, file, folder] = process.argv.slice(2);
const PAGES = ["cluster", "modules", "sessions", "logs", "call"];

async function usePages(page) {
  const open = (name) => page.getByRole("link", { name, exact: true }).click();
  const row = (text) => page.getByRole("row").filter({ hasText: text });

  await page.goto(address);
  await row("leader").waitFor();
  await page.getByText("The cluster is healthy").waitFor();
  assert.equal(await row("no problem").count(), 3);

  await open("Call");
  await page.getByRole("radio", { name: "Command" }).check();
  await page.getByLabel("command", { exact: true }).selectOption("set");
  await page.getByText('Returns "done"').waitFor();
  await page.getByRole("textbox", { name: /^key / }).fill("a");
  await page.getByRole("textbox", { name: /^value / }).fill("<b>1</b>");
  await page.getByRole("button", { name: "Send" }).click();
  await page.getByText('"done"', { exact: true }).waitFor();
  await page.getByRole("radio", { name: "Query" }).check();
  await page.getByLabel("JSON").fill('{"get":{"key":"a"}}');
  await page.getByRole("button", { name: "Send" }).click();
  await page.getByText('{"value":"<b>1</b>"}').waitFor();
  await page.getByLabel("JSON").fill("{");
  await page.getByRole("button", { name: "Send" }).click();
  await page.getByRole("alert").filter({ hasText: "this is not JSON" }).waitFor();

  await open("Modules");
  await page.getByLabel("Module").setInputFiles(file);
  await page.getByRole("button", { name: "Try it out" }).click();
  await row("transition").waitFor({ timeout: 300_000 });
  for (const name of ["Deploy", "Roll back"]) {
    await page.getByRole("button", { name }).click();
    await row("outcome").filter({ hasText: "activated" }).waitFor({ timeout: 300_000 });
    await open("Cluster");
    await open("Modules");
  }
  // The first module, the new one, and the first one again.
  await page.getByRole("row").nth(3).waitFor();

  await open("Sessions");
  await page.getByText("No client has a session.").waitFor();
  await open("Logs");
  await page.getByText("What the module logged").waitFor();
}

async function takePictures(browser) {
  for (const [name, options] of [
    ["light", { colorScheme: "light" }],
    ["dark", { colorScheme: "dark" }],
    ["phone", { viewport: { width: 390, height: 844 } }],
  ]) {
    const page = await browser.newPage(options);
    for (const open of PAGES) {
      await page.goto(`${address}#${open}`);
      await page.reload();
      await page.waitForTimeout(open === "cluster" ? 9000 : 1500);
      await page.screenshot({ path: `${folder}/${open}-${name}.png`, fullPage: true });
    }
    await page.close();
  }
}

(async () => {
  const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--no-sandbox"] });
  try {
    const page = await browser.newPage();
    const problems = [];
    page.on("dialog", (dialog) => dialog.accept());
    page.on("pageerror", (error) => problems.push(error.message));
    page.on("console", (message) => message.type() === "error" && problems.push(message.text()));
    const { origin } = new URL(address);
    page.on("request", (request) => {
      if (!request.url().startsWith(origin)) problems.push(`request to ${request.url()}`);
    });
    await usePages(page);
    // Refused requests appear as errors, too.
    assert.deepEqual(problems.filter((text) => !text.startsWith("Failed to load resource")), []);
    if (folder) await takePictures(browser);
  } finally {
    await browser.close();
  }
})();
