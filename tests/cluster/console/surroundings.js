// The scenarios of browser.js for surroundings.rs: a split network, partitions, and an encrypted archive in S3.

const assert = require("node:assert");
const { UNTIL_COMPILED, helpers, onCluster, picture, searchHistoryUntil, setting } = require("./steps.js");

/** The console reaches all three nodes, but they do not all reach each other. */
async function splitNetwork(page) {
  const { open, press, node, see, verdict } = helpers(page);
  await onCluster("quorate", "cluster", "lead", "1");
  await node(1).filter({ hasText: "leader" }).waitFor();
  await verdict("The cluster is healthy");

  await onCluster("cut-off", "1");
  await verdict(/The cluster is unhealthy.*Node [23] leads, with 2 of 3 voters/);
  await node(1).locator(".badge.bad").getByText("cut off").waitFor();
  await picture(page, "cut-off");
  await open("Call");
  await page.getByRole("radio", { name: "Command" }).check();
  await page.getByRole("textbox", { name: /^add / }).fill("1");
  await press("Send");
  await page.locator("pre").getByText("1", { exact: true }).waitFor();

  // The next command leaves just after the last two nodes have lost each other.
  await page.getByRole("textbox", { name: /^add / }).fill("10");
  const cutOffFirst = async (route) => {
    await onCluster("cut-off", "2");
    await route.continue();
  };
  await page.route("**/command", cutOffFirst, { times: 1 });
  await press("Send");
  await page.locator("main").getByRole("alert").waitFor();
  await verdict("no leader");
  await picture(page, "split-network");
  for (const id of ["1", "2"]) await onCluster("rejoin", id);
  await verdict("The cluster is healthy");
  await press("Send");
  await page.locator("pre").getByText("11", { exact: true }).waitFor();
  await open("Data");
  await see(/^from node/);
  assert.equal(await page.getByText("No leader has confirmed this data.").count(), 0);
}

/** The template `partitioned` with two partitions. The first one owns alice, and the second one carol. */
async function partitions(page) {
  const { open, press, row, see, verdict, doubleClick, loseAnswer } = helpers(page);
  const menu = page.getByRole("combobox", { name: "Service" });
  const prepareDeposit = async (account) => {
    await open("Call");
    await page.getByRole("radio", { name: "Command" }).check();
    await page.getByLabel("command", { exact: true }).selectOption("deposit");
    await page.getByRole("textbox", { name: /^account / }).fill(account);
    await page.getByRole("textbox", { name: /^amount / }).fill("5");
  };
  for (const account of ["alice", "carol"]) await onCluster("quorate", "call", "open", `account=${account}`);
  await menu.waitFor();
  assert.deepEqual(await menu.getByRole("option").allTextContents(), ["bank 1 of 2", "bank 2 of 2"]);

  await prepareDeposit("carol");
  await press("Send");
  await page.getByRole("alert").filter({ hasText: "partition" }).waitFor();
  await picture(page, "wrong-partition");

  // A command without an answer belongs to its partition, and waits there.
  await prepareDeposit("alice");
  await loseAnswer("**/command");
  await press("Send");
  await see("The outcome is unknown");
  await menu.selectOption("bank 2 of 2");
  await page.waitForURL(/cluster=/);
  await verdict("1 of 1 voter");
  assert.equal(await page.getByText("The outcome is unknown").count(), 0);
  await prepareDeposit("carol");
  await doubleClick("Send");
  await see("services.toml --service bank --partition 2 call");
  await open("Data");
  await row(/^carol5$/).waitFor();
  assert.equal(await row("alice").count(), 0);

  await menu.selectOption("bank 1 of 2");
  await press("Ask again");
  await see("services.toml --service bank --partition 1 call");
  await press("Refresh");
  await row(/^alice5$/).waitFor();

  // A new row goes to the partition of its owner.
  await press("Add a row");
  await page.getByLabel("Key", { exact: true }).fill("erin");
  await page.getByLabel("JSON").fill("0");
  await loseAnswer("**/correction");
  await press("Add");
  await press("Ask again");
  await see(/balances erin was added, at log entry \d+ of partition 2/);
}

/** The other console lacks the private key. */
async function encryptedArchive(page) {
  const { open, press, row, dialog } = helpers(page);
  const openRow = async () => {
    await open("Data");
    await press("door", row("shut"));
  };
  for (const value of ["open", "shut"]) await onCluster("quorate", "call", "set", "key=door", `value=${value}`);
  await openRow();
  const change = dialog.getByRole("listitem").filter({ hasText: "Changed" });
  await searchHistoryUntil(page, change);
  assert.match((await change.locator("del, ins").allTextContents()).join(), /open.*,.*shut/);

  await page.goto(setting.otherAddress);
  await openRow();
  await press("Show the history");
  await dialog.getByRole("alert").filter({ hasText: "--key" }).waitFor(UNTIL_COMPILED);
  assert.equal(await dialog.getByText("No change was found.").count(), 0);
  await picture(page, "history-without-key");
}

module.exports = { encryptedArchive, partitions, splitNetwork };
