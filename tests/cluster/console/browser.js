// Uses the console in Chromium: node browser.js SCENARIO SETTING. console.rs starts it.
// SCENARIO is one of the names in `SCENARIOS`.
// SETTING is JSON with the console's address and process id, the HTTP address of a node, and the file of the module.
// If QUORATE_PICTURES names a directory, it also takes pictures in both colour schemes and on a phone.
//
// The text of a table row has nothing between its cells, so a pattern such as `/memory-max64 MiB/` spans two cells.
// `verdict` waits for a text in the summary of the cluster's health. `MARKUP` is HTML that must be shown as text.
// `onCluster` asks console.rs to run the CLI, or to kill, restart, pause or resume a node. `UNTIL_COMPILED` is a long
// time limit, for steps that compile a module.

const assert = require("node:assert");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const { chromium } = require("playwright-core");
const { application } = require("./application.js");
const incidents = require("./incidents.js");
const intentions = require("./intentions.js");
const surroundings = require("./surroundings.js");
const { MARKUP, UNTIL_COMPILED, confirmations, helpers, onCluster, picture, setting } = require("./steps.js");

const { address, consoleProcess, http, module: moduleFile } = setting;

/** Returns the options of `fetch` for a POST request with JSON. */
const jsonPost = (body) => ({
  method: "POST",
  headers: { "content-type": "application/json" },
  body: JSON.stringify(body),
});

/** The page "Cluster" shows the nodes, moves the leader, drains a node (keeps it from leading), and draws charts. */
async function useCluster(page) {
  const { press, row, node, see, verdict, dialog } = helpers(page);
  await verdict(/The cluster is healthy.*survives the loss of 1 voter/);
  // The row of each node shows its addresses, its version, and the used and free space on its disk.
  for (const id of [1, 2, 3]) {
    await node(id).filter({ hasText: /127\.0\.0\.1:\d+raft :\d+, admin :\d+\d\.\d.* used.* free/ }).waitFor();
  }
  await onCluster("quorate", "cluster", "lead", "1");
  await node(1).filter({ hasText: "leader" }).waitFor();
  await press("Lead", node(2));
  await press("Move the leader", dialog);
  await row(/Node 2 leads in term/).first().waitFor();
  await press("Drain", node(3));
  await press("Drain", dialog);
  await verdict("node 3: drained");
  await press("End drain", node(3));
  await press("End the drain", dialog);
  await page.getByText("node 3: drained").waitFor({ state: "detached" });

  // Send commands until the chart shows their latency. The chart must have a unit and a time axis.
  const latency = page.getByRole("figure", { name: "Latency of commands" });
  for (let number = 0; !/median \d/.test(await latency.textContent()); number += 1) {
    assert.ok(number < 500, "the chart shows no latency");
    await fetch(`http://${http}/v1/call/delete`, jsonPost({ key: "nothing" }));
    await page.waitForTimeout(100);
  }
  assert.match(await latency.textContent(), /Latency of commands ms.*\d\d:\d\d/);
  await picture(page, "cluster");

  // The change of the leader is still shown after a reload.
  await page.reload();
  await see(/Node 2 leads in term/);
}

/** The page "Call" builds forms from the schema, and sends commands and queries. */
async function useCall(page) {
  const { open, press, see } = helpers(page);
  await open("Call");
  await page.getByRole("radio", { name: "Command" }).check();
  await page.getByLabel("command", { exact: true }).selectOption("set");
  await see('Returns "done"');
  await page.getByRole("textbox", { name: /^key / }).fill("a");
  await page.getByRole("textbox", { name: /^value / }).fill(MARKUP);
  await press("Send");
  await see("at log entry");

  // The form shows the fields in the order in which the module declares them, although all are optional.
  await page.getByRole("radio", { name: "Query" }).check();
  await page.getByLabel("query", { exact: true }).selectOption("range");
  assert.equal(await page.getByText("at log entry").count(), 0, "the answer of another function is gone");
  // This text is from the module's description of the query.
  await see("up to RANGE_ENTRIES_MAX.");
  const labels = await page.locator(".fields label").allTextContents();
  assert.deepEqual(labels.map((label) => label.split(" ")[0]), ["start", "end", "limit"]);
  // The inputs line up.
  const lefts = await page.locator(".fields input").evaluateAll((inputs) => inputs.map((input) => input.offsetLeft));
  assert.equal(new Set(lefts).size, 1);
  await page.getByRole("textbox", { name: /^limit / }).fill("5");
  await page.keyboard.press("Enter");
  await see(" query '{\"range\":{\"limit\":5}}'");
  const range = { entries: [{ key: "a", value: MARKUP }], more: false };
  assert.equal(await page.locator("pre").first().textContent(), JSON.stringify({ range }, null, 2));
  await picture(page, "call");

  // An invalid input is reported. The form must not send the last valid value instead.
  for (const [input, message] of [
    ["5x", "The field limit is not JSON."],
    ['"5"', "The field limit needs the type integer."],
    ["-5", "The field limit needs at least 0."],
  ]) {
    await page.getByRole("textbox", { name: /^limit / }).fill(input);
    await press("Send");
    await page.getByRole("alert").filter({ hasText: message }).waitFor();
  }

  // Indenting JSON keeps large integers, the order of the fields, and punctuation inside strings.
  const indented = await page.evaluate(async (text) => (await import("/format.js")).indented(text),
    '{"b":18446744073709551615,"1":[],"a":"{\\",:"}');
  assert.equal(indented, '{\n  "b": 18446744073709551615,\n  "1": [],\n  "a": "{\\",:"\n}');
}

/** The page "Data" shows the keys and values of a collection in pages, and searches them by prefix. */
async function useData(page) {
  const { open, press, row, see, dialog } = helpers(page);
  const long = JSON.stringify({ text: "x".repeat(300), end: true });
  for (let number = 100; number < 210; number += 1) {
    const body = { key: `user/${number}`, value: number === 209 ? long : `{"number":${number}}` };
    assert.ok((await fetch(`http://${http}/v1/call/set`, jsonPost(body))).ok);
  }
  await open("Data");
  // The collection `values` has these 110 keys, and the one that `useCall` has set.
  await press(/^values 111 · [\d.]+ KiB$/);
  // A page has 50 rows. The first begins with the key `a`, whose value is `MARKUP`, and the third has the last 11.
  await row(MARKUP).waitFor();
  await press("Next page");
  await row("user/150").waitFor();
  await press("Next page");
  await row("user/209").waitFor();
  await picture(page, "data");
  await press("user/209");
  assert.equal(await dialog.locator("pre").textContent(), JSON.stringify(JSON.parse(long), null, 2));
  await press("Close", dialog);
  await press("Previous page");
  await row("user/150").waitFor();
  await page.getByRole("searchbox").fill("user/20");
  await page.keyboard.press("Enter");
  await row("user/200").waitFor();
  // The prefix matches `user/200` to `user/209`.
  assert.equal(await row("user/").count(), 10);
  // These characters have a meaning in a URL, so the page must escape them.
  await page.getByRole("searchbox").fill("a&b #");
  await press("Search");
  await see("No row matches.");
}

/** The page "Functions" shows the calls, errors and times of each function of the module. */
async function useFunctions(page) {
  const { open, row } = helpers(page);
  await open("Functions");
  // `useCall` and `useData` have sent 111 commands. Each counts once, although three nodes have applied it.
  await row(/^set.*111 calls/).waitFor();
  // This command fails, because its key is too long.
  await fetch(`http://${http}/v1/call/set`, jsonPost({ key: "long".repeat(100), value: "" }));
  await row(/^set.*112 calls.*1 error.*\d ms.*\d ms.*\d msPause$/).locator(".badge.warning").waitFor();
  await row(/^range.*1 call/).waitFor();
  // A function that nobody has called has only zeros, and dashes for its times.
  await row(/^unwatch0+–+Pause$/).waitFor();
  // Each call was counted under the name of its function.
  assert.equal(await row("(other)").count(), 0);
  // In a cluster without identities, clients have no names.
  await row(/^\(anonymous\).*\d s/).waitFor();

  await onCluster("quorate", "module", "pause", "delete");
  await row(/^delete paused/).waitFor();
  await picture(page, "functions");
  await open("Cluster");
  await row(/^deletecommand/).waitFor();
  await onCluster("quorate", "module", "resume", "delete");
  await row(/^deletecommand/).waitFor({ state: "detached" });
}

/** The page "Modules" tries a module in a dry run, deploys it, and rolls it back. */
async function useModules(page) {
  const { open, press, row, see, dialog } = helpers(page);
  const code = fs.readFileSync(moduleFile);
  const choose = (buffer) =>
    page.getByLabel("Module").setInputFiles({ name: "kv.wasm", mimeType: "application/wasm", buffer });
  await open("Modules");
  const originalHash = await row("active").locator("code").textContent();

  // Send a query whose key is too long. Then try a version with a different message for that error. The dry run
  // repeats the query, and must show the difference.
  await fetch(`http://${http}/v1/query/get`, jsonPost({ key: MARKUP.repeat(10) }));
  await choose(Buffer.from(code.toString("latin1").replaceAll(" are allowed", " are welcome"), "latin1"));
  await press("Dry run");
  await see(/^The dry run /, UNTIL_COMPILED);
  await see("The dry run has failed");
  await see(/The new module gives .* different answer/);
  assert.deepEqual(await row(MARKUP).locator("del, ins").allTextContents(), ["allowed", "welcome"]);
  await picture(page, "dry-run");

  // Append an empty custom section named `test`. The module behaves as before, but counts as another version.
  await choose(Buffer.concat([code, Buffer.from("\0\x05\x04test")]));
  await press("Dry run");
  await see(/The dry run (has passed|found no problem)/, UNTIL_COMPILED);
  await press("Deploy");
  await dialog.waitFor(UNTIL_COMPILED);
  const activation = page.waitForRequest(/\/activate$/);
  await press("Deploy", dialog);
  // The user has seen no objection, so the request accepts none.
  assert.deepEqual((await activation).postDataJSON().accept, []);
  await see("is active, as of log entry", UNTIL_COMPILED);

  // Cancel the first rollback. Start the second from the module's row in the history, and confirm it.
  const question = page.getByRole("dialog", { name: `Roll back to kv 0.1.0 (${originalHash})?` });
  await press("Roll back");
  await question.waitFor(UNTIL_COMPILED);
  await picture(page, "rollback");
  await press("Cancel", question);
  await see("Nothing was changed.");
  await press("Return to it");
  await press("Roll back", question);
  await see(`kv 0.1.0 (${originalHash}) is active`, UNTIL_COMPILED);
  // The history now lists the original module twice.
  await row(originalHash).nth(1).waitFor();

  // The question says so if a module cannot check the data.
  const withoutCheck = code.toString("latin1").replaceAll("quorate_check_data", "renamed_check_data");
  await choose(Buffer.from(withoutCheck, "latin1"));
  await press("Deploy");
  await dialog.getByText("the stored data was not checked").waitFor(UNTIL_COMPILED);
  await press("Cancel", dialog);
  await see("Nothing was changed.");

  await choose(Buffer.from(code.toString("latin1").replaceAll('"version":"0.1.0"', '"version":"0.0.9"'), "latin1"));
  await press("Deploy");
  await dialog.getByLabel("0.0.9 is older than the active 0.1.0").waitFor(UNTIL_COMPILED);
  await press("Cancel", dialog);
  await see("Nothing was changed.");
}

/** The module's file is built again after the user has chosen it. Then somebody else deploys it during a call. */
async function useRebuiltModule(page) {
  const { open, press, see } = helpers(page);
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), "quorate-console-"));
  const file = path.join(directory, "kv.wasm");
  fs.copyFileSync(moduleFile, file);
  fs.utimesSync(file, 0, 1000);
  await page.getByLabel("Module").setInputFiles(file);
  fs.appendFileSync(file, "\0\x06\x05later");
  await press("Deploy");
  await see("kv.wasm has changed or moved since you chose it");

  await open("Call");
  await page.getByRole("radio", { name: "Command" }).check();
  await page.getByLabel("command", { exact: true }).selectOption("set");
  await page.getByRole("textbox", { name: /^key / }).fill("ha");
  await onCluster("quorate", "module", "deploy", file, "--yes", "--timeout", "300s");
  fs.rmSync(directory, { recursive: true });
  await see("Another module has become active.");
  await page.keyboard.type("lf");
  assert.equal(await page.getByLabel("JSON").inputValue(), '{"set":{"key":"half","value":""}}');
  await picture(page, "call-after-deployment");
}

/** The page "Sessions" lists, searches and closes sessions. */
async function useSessions(page) {
  const { open, press, row, see, dialog } = helpers(page);
  await open("Sessions");
  await see("No client has a session.");
  await onCluster("quorate", "session", "new", "--capability", "role=billing", "--capability", "zone=b");
  await onCluster("quorate", "session", "new", "--capability", `role=${MARKUP}`);
  await row(`role=${MARKUP}`).waitFor();
  await picture(page, "sessions");
  // The search ignores case, and takes several words.
  await page.getByRole("searchbox").fill("BILL zone");
  await row(MARKUP).waitFor({ state: "detached" });
  await press("Close", row("role=billing"));
  await press("Close the session", dialog.filter({ hasText: "role=billing" }));
  await see("No session matches.");
}

/** Scenario: the page of clients follows a revocation, and says when its list may be out of date. */
async function clients(page) {
  const { open, row, see } = helpers(page);
  await open("Clients");
  // The cells are the client's name, its rights, and where it is listed.
  await row(/billingcommand,queryfile/).waitFor();
  await see("No name was revoked.");
  await onCluster("quorate", "access", "revoke", "billing");
  await row("billing").waitFor({ state: "detached" });
  await see(/^billing$/);
  await picture(page, "clients");

  // Without a majority, the page still shows the revoked name, but with a warning.
  for (const id of ["1", "2"]) await onCluster("kill", id);
  await see("this list may be old");
  await see(/^billing$/);
}

/** Scenario: uses each page of a healthy cluster with the module kv. */
async function pages(page) {
  const { open, row, see } = helpers(page);
  for (const use of [useCluster, useCall, useData, useFunctions, useModules, useRebuiltModule, useSessions]) {
    await use(page);
  }
  await open("Clients");
  await see("This cluster has no identities");
  await open("Limits");
  await row(/memory-max64 MiB/).waitFor();
  await onCluster("quorate", "limits", "set", "session-timeout-max=3630s");
  await row(/session-timeout-max1 h 30 s/).waitFor();
  await picture(page, "limits");
}

/** The page "Logs" shows a panic of the module probe, with one row for all three nodes, and with its backtrace. */
async function useLogs(page) {
  const { open, press, row, see } = helpers(page);
  // Make the module panic at an overflow. Its command type is a struct and not an enum, so there is no command to select.
  await onCluster("quorate", "call", '{"number":0,"action":{"add":18446744073709551615}}');
  await open("Call");
  await page.getByRole("radio", { name: "Command" }).check();
  await page.getByRole("textbox", { name: /^number / }).fill("1");
  await page.getByRole("textbox", { name: /^action / }).fill('{"add":1}');
  await press("Send");
  await page.getByRole("alert").filter({ hasText: /trap.*add with overflow/s }).waitFor();
  await picture(page, "trap");

  await open("Show this call on the page Logs");
  await page.getByRole("heading", { name: "Log of the module" }).waitFor();
  assert.match(await page.getByRole("searchbox").inputValue(), /request=\d+$/);
  // The row has the time, the log entry, the three nodes, the message, and its place in the source.
  const panic = row(/^\d{4}-\d\d-\d\d [\d:.]+\d:\d+1, 2, 3.*add with overflowat .*lib\.rs:\d+/);
  await panic.waitFor();
  await page.getByText("Backtrace:", { exact: true }).click();
  // The names must be demangled. A mangled name starts with `_ZN`.
  const functions = await page.locator(".backtrace li").allTextContents();
  assert.ok(functions.length > 1 && functions.every((name) => !name.startsWith("_ZN")), functions.join());
  await picture(page, "logs");
  await page.getByRole("searchbox").fill("nothing has this");
  await see("No line matches.");
  // The search ignores case. It finds the line about the call, and keeps the panic of that call.
  await page.getByRole("searchbox").fill("FAILED: OUTCOME");
  await panic.waitFor();
}

/**
 * Pauses node 1, which leads. The page "Sessions" asks the leader, so its request hangs. Yet the health must change.
 */
async function pauseLeader(page) {
  const { open, verdict } = helpers(page);
  await open("Sessions");
  await onCluster("pause", "1");
  await verdict("node 1 does not answer");
  await onCluster("resume", "1");
  await verdict("The cluster is healthy");
}

/** The pages name a dead node. */
async function loseOneNode(page) {
  const { open, row, node, see, verdict } = helpers(page);
  await onCluster("kill", "3");
  await verdict(/The cluster is unhealthy.*2 of 3 voters\. The next failure stops the cluster/);
  await open("Logs");
  await see("no answer from node 3");
  await open("Functions");
  await see("The numbers lack node 3.");
  await open("Cluster");
  await node(3).filter({ hasText: /no answer.*last seen.*127\.0\.0\.1/ }).waitFor();
  await row("Node 3: no answer").waitFor();
  await picture(page, "one-dead");
}

/** After a second node has died, the pages warn, but still show the data and the modules. */
async function loseMajority(page) {
  const { open, row, node, see, verdict } = helpers(page);
  await onCluster("kill", "2");
  await verdict(/No leader answers.*no majority/s);
  await node(1).filter({ hasText: "no leader" }).waitFor();
  assert.match(await page.title(), /^No leader/);
  assert.equal(await page.locator(".badge.good").count(), 0);
  await picture(page, "no-majority");
  await open("Data");
  await see("No leader has confirmed this data.");
  await picture(page, "no-majority-data");
  await open("Modules");
  await row("probe").waitFor();
  await open("Cluster");
}

/** The last node dies, and then all nodes return. */
async function restartAllNodes(page) {
  const { row, verdict } = helpers(page);
  await onCluster("kill", "1");
  await verdict("The health is unknown");
  for (const id of ["1", "2", "3"]) await onCluster("restart", id);
  await verdict("The cluster is healthy");
  await row("Node 3 has restarted").waitFor();
}

/** Pauses the console's own process, and then kills it. The page must not keep showing a healthy cluster. */
async function loseConsole(page) {
  const { node, verdict } = helpers(page);
  for (const [signal, reason] of [
    ["SIGSTOP", "takes longer than usual"],
    ["SIGKILL", "quorate console does not answer"],
  ]) {
    process.kill(consoleProcess, signal);
    await verdict(new RegExp(`The health is unknown.*${reason}`));
    await node(1).filter({ hasText: "unknown" }).waitFor();
    assert.equal(await page.locator(".badge.good").count(), 0);
  }
  await picture(page, "no-contact");
}

/** Scenario: the nodes fail one after another, and at last the console itself. The pages must show each failure. */
async function incident(page) {
  const { open, verdict } = helpers(page);
  await useLogs(page);
  await onCluster("quorate", "cluster", "lead", "1");
  await open("Cluster");
  await verdict("The cluster is healthy");

  await pauseLeader(page);
  await loseOneNode(page);
  await loseMajority(page);
  await restartAllNodes(page);
  await loseConsole(page);
}

/** Scenario: the console was given only the endpoint of node 1. It stays in contact while any node answers. */
async function contact(page) {
  const { open, press, node, see, verdict } = helpers(page);
  await onCluster("quorate", "cluster", "lead", "1");
  await verdict("The cluster is healthy");

  // A paused node accepts connections, but answers nothing.
  await onCluster("pause", "1");
  await verdict(/Node [23] leads.*node 1 does not answer/);
  await onCluster("resume", "1");
  await verdict("The cluster is healthy");

  // Without node 1, a reloaded page still shows the health, sends commands, and reads the data.
  await onCluster("kill", "1");
  await page.reload();
  await verdict(/Node [23] leads, with 2 of 3 voters/);
  await open("Call");
  await page.getByRole("radio", { name: "Command" }).check();
  await page.getByLabel("command", { exact: true }).selectOption("set");
  await page.getByRole("textbox", { name: /^key / }).fill("a");
  await page.getByRole("textbox", { name: /^value / }).fill("without node 1");
  await press("Send");
  await see("at log entry");
  await open("Data");
  await see("without node 1");

  // The console still reaches node 3, but must report that the majority is gone.
  await open("Cluster");
  await onCluster("kill", "2");
  await verdict(/No leader answers.*no majority: 1 of 3 voters answer/s);
  await node(3).filter({ hasText: "no leader" }).waitFor();
  await onCluster("kill", "3");
  await verdict("The health is unknown");
  for (const id of ["2", "3"]) await onCluster("restart", id);
  await verdict(/Node [23] leads, with 2 of 3 voters/);
}

/** Scenario: the menu switches between the services that `add_services` in console.rs sets up. */
async function services(page) {
  const { open, press, see, verdict } = helpers(page);
  const menu = page.getByRole("combobox", { name: "Service" });
  // Queries the key `a` on the page "Call", checks that the query goes to `service`, and returns the answer.
  const get = async (service) => {
    await page.getByLabel("query", { exact: true }).selectOption("get");
    await page.getByRole("textbox", { name: /^key / }).fill("a");
    await press("Send");
    // Only `orders` has an identity.
    await see(new RegExp(`^quorate --services /\\S+ --service ${service}( --identity /\\S+)? query`));
    assert.equal(await menu.inputValue(), service);
    return page.locator("pre").first().textContent();
  };

  // The console starts with `orders`, which alone has the key.
  await onCluster("quorate", "call", "set", "key=a", "value=ordered");
  await verdict("3 of 3 voters");
  await menu.waitFor();
  assert.deepEqual(await menu.getByRole("option").allTextContents(), ["orders", "billing", "locked"]);
  await picture(page, "services");
  await open("Call");
  assert.match(await get("orders"), /ordered/);

  // Another service has other data. The browser's history leads back.
  await menu.selectOption("billing");
  await verdict("1 of 1 voter");
  assert.doesNotMatch(await get("billing"), /ordered/);
  await page.goBack();
  await verdict("3 of 3 voters");
  assert.match(await get("orders"), /ordered/);

  // A missing identity and an unknown name are reported, and the menu still works.
  await menu.selectOption("locked");
  await verdict(/The health is unknown.*no-such-identity/);
  await page.goto(`${address}&cluster=nobody`);
  await verdict(/The health is unknown.*no cluster "nobody"/);
  await menu.selectOption("orders");
  await verdict("3 of 3 voters");
}

/** Returns a list that grows with each alert box, each error of a script, and each unexpected request of the page. */
function collectProblems(page) {
  const problems = [];
  page.on("dialog", (dialog) => problems.push(`dialog ${dialog.message()}`));
  page.on("pageerror", (error) => problems.push(error.message));
  page.on("console", (message) => {
    if (message.type() === "error") problems.push(message.text());
  });
  const origins = [address, setting.otherAddress ?? address].map((text) => new URL(text).origin);
  page.on("request", (request) => {
    // `MARKUP` has an image with the address `x`. So a request for `/x` means that it was shown as HTML.
    const { origin, pathname } = new URL(request.url());
    const isExpected = origins.includes(origin) && pathname !== "/x";
    if (!isExpected) problems.push(`request to ${request.url()}`);
  });
  return problems;
}

const SCENARIOS = { pages, application, clients, incident, contact, services, ...incidents, ...intentions, ...surroundings };

(async () => {
  const candidates = process.env.PATH.split(path.delimiter).map((directory) => path.join(directory, "chromium"));
  const browser = await chromium.launch({ executablePath: candidates.find(fs.existsSync) });
  try {
    // The pages show local times, which must differ from UTC here.
    const page = await browser.newPage({ timezoneId: "Asia/Kolkata" });
    page.setDefaultTimeout(90_000);
    const problems = collectProblems(page);
    await page.goto(address);
    await SCENARIOS[process.argv[2]](page).catch(async (error) => {
      console.error(problems, await page.locator("body").innerText());
      throw error;
    });
    // Chromium also logs an error for each failed request. The scenarios cause those on purpose.
    assert.deepEqual(problems.filter((text) => !text.startsWith("Failed to load resource")), []);
  } finally {
    await browser.close();
    // Stop reading the answers of console.rs, so that the process can end.
    confirmations.close();
  }
})();
