// The scenario `application` of browser.js: it uses the pages Data and Jobs with the module in clinic.ts.
// The cluster is secure, and the console has the identity `admin` and the archive of a running backup.
//
// `MARKUP` is a piece of HTML that the pages must show as text. It is the patient of the first visit, and also the
// key or payload of a note, a job and two timers. `picture` takes screenshots, if they are asked for.
// `onCluster("quorate", ...)` runs the CLI, and `UNTIL_COMPILED` is a long time limit.
//
// The text of a row has nothing between its cells. So the patterns below run the cells together.

const assert = require("node:assert");
const { MARKUP, UNTIL_COMPILED, helpers, onCluster, picture, searchHistoryUntil, setting } = require("./steps.js");

/** The amount of the first visit. A JavaScript number would round it, which the pages must not do. */
const U64_MAX = "18446744073709551615";

/** Returns the helpers of steps.js, and some for the page Data. */
function dataHelpers(page) {
  const general = helpers(page);
  const index = page.getByRole("combobox", { name: "Index" });
  const keys = page.locator("tbody .link");
  return {
    ...general,
    // Finds a dialog by its name: the side panel that shows a row (its drawer), or a form above that.
    named: (name) => page.getByRole("dialog", { name, exact: true }),
    alert: (text) => page.getByRole("alert").filter({ hasText: text }).waitFor(),
    openCollection: (name) => page.getByRole("button", { name: new RegExp(`^${name} \\d`) }).click(),
    async chooseIndex(name) {
      await index.selectOption(await index.getByRole("option", { name }).getAttribute("value"));
    },
    async search(value) {
      await page.getByRole("searchbox", { name: "Value", exact: true }).fill(value);
      await general.press("Search");
    },
    // Waits until the table has exactly the rows with these keys.
    async seeKeys(...wanted) {
      // First wait until there is no key beyond the wanted number.
      const surplusKey = keys.nth(wanted.length);
      await page.locator("tbody").filter({ hasNot: surplusKey }).waitFor();
      for (const [position, key] of wanted.entries()) {
        await keys.nth(position).getByText(key, { exact: true }).waitFor();
      }
    },
  };
}

/** The page opens on a table, which has columns and pages, and is read through its indexes. */
async function readRows(page) {
  const { open, press, row, see, chooseIndex, search, seeKeys } = dataHelpers(page);
  await open("Data");
  await row(MARKUP).filter({ hasText: U64_MAX }).waitFor();
  await page.getByRole("heading", { name: "visits", exact: true }).waitFor();
  for (const name of ["patient", "doctor", "code", "cents", "time", "remark"]) {
    await page.getByRole("columnheader", { name: new RegExp(`^${name}`) }).waitFor();
  }
  // Indexes and jobs are not listed as collections.
  assert.doesNotMatch(await page.getByRole("group", { name: "Collections" }).textContent(), /by-doctor|reminders/);
  await picture(page, "table");
  await press("Next page");
  await row("V-60").waitFor();
  await press("Previous page");
  await row(MARKUP).waitFor();

  await page.getByRole("combobox", { name: "Condition" }).selectOption("is between");
  await page.getByRole("searchbox", { name: "Last value" }).fill("12");
  // Spaces around a key do not count.
  await search(" 10 ");
  await seeKeys("10", "11", "12");
  await page.getByRole("combobox", { name: "Order" }).selectOption("descending");
  await seeKeys("12", "11", "10");
  await page.getByRole("combobox", { name: "Order" }).selectOption("ascending");

  // Only the first visit has doctor 9. A value of the wrong type gives an error.
  await chooseIndex("by-doctor");
  await search("9");
  await seeKeys("1");
  await search("nine");
  await page.getByRole("alert").waitFor();
  await chooseIndex("by-word");
  // The index has the words of the patients' names. `mul` finds Ann Müller, who has every fifth of the 60 visits.
  await search("mul");
  await seeKeys(...Array.from({ length: 12 }, (_, number) => String(5 * number + 5)));
  await picture(page, "index");
  // These characters have a meaning in a URL, so the page must escape them.
  await search("a&b #");
  await see("No row matches.");
  // The index takes a time as the table shows it: local, and without its fraction.
  await chooseIndex("by-time");
  const time = await row("V-7").locator("time").textContent();
  await search(time);
  await seeKeys("7");
  await chooseIndex("Key");

  // Each condition of the filter has an input of its own.
  const filters = page.getByRole("searchbox", { name: "Filter" });
  await filters.nth(0).fill("patient=Ann Müller");
  await filters.nth(1).fill("doctor=0");
  await press("Count");
  await seeKeys("15", "30", "45", "60");
  await page.getByText(/^4 rows at log entry/).waitFor();
  await filters.nth(1).fill("");
  await filters.nth(0).fill(`time=${time}`);
  await press("Search");
  await seeKeys("7");
  await filters.nth(0).fill("");
  await press("Search");
}

/** An operator changes a field. Wrong values are refused, and another change of the row is not overwritten. */
async function patchRow(page) {
  const { press, row, see, named, alert } = dataHelpers(page);
  const drawer = named("visits 1");
  const form = named("Edit visits 1");
  const field = (name) => form.getByRole("textbox", { name: new RegExp(`^${name} `) });
  await press("1", row(MARKUP));
  await press("Edit", drawer);

  // The page refuses invalid JSON, and the module refuses a string where it expects a number.
  await field("doctor").fill("seven");
  await press("Save", form);
  await alert("The field doctor is not JSON.");
  await field("doctor").fill('"seven"');
  await press("Save", form);
  await form.getByRole("alert").filter({ hasText: "doctor", hasNotText: "is not JSON" }).waitFor();
  await field("doctor").fill("9");

  // The index `by-code` is unique, and the second visit has this code.
  await field("code").fill('"V-2"');
  await press("Save", form);
  await form.getByRole("alert").filter({ hasText: "by-code" }).waitFor();
  await field("code").fill('"first"');

  // The page checks the cluster's health regularly, which must leave the input and the focus alone. So type all but
  // the last digit, wait for two checks, and type a 4 in place of the last 5. The amount is then one lower.
  await field("cents").fill(U64_MAX.slice(0, -1));
  for (let checks = 0; checks < 2; checks += 1) await page.waitForResponse(/\/status$/);
  await page.keyboard.type("4");
  assert.equal(await field("cents").inputValue(), "18446744073709551614");

  // Somebody else changes the doctor from 9 to 8 while the form is open. The form shows this, and keeps both changes.
  await onCluster("quorate", "call", "reassign", "visit=1", "doctor=8");
  await press("Save", form);
  await alert("The row has changed after you opened it");
  assert.deepEqual(await form.locator("del, ins").allTextContents(), ["9", "8"]);
  await picture(page, "conflict");
  await press("Continue with the new row", form);
  await press("Save", form);
  await see("visits 1 was changed");
  // Each field shows its name, its type and its value. The pattern skips the type, and finds the doctor 8.
  await drawer.locator(".record").filter({ hasText: /doctor\D*\d*8code.*18446744073709551614/ }).waitFor();
}

/** The history of the row names the operator. */
async function readHistory(page) {
  const { press, named } = dataHelpers(page);
  const drawer = named("visits 1");
  const correction = drawer.getByRole("listitem").filter({ hasText: /correction.*by admin/ });
  await searchHistoryUntil(page, correction);
  assert.deepEqual(await correction.locator("del, ins").allTextContents(), [U64_MAX, "18446744073709551614"]);
  await drawer.getByRole("listitem").filter({ hasText: "Created" }).filter({ hasText: MARKUP }).waitFor();
  await picture(page, "row");

  // The next correction repeats the search.
  await press("Edit", drawer);
  await page.getByRole("textbox", { name: /^doctor / }).fill("7");
  const searchedAgain = page.waitForResponse(/\/history\?/, UNTIL_COMPILED);
  await press("Save");
  await searchedAgain;
  await press("Close", drawer);
}

/** An operator adds a row, replaces it, and deletes it after a question. */
async function setAndDeleteRows(page) {
  const { press, row, see, doubleClick, loseAnswer, named, openCollection } = dataHelpers(page);
  await openCollection("notes");
  await press("Add a row");
  await page.getByLabel("Key", { exact: true }).fill("door");
  await page.getByLabel("JSON").fill('"is open"');

  // The first attempt adds the row, but its answer gets lost. The second attempt must count as a repeat and succeed,
  // instead of failing because the row exists.
  await loseAnswer("**/correction");
  await press("Add");
  await see("The outcome is unknown");
  await picture(page, "unknown-correction");
  await doubleClick("Add");
  await press("door", row("is open"));

  await press("Edit", named("notes door"));
  await page.getByLabel("JSON").fill('"is shut"');
  // The question about an unknown outcome stays after its dialog is closed.
  await loseAnswer("**/correction");
  await press("Save");
  await see("The outcome is unknown");
  await press("Cancel");
  await press("Close", named("notes door"));
  await press("Ask again");
  await see("It was applied at log entry");
  await row("is shut").waitFor();

  await press(MARKUP);
  const question = named(`Delete notes ${MARKUP}?`);
  await press("Delete");
  await picture(page, "delete");
  await press("Cancel", question);
  // The button ignores a click until it has learned that the question is closed.
  await page.locator("button[aria-busy]").first().waitFor({ state: "detached" });
  await press("Delete");
  await doubleClick("Delete the row", question);
  await see("This row does not exist any more.");
  await row(MARKUP).waitFor({ state: "detached" });
  await press("Close");
}

/** A string key that looks like a number is found by the title of its row, which has quotes. */
async function findQuotedKey(page) {
  const { press, see, named, search, seeKeys } = dataHelpers(page);
  await press("Add a row");
  await page.getByLabel("Key", { exact: true }).fill(" 42 ");
  await page.getByLabel("JSON").fill('"a number"');
  await press("Add");
  await see("notes 42 was added");
  await search('"42"');
  await seeKeys("42");
  await press("42");
  await press("Close", named('notes "42"'));
}

/** An operator replaces a single value, which has no key. */
async function editItem(page) {
  const { press, row, openCollection } = dataHelpers(page);
  await openCollection("greeting");
  await press("Open", row("Welcome"));
  await press("Edit");
  await page.getByLabel("JSON").fill('"Hello"');
  await press("Save");
  await row("Hello").waitFor();
  await press("Close");
}

/** A correction breaks invariants only after the operator has accepted each of them for this very input. */
async function breakInvariants(page) {
  const { press, row, see, doubleClick, loseAnswer, named } = dataHelpers(page);
  const form = named("Replace greeting");
  const goOn = form.getByRole("button", { name: "Save anyway" });
  const accepted = [];
  const tickNextObjection = async () => {
    const box = form.getByRole("checkbox", { checked: false });
    await box.waitFor();
    assert.ok(await goOn.isDisabled());
    accepted.push(await form.locator(".objections code").first().textContent());
    await box.click();
  };
  await press("Open", row("Hello"));
  await press("Edit");
  await form.getByRole("textbox").fill('"Hello!"');
  await press("Save", form);
  await tickNextObjection();
  await picture(page, "invariant");

  // The consent does not cover the new input, which breaks both invariants.
  await form.getByRole("textbox").fill('"Hello, hello, hello, hello!"');
  await goOn.click();
  await tickNextObjection();
  await goOn.click();
  await tickNextObjection();
  assert.deepEqual(accepted.slice(1).sort(), ["invariant greeting-is-calm", "invariant greeting-is-short"]);
  await loseAnswer("**/correction");
  await goOn.click();
  await see("The outcome is unknown");
  await doubleClick("Save", form);
  await see("greeting was changed");
  await row("hello, hello!").waitFor();
  await press("Close");
}

/** The page offers no corrections if the module forbids them for a collection. */
async function openReadOnlyCollection(page) {
  const { press, row, see, named, openCollection } = dataHelpers(page);
  await openCollection("receipts");
  await see(/^1 row · \d+ B · read-only$/);
  await press("1", row("250"));
  await named("receipts 1").locator(".record").waitFor();
  assert.equal(await page.getByRole("button", { name: /^(Add a row|Edit|Replace|Delete)$/ }).count(), 0);
  await press("Close");

  // The address remembers the collection.
  await page.reload();
  await page.getByRole("heading", { name: "receipts" }).waitFor();
  await page.goto(`${setting.address}#data/nothing`);
  await see('There is no collection "nothing".');
}

/** The page "Jobs" shows what waits, what runs and what has failed, and has the buttons to act on it. */
async function useJobs(page) {
  const { open, press, row, see, doubleClick, loseAnswer, dialog } = helpers(page);
  const rowIn = (name) => page.getByRole("region", { name, exact: true }).getByRole("row");
  // The page reads only on request.
  const refreshUntil = async (locator) => {
    for (let refreshes = 0; ; refreshes += 1) {
      await press("Refresh");
      await page.locator("button[aria-busy]").first().waitFor({ state: "detached" });
      if ((await locator.count()) > 0) return;
      assert.ok(refreshes < 200, `the page never shows ${locator}`);
      await page.waitForTimeout(200);
    }
  };
  await open("Jobs");
  await refreshUntil(page.getByRole("button", { name: "Failed in reminders: 1" }));
  await refreshUntil(rowIn("Failing timers and schedules").filter({ hasText: `cannot ring ${MARKUP}` }));
  await rowIn("Schedules").filter({ hasText: /new-year0 0 1 1 \*/ }).waitFor();
  await rowIn("Timers").filter({ hasText: "follow-ups" }).filter({ hasText: MARKUP }).waitFor();

  for (const name of ["new-year", "follow-ups"]) {
    await onCluster("quorate", "module", "pause", name);
    await press("Refresh");
    await row(new RegExp(`^${name}.*pausednot before the pause ends`)).waitFor();
  }

  await press("Resume", row(/^new-year/));
  await press("Resume", dialog);
  await row(/^new-year.*waiting/).waitFor();
  const alarm = rowIn("Failing timers and schedules").filter({ hasText: "alarms" });
  await press("Pause", alarm);
  await press("Pause", dialog);
  await alarm.filter({ hasText: /not before the pause ends.*Resume$/ }).waitFor();

  await row(/^invoices.*no worker/).waitFor();
  await press("Waiting in invoices: 1");
  await rowIn("Jobs").filter({ hasText: '{"visit":1}' }).waitFor();
  await refreshUntil(page.getByRole("button", { name: "Running in reminders: 1" }));
  await press("Running in reminders: 1");
  await rowIn("Jobs").filter({ hasText: "slow" }).waitFor();

  await press("Failed");
  const failed = rowIn("Jobs").filter({ hasText: MARKUP });
  // The cells are the error `exit code 1`, the number of attempts (1), and the buttons.
  await failed.filter({ hasText: /exit code 11Try again/ }).waitFor();
  await picture(page, "jobs");
  await press("Try again", failed);
  await picture(page, "try-again");
  await loseAnswer("**/correction");
  await doubleClick("Try again", dialog);
  await press("Ask again");
  await see("of reminders gets another attempt");
  // The second attempt fails with the same error, so the number of attempts becomes 2.
  await refreshUntil(failed.filter({ hasText: /exit code 12Try again/ }));

  // The module would refuse another attempt at a refund. The list learns of an answer that comes after the dialog.
  await refreshUntil(page.getByRole("button", { name: "Failed in refunds: 1" }));
  await press("Failed in refunds: 1");
  const refund = rowIn("Jobs").filter({ hasText: "visit 7" });
  await refund.filter({ hasText: /exit code 11Discard$/ }).waitFor();
  await see("The module does not let these jobs be tried again");
  await press("Discard", refund);
  await loseAnswer("**/correction");
  await doubleClick("Discard", dialog);
  await see("The outcome is unknown");
  await press("Cancel", dialog);
  await press("Ask again");
  await see("It was applied at log entry");
  await see("No job has failed.");
}

/** The error of a trapped call has the exception. A TypeScript module has no backtrace of numbered functions. */
async function findCauseOfTrap(page) {
  const { open, press, row } = helpers(page);
  await open("Call");
  await page.getByRole("radio", { name: "Command" }).check();
  await page.getByLabel("command", { exact: true }).selectOption("crash");
  await press("Send");
  await page.getByRole("alert").filter({ hasText: "the lights are out" }).waitFor();
  await open("Show this call on the page Logs");
  await row("the lights are out").first().waitFor();
  assert.equal(await row(/function \d+|cannot ring/).count(), 0);
}

/** A viewer gets an explanation instead of the data. The buttons that change the cluster are disabled. */
async function useAsViewer(page) {
  const { open, press, see } = helpers(page);
  await page.goto(setting.otherAddress);
  for (const name of ["Data", "Jobs"]) {
    await open(name);
    await page.getByRole("heading", { name, exact: true }).waitFor();
    await see("Your identity cannot open this page");
    assert.deepEqual(await page.locator("main button").allTextContents(), ["Refresh"]);
  }
  const alert = (text) => page.getByRole("alert").filter({ hasText: text }).waitFor();
  await page.getByRole("banner").getByText("read-only").waitFor();
  for (const [name, action] of [
    ["Cluster", "Drain"],
    ["Functions", "Pause"],
    ["Modules", "Deploy"],
    ["Sessions", "Close"],
    ["Limits", "Change"],
  ]) {
    await open(name);
    await page.getByRole("button", { name: action, exact: true }).first().waitFor();
    assert.equal(await page.locator("main button:enabled").count(), 0, name);
  }
  await open("Call");
  await page.getByRole("radio", { name: "Command" }).check();
  await page.getByLabel("command", { exact: true }).selectOption("fill");
  await press("Send");
  await alert("your identity may not send this");
  // The backticks of the hint mark code.
  await page.getByRole("alert").locator("code").getByText("quorate access list").waitFor();
  await picture(page, "viewer");
  await open("Logs");
  await see("cannot ring");
  assert.equal(await page.getByText(/The outcome is unknown|Lines may be missing/).count(), 0);
}

async function application(page) {
  await onCluster("quorate", "call", "fill", `markup=${MARKUP}`);
  await readRows(page);
  await patchRow(page);
  await readHistory(page);
  await setAndDeleteRows(page);
  await findQuotedKey(page);
  await editItem(page);
  await breakInvariants(page);
  await openReadOnlyCollection(page);
  await useJobs(page);
  await findCauseOfTrap(page);
  await useAsViewer(page);
}

module.exports = { application };
