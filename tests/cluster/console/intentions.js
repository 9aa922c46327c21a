// The scenarios `commands` and `changes` of browser.js: each intention has one effect, despite double clicks and lost
// answers. The corrections are in application.js.

const assert = require("node:assert");
const fs = require("node:fs");
const { DOUBLE_CLICK_MS, UNTIL_COMPILED, helpers, onCluster, picture, setting } = require("./steps.js");

const UNKNOWN = "The outcome is unknown";

/** Returns the helpers of steps.js, and some for the module counter on the page Call. */
function counterHelpers(page) {
  const general = helpers(page);
  const field = page.getByRole("textbox", { name: /^add / });
  return {
    ...general,
    field,
    earlier: page.getByRole("region", { name: "Earlier changes" }),
    async prepare(amount) {
      await general.open("Call");
      await page.getByRole("radio", { name: "Command" }).check();
      await page.getByLabel("command", { exact: true }).selectOption("add");
      await field.fill(String(amount));
    },
    // Waits for the answer on the page, and then compares it with the counter in the cluster.
    async seeTotal(total) {
      await page.locator("pre").getByText(String(total), { exact: true }).waitFor();
      await page.locator("button[aria-busy]").first().waitFor({ state: "detached" });
      const response = await fetch(`http://${setting.http}/v1/query`, {
        method: "POST",
        headers: { "content-type": "application/json" },
        body: "null",
      });
      assert.equal(await response.json(), total);
    },
  };
}

async function sendTwice(page) {
  const { press, see, doubleClick, dialog, field, prepare, seeTotal } = counterHelpers(page);
  await prepare(1);
  await doubleClick("Send");
  await seeTotal(1);
  await press("Send");
  await see("Not run again");
  await seeTotal(1);
  await picture(page, "command");

  await field.fill("10");
  await page.keyboard.press("Enter");
  await page.waitForTimeout(DOUBLE_CLICK_MS);
  await page.keyboard.press("Enter");
  await seeTotal(11);

  // A second run needs the answer to a question, which a double click does not give.
  await doubleClick("Run it once more …");
  await picture(page, "once-more");
  await doubleClick("Run it once more", dialog);
  await seeTotal(21);
}

async function loseAnswers(page) {
  const { open, press, see, doubleClick, loseAnswer, earlier, field, prepare, seeTotal } = counterHelpers(page);
  const sendAndLose = async (amount) => {
    await field.fill(String(amount));
    await loseAnswer("**/command");
    await press("Send");
    await see(UNKNOWN);
  };
  await sendAndLose(100);
  await picture(page, "unknown");
  await press("Send");
  await seeTotal(121);

  // The refusal of a repeat says nothing about the first attempt.
  await sendAndLose(200);
  const error = { code: "no-leader", message: "found no leader in time" };
  await page.route("**/command", (route) => route.fulfill({ status: 502, json: { error } }), { times: 1 });
  await press("Ask again");
  await page.locator(".notice").filter({ hasText: UNKNOWN }).getByText(error.message).waitFor();
  await doubleClick("Ask again");
  await seeTotal(321);

  // The command stays the same on another page, and after a reload.
  await sendAndLose(1000);
  await open("Limits");
  await earlier.getByText('{"add":1000}', { exact: true }).waitFor();
  await picture(page, "unknown-elsewhere");
  await page.reload();
  await earlier.getByText(UNKNOWN).waitFor();
  await prepare(1000);
  await press("Send");
  await seeTotal(1321);

  // A request that never arrived runs at the repeat.
  await field.fill("2000");
  await page.route("**/command", (route) => route.abort(), { times: 1 });
  await press("Send");
  await press("Ask again");
  await seeTotal(3321);

  // After an hour, the cluster would take the repeat for a new command.
  await sendAndLose(4000);
  await page.clock.setSystemTime(Date.now() + 3_600_000);
  await press("Ask again");
  await see("It is too late to ask again.");
}

/** Continues after `loseAnswers`, whose last command has added 4000. */
async function sendAgainLater(page) {
  const { open, press, see, loseAnswer, dialog, prepare, seeTotal } = counterHelpers(page);
  await page.clock.setSystemTime(Date.now());
  await press("Dismiss");

  // The answer arrives on a page that has not sent the command.
  await prepare(10_000);
  await loseAnswer("**/command");
  await press("Send");
  await see(UNKNOWN);
  await page.reload();
  await prepare(10_000);
  await press("Ask again");
  await seeTotal(17_321);
  await press("Send");
  await see("Not run again");
  await seeTotal(17_321);

  // The command is remembered on other pages, and in another spelling.
  await open("Limits");
  await prepare(10_000);
  await page.locator("textarea").fill('{ "add": 1e4 }');
  await press("Send");
  await see("Not run again");
  await press("Run it once more …");
  await press("Run it once more", dialog);
  await seeTotal(27_321);
  assert.equal(await page.getByText("Not run again").count(), 0);
}

async function commands(page) {
  await sendTwice(page);
  await loseAnswers(page);
  await sendAgainLater(page);
}

/**
 * Confirms a change with a double click, loses its answer, and asks again. `request` matches the address of the change.
 */
async function confirmAndLose(page, { action, request, result }) {
  const { press, see, doubleClick, loseAnswer, dialog } = helpers(page);
  await dialog.waitFor(UNTIL_COMPILED);
  await loseAnswer(request);
  await doubleClick(action, dialog);
  await see(UNKNOWN, UNTIL_COMPILED);
  assert.equal(await dialog.count(), 0);
  await press("Ask again");
  await see(result, UNTIL_COMPILED);
}

async function changeNodes(page) {
  const { doubleClick, node, verdict } = helpers(page);
  await onCluster("quorate", "cluster", "lead", "1");
  await node(1).filter({ hasText: "leader" }).waitFor();
  await doubleClick("Lead", node(2));
  await confirmAndLose(page, { action: "Move the leader", request: "**/lead", result: "has moved to node 2" });
  await node(2).filter({ hasText: "leader" }).waitFor();
  await doubleClick("Drain", node(3));
  await confirmAndLose(page, { action: "Drain", request: "**/drain", result: "Node 3 was drained." });
  await verdict("node 3: drained");
  await doubleClick("End drain", node(3));
  await confirmAndLose(page, { action: "End the drain", request: "**/drain", result: "of node 3 has ended" });
}

async function closeSession(page) {
  const { open, doubleClick, row } = helpers(page);
  for (const role of ["first", "second"]) await onCluster("quorate", "session", "new", "--capability", `role=${role}`);
  await open("Sessions");
  await row("role=second").waitFor();
  await doubleClick("Close", row("role=first"));
  await confirmAndLose(page, { action: "Close the session", request: "**/close", result: /^Session \w+ has ended/ });
  await row("role=first").waitFor({ state: "detached" });
  await row("role=second").waitFor();
}

async function changeModule(page) {
  const { open, doubleClick, row } = helpers(page);
  // An empty custom section makes the module another version.
  const buffer = Buffer.concat([fs.readFileSync(setting.module), Buffer.from("\0\x05\x04test")]);
  await open("Modules");
  await page.getByLabel("Module").setInputFiles({ name: "kv.wasm", mimeType: "application/wasm", buffer });
  for (const action of ["Deploy", "Roll back"]) {
    await doubleClick(action);
    await confirmAndLose(page, { action, request: "**/activate", result: "is active, as of log entry" });
  }
  // The history has the first module, the deployment and the rollback.
  await row(/yes.*active/).waitFor();
  assert.equal(await row("kv 0.1.0").count(), 3);
}

/** The second click of a double click does not answer the question that the first one has opened. */
async function clickThroughQuestion(page) {
  const { open, press, node, dialog } = helpers(page);
  await open("Cluster");
  await press("Drain", node(1));
  await dialog.getByRole("button", { name: "Drain" }).hover();
  await page.mouse.down({ clickCount: 2 });
  await page.mouse.up({ clickCount: 2 });
  assert.equal(await page.locator("dialog[open]").count(), 1);
  // The browser's Back button cancels the question.
  await page.goBack();
  await dialog.waitFor({ state: "detached" });
}

async function changes(page) {
  for (const use of [changeNodes, closeSession, changeModule, clickThroughQuestion]) await use(page);
}

module.exports = { changes, commands };
