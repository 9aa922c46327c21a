// Twenty buyers compete for ten seats of the template `shop`, in Chromium, while the leader and the worker are
// killed.
//
// The test runs the whole template: its module on three nodes, its page, and its worker, which charges a fake
// payment provider. Each seat must be sold once, each order charged once, and every page must end up showing the
// real data. The page for the staff must show the same sales, and find the orders.
//
// nodes.js says how to run this script. If QUORATE_PICTURES names a directory, it also takes screenshots.

const assert = require("node:assert");
const { createHmac } = require("node:crypto");
const { readFileSync } = require("node:fs");
const { resolve } = require("node:path");
const { json } = require("node:stream/consumers");
const { listen, picture, press, run, see, servePage, startProvider, withBrowser } = require("./browser.js");
const { enterProject, freePorts, quorate, start, startNodes, waitFor } = require("./nodes.js");
const { relay } = require("./relay.js");

/** The audience of the users' tokens. */
const RESOURCE = "https://shop.example";
/** The lifetime of the users' tokens. */
const TOKEN_SECONDS = 60;
const BUYERS = 20;
/** The seats that all buyers want. */
const SEATS = Array.from({ length: 10 }, (_, index) => `A${index + 1}`);
const CENTS_PER_SEAT = 3800;
/** The round-trip time between a page and the nodes, in milliseconds. */
const ROUND_TRIP = 300;

/** Opens a page in a browser context of its own. */
async function open(browser, address) {
  const page = await (await browser.newContext({ locale: "en-US" })).newPage();
  page.setDefaultTimeout(240_000);
  page.on("pageerror", (error) => assert.fail(error));
  await page.goto(address);
  return page;
}

async function signIn(page, name) {
  await press(page, "Sign in");
  await page.locator("[name=login]").fill(name);
  await page.locator("[name=password]").fill("any");
  await press(page, "Sign-in");
  await press(page, "Continue");
  await see(page, "aside", "Nothing yet");
}

/**
 * Runs in a page. Waits for `delay` ms, then clicks on free seats and pays, until the buyer has an order or all
 * seats are sold.
 */
async function compete([seats, delay]) {
  const pause = (time) => new Promise((resolve) => setTimeout(resolve, time));
  const find = (selector) => document.querySelector(selector);
  await pause(delay);
  for (const end = Date.now() + 300_000; Date.now() < end; await pause(200)) {
    const wanted = [...document.querySelectorAll(".seats button")].filter((button) =>
      seats.includes(button.textContent),
    );
    const hasOrder = find("aside .badge") !== null;
    if (hasOrder || wanted.every((button) => button.className === "sold")) return;
    const isConnected = find("[role=status]").textContent === "Live";
    if (!isConnected) continue;
    // The page has this button only while it holds a seat.
    const payButton = find("form button");
    const hasChosenSeat = find("[aria-pressed=true]") !== null;
    if (payButton) payButton.click();
    else if (!hasChosenSeat) wanted.find((button) => !button.disabled)?.click();
  }
  throw new Error("the seats are neither sold nor free");
}

/** Returns the name and state of each seat that a page shows, such as `A1 sold`. */
const seatsOn = (page) =>
  page
    .locator(".seats button")
    .evaluateAll((seats) => seats.map((seat) => `${seat.textContent} ${seat.className}`));

/**
 * Starts a payment provider that charges once for each idempotency key. Before it answers a new charge, it calls
 * `onCharge` with the number of charges.
 */
async function startPayments(onCharge) {
  const payments = { charges: new Map(), repeats: 0 };
  [, payments.url] = await listen(async (request, response) => {
    const key = request.headers["idempotency-key"];
    const payment = await json(request);
    if (payment.card === "declined") return response.writeHead(402).end();
    if (payments.charges.has(key)) {
      payments.repeats += 1;
    } else {
      payments.charges.set(key, payment);
      await onCharge(payments.charges.size);
    }
    response.end();
  });
  return payments;
}

/** Tests and builds the module, generates its clients, and bundles the worker. Returns the path of the bundle. */
function buildProject() {
  enterProject("shop");
  quorate("module", "test");
  quorate("module", "build");
  const flags = ["--module", "target/shop.wasm", "--runtime", "./quorate-runtime.js"];
  quorate("generate", "react", ...flags, "--out", "web/src/client.tsx");
  quorate("generate", "ts", ...flags, "--out", "worker/client.ts");
  for (const part of ["web", "worker"]) run("typescript/bin/tsc", ["-p", part]);
  const outfile = resolve("target/worker.mjs");
  require("esbuild").buildSync({
    entryPoints: ["worker/main.ts"],
    bundle: true,
    platform: "node",
    format: "esm",
    outfile,
  });
  return outfile;
}

/**
 * Uses the page for the staff, after the ten seats were sold in `orderCount` orders. `buyer` is the page of buyer-0,
 * who holds the seat D5, and whose order of C4 was declined.
 */
async function useStaffPage(staff, buyer, orderCount) {
  await staff.getByRole("link", { name: "For the staff" }).click();
  // Ten seats at €38 each.
  await see(staff, ".total", "€380.00");
  await see(staff, "main", `${orderCount} paid order`);
  await picture(staff, "shop-staff");

  // The search ignores case, and takes the beginning of the last word: here of `buyer-0`, after the seat C4.
  await staff.getByLabel("Search").fill("c4 BUY");
  await waitFor("the search finds one order", async () => (await staff.locator(".row").count()) === 1);
  await see(staff, ".row", "declined");

  // The search and the sum are live.
  await staff.getByLabel("Search").fill("d5");
  await see(staff, "main", "No order matches");
  // The buyer pays for D5, which adds €24 to the sum.
  await buyer.locator("form button").click();
  await see(staff, ".row", "buyer-0");
  await see(staff, ".total", "€404.00");

  // A buyer is refused the search and the sum.
  await buyer.getByRole("link", { name: "For the staff" }).click();
  // The page shows one alert for each of the two.
  await waitFor("both are refused", async () => (await buyer.getByRole("alert").count()) === 2);
  assert.strictEqual(await buyer.locator(".row, .total").count(), 0);
}

/**
 * Checks that each buyer sees `seatMap` and has at most one order, and that each seat is in exactly one order. Returns
 * the number of orders.
 */
async function checkOrders(buyers, seatMap) {
  const sold = [];
  let orderCount = 0;
  for (const page of buyers) {
    await waitFor("a buyer's map equals the data", async () => String(await seatsOn(page)) === seatMap);
    const orders = await page.locator("aside .row:has(.badge)").allInnerTexts();
    assert.ok(orders.length <= 1 && orders.every((order) => /\bpaid$/.test(order)), String(orders));
    sold.push(...(orders[0]?.match(/\bA\d+\b/g) ?? []));
    orderCount += orders.length;
  }
  assert.deepStrictEqual(sold.sort(), [...SEATS].sort());
  return orderCount;
}

/** Checks that each order was charged once, and returns the charges. */
function checkCharges(payments, orderCount) {
  const charges = [...payments.charges.values()];
  assert.deepStrictEqual(
    [charges.length, new Set(charges.map((charge) => charge.order)).size],
    [orderCount, orderCount],
  );
  assert.strictEqual(
    charges.reduce((sum, charge) => sum + charge.cents, 0),
    SEATS.length * CENTS_PER_SEAT,
  );
  assert.ok(payments.repeats > 0, "the new worker repeats the charge of the killed one");
  return charges;
}

/** Tells the worker twice that `order` is not paid: with the right signature, and with a wrong one, which it refuses. */
async function sendLateWebhooks(webhookPort, order) {
  const body = JSON.stringify({ id: "late", order, isPaid: false });
  for (const [secret, status] of [
    ["secret", 204],
    ["other", 401],
  ]) {
    const headers = { signature: createHmac("sha256", secret).update(body).digest("hex") };
    assert.strictEqual(
      (await fetch(`http://127.0.0.1:${webhookPort}`, { method: "POST", headers, body })).status,
      status,
    );
  }
}

async function sell(browser) {
  const workerFile = buildProject();

  // Start the login provider and the nodes. Build the page, which reaches the nodes through slow proxies.
  const [, origin] = await listen(servePage);
  const issuer = await startProvider([`${origin}/`], RESOURCE, TOKEN_SECONDS);
  const { urls, killLeader } = await startNodes(
    3,
    `[users]\nissuer = "${issuer}"\naudience = "${RESOURCE}"\nclaims = ["role"]\n[http]\norigins = ["${origin}"]\nvisitors = true`,
  );
  const slowUrls = await Promise.all(urls.map((url) => relay(url, () => ROUND_TRIP / 2)));
  run("vite/bin/vite.js", ["build", "web", "--outDir", resolve("dist"), "--logLevel", "error"], {
    VITE_NODES: slowUrls.join(","),
    VITE_ISSUER: issuer,
    VITE_CLIENT_ID: "page",
    VITE_SCOPE: "openid",
    VITE_SIGN_IN_PARAMETERS: `resource=${RESOURCE}`,
  });

  // Kill the leader at the first charge, and the worker at the third. In both cases, the payment provider has taken
  // the money, and the module does not know it yet.
  const payments = await startPayments(async (count) => {
    if (count === 1) await killLeader();
    if (count === 3) {
      worker.kill("SIGKILL");
      worker = startWorker();
    }
  });
  const [webhookPort] = await freePorts(1);
  const startWorker = () =>
    start("worker.log", "node", [workerFile], {
      QUORATE_URL: urls.join(","),
      QUORATE_TOKEN: readFileSync("keys/worker/token", "utf8").trim(),
      PAYMENT_URL: payments.url,
      WEBHOOK_SECRET: "secret",
      WEBHOOK_PORT: String(webhookPort),
    });
  let worker = startWorker();

  // A visitor watches. The buyers sign in, and then start in groups of five, a second apart.
  const visitor = await open(browser, origin);
  await see(visitor, "main", "60 seats left");
  const buyers = [];
  for (let index = 0; index < BUYERS; index++) {
    buyers.push(await open(browser, origin));
    await signIn(buyers[index], `buyer-${index}`);
  }
  await Promise.all(buyers.map((page, index) => page.evaluate(compete, [SEATS, 1000 * Math.floor(index / 5)])));

  // Sends a query to all nodes, and returns the first answer, because one node is dead.
  const ask = (query, token) =>
    Promise.any(
      urls.map(async (url) => {
        const headers = { authorization: `Bearer ${token}` };
        const response = await fetch(`${url}/v1/query/${query}`, { method: "POST", headers });
        assert.strictEqual(response.status, 200);
        return response.json();
      }),
    );

  // Exactly the ten seats are sold, and the visitor sees that.
  const seats = await waitFor("ten seats are sold", async () => {
    const all = await ask("seats", "visitor");
    const isSettled = all.every(({ seat, state }) => state === (SEATS.includes(seat) ? "sold" : "free"));
    return isSettled ? all : false;
  });
  const seatMap = String(seats.map(({ seat, state }) => `${seat} ${state}`));
  await waitFor("the visitor's map equals the data", async () => String(await seatsOn(visitor)) === seatMap);

  const orderCount = await checkOrders(buyers, seatMap);
  const charges = checkCharges(payments, orderCount);

  // A late webhook of the payment provider changes no paid order.
  await sendLateWebhooks(webhookPort, charges[0].order);
  assert.deepStrictEqual(await ask("seats", "visitor"), seats);

  // A buyer holds a chosen seat only for a limited time. So the staff signs in first, before the next seats are held.
  const staff = await open(browser, origin);
  await signIn(staff, "staff");

  // A declined card frees its seat again. Then two buyers each hold a seat. With ten sold, 48 of 60 are left.
  const [ann] = buyers;
  await press(ann, "C4");
  await ann.getByLabel("Card").selectOption("declined");
  await ann.locator("form button").click();
  await see(ann, "aside .badge", "declined");
  await press(ann, "D5");
  await press(buyers[1], "E8");
  await see(visitor, "main", "48 seats left");
  await picture(ann, "shop");
  await picture(visitor, "shop-visitor");

  await useStaffPage(staff, ann, orderCount);
}

withBrowser(sell);
