// The scenarios of browser.js in which an operator deals with an incident: `settings`, `migration` and `restartedLog`.

const assert = require("node:assert");
const { UNTIL_COMPILED, helpers, onCluster, picture, setting } = require("./steps.js");

const UNKNOWN = "The outcome is unknown";

/** Returns a list that grows with each POST request whose address ends with `path`. */
function recordPosts(page, path) {
  const posts = [];
  page.on("request", (request) => {
    if (request.method() === "POST" && request.url().endsWith(path)) posts.push(request.postDataJSON());
  });
  return posts;
}

async function pauseAndResume(page) {
  const { open, press, row, see, doubleClick, loseAnswer, dialog } = helpers(page);
  const posts = recordPosts(page, "/v1/pauses");
  await open("Functions");
  await doubleClick("Pause", row(/^add/));
  await picture(page, "pause");
  await loseAnswer("**/v1/pauses");
  await doubleClick("Pause", dialog);
  await press("Ask again");
  await see("The command add was paused.");
  await row(/^add paused/).waitFor();

  // The refusal of a call leads to the button that ends the pause.
  await open("Call");
  await page.getByRole("radio", { name: "Command" }).check();
  await page.getByRole("textbox", { name: /^add / }).fill("1");
  await press("Send");
  await open("Resume it on the page Functions");
  await row(/^add paused.*Resume$/).waitFor();
  await open("Cluster");
  await press("Resume", row(/^addcommand/));
  await press("Resume", dialog);
  await see("The command add was resumed.");
  await row(/^addcommand/).waitFor({ state: "detached" });

  // A colleague ends the pause before the operator asks again. The function must keep running.
  await open("Functions");
  await press("Pause", row(/^add/));
  await loseAnswer("**/v1/pauses");
  await press("Pause", dialog);
  await see(UNKNOWN);
  await onCluster("quorate", "module", "resume", "add");
  await press("Ask again");
  await see("Not in effect");
  await onCluster("quorate", "call", '{"add":1}');
  assert.deepEqual(posts.map(({ paused }) => paused), [true, false, true]);
}

async function changeLimits(page) {
  const { open, press, row, see, doubleClick, loseAnswer, dialog } = helpers(page);
  const posts = recordPosts(page, "/v1/limits");
  const value = dialog.getByLabel("New value");
  await open("Limits");
  await press("Change", row("memory-max"));
  assert.equal(await value.inputValue(), "64");
  for (const wrong of ["", "many", "2048"]) {
    await value.fill(wrong);
    await press("Change the limit");
    await dialog.getByRole("alert").filter({ hasText: "from 1 MiB to 1 GiB" }).waitFor();
  }
  await picture(page, "limit");
  await value.fill("0.125");
  await dialog.getByLabel("Unit").selectOption({ label: "GiB" });
  await loseAnswer("**/v1/limits");
  await doubleClick("Change the limit");
  await see(UNKNOWN);
  await press("Ask again");
  await see("memory-max was set to 128 MiB.");
  await row(/^memory-max128 MiB/).waitFor();

  // Only the node knows how the limits depend on each other.
  await press("Change", row("session-timeout-min"));
  await dialog.getByLabel("Unit").selectOption({ label: "h" });
  await value.fill("1");
  await page.keyboard.press("Enter");
  await page.getByRole("alert").filter({ hasText: "must not be larger than session-timeout" }).waitFor();

  // Asking again does not overwrite the later value of a colleague.
  await press("Change", row("sessions-max"));
  await value.fill("5 000");
  await loseAnswer("**/v1/limits");
  await press("Change the limit");
  await see(UNKNOWN);
  await onCluster("quorate", "limits", "set", "sessions-max=700");
  await press("Ask again");
  await see("Not in effect");
  await row(/^sessions-max700/).waitFor();
  const sent = [{ "memory-max": 2 ** 27 }, { "session-timeout-min": 3_600_000 }, { "sessions-max": 5000 }];
  assert.deepEqual(posts.map(({ set }) => set), sent);
}

/** A field cannot overwrite JSON that was written by hand. The suggested command names the cluster. */
async function writeJsonByHand(page) {
  const { open, press, see } = helpers(page);
  const field = page.getByRole("textbox", { name: /^add / });
  const json = page.locator("textarea");
  await open("Call");
  await page.getByRole("radio", { name: "Command" }).check();
  await field.fill("2");
  await json.fill('{ "add": 30 }');
  assert.ok(await field.isDisabled());
  await press("Send");
  await see(/^quorate --endpoints \S*tcp:\/\/127\.0\.0\.1:\d+\S* call '\{ "add": 30 \}'$/);
  await press("Discard my edits");
  assert.equal(await json.inputValue(), '{"add":2}');
  await field.fill("3");
  assert.equal(await json.inputValue(), '{"add":3}');
}

/** Scenario: with the module counter, an operator pauses a command, changes limits, and writes JSON. */
async function settings(page) {
  for (const use of [pauseAndResume, changeLimits, writeJsonByHand]) await use(page);
}

/** Scenario: the migration of `setting.module` never ends, so the operator aborts it. */
async function migration(page) {
  const { open, press, row, see, dialog } = helpers(page);
  const running = page.getByText(/The migration to \w+ runs, at step \d+/);
  const earlier = page.getByRole("region", { name: "Earlier changes" });
  // The check before the deployment would never end either.
  const withoutCheck = (route) => ({
    postData: JSON.stringify({ ...route.request().postDataJSON(), "skip-data-check": true }),
  });
  await page.route(/\/(check|activate)$/, (route) => route.continue(withoutCheck(route)));
  const deploy = async () => {
    await press("Deploy");
    await dialog.getByText("is converted from state version 1 to 2").waitFor(UNTIL_COMPILED);
    await press("Deploy", dialog);
    await running.waitFor();
  };
  const abortWith = async (button) => {
    await press(button);
    await press("Abort the migration", dialog);
    await see(/^The migration was aborted\. tally 1\.0\.0 \(\w+\) stays active\.$/);
    await running.waitFor({ state: "detached" });
  };
  await open("Modules");
  await page.getByLabel("Module").setInputFiles(setting.module);

  // The deployment's own request learns of the abort.
  await deploy();
  await picture(page, "migration");
  await abortWith("Abort …");
  await earlier.getByRole("alert").filter({ hasText: "the previous module stays active" }).waitFor();

  // This time, its connection breaks. Asking again must not start the aborted migration anew.
  const breakConnection = async (route) => {
    route.fetch(withoutCheck(route)).catch(() => {});
    await running.waitFor();
    await route.abort();
  };
  await page.route("**/activate", breakConnection, { times: 1 });
  await deploy();
  await see(UNKNOWN);
  await abortWith("Roll back");
  const posts = recordPosts(page, "/activate");
  await press("Ask again");
  await see("Not in effect");
  assert.deepEqual(posts, []);
  await row(/^tally 1\.0\.0.*active$/).waitFor();
}

/** Scenario: a node restarts while the page Logs is paused. No line of the module probe is lost, or shown twice. */
async function restartedLog(page) {
  const { open, row, verdict } = helpers(page);
  const overflow = () => onCluster("quorate-fails", "call", '{"number":1,"action":{"add":1}}');
  const panics = row("add with overflow");
  const onAllNodes = panics.filter({ hasText: "1, 2, 3" });
  const pause = page.getByRole("checkbox", { name: "Pause" });
  await onCluster("quorate", "call", '{"number":0,"action":{"add":18446744073709551615}}');
  await overflow();
  await open("Logs");
  await onAllNodes.waitFor();

  await pause.check();
  await onCluster("kill", "3");
  await verdict("node 3 does not answer");
  assert.doesNotMatch(await page.getByRole("region", { name: "Health" }).textContent(), /3 of 3 voters/);
  await onCluster("restart", "3");
  await verdict("The cluster is healthy");
  // The new process numbers its lines from 1, and now gets further than the old one.
  for (let calls = 0; calls < 3; calls += 1) await overflow();
  await pause.uncheck();
  await onAllNodes.nth(3).waitFor();
  assert.equal(await panics.count(), 4);

  // On a phone, the text of a line is on the screen.
  await page.setViewportSize({ width: 390, height: 860 });
  const { x, width } = await panics.first().locator("td.wide").boundingBox();
  assert.ok(x + width <= 390, `the text ends at ${x + width}`);
}

module.exports = { migration, restartedLog, settings };
