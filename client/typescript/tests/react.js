// Runs the checks in react/: the generated hooks for React in Chromium, and dates in the clients of both languages.
//
// nodes.js says how to run this script. Its second argument is the first of the ports for `quorate dev`.

const assert = require("node:assert");
const { execFileSync } = require("node:child_process");
const { cpSync, readFileSync, renameSync, rmSync } = require("node:fs");
const { listen, run, withBrowser } = require("./browser.js");
const { binary, enterProject, quorate, start, waitFor } = require("./nodes.js");
const { relay } = require("./relay.js");

async function useHooks(browser) {
  // Build react/module.ts, and generate its clients.
  enterProject("counter");
  rmSync("tests", { recursive: true });
  cpSync(`${__dirname}/react`, "page", { recursive: true });
  cpSync(`${__dirname}/../../python/tests/react/dates.py`, "page/dates.py");
  renameSync("page/module.ts", "src/module.ts");
  quorate("module", "build");
  quorate("generate", "react", "--module", "target/shop.wasm", "--out", "page/client.tsx");
  quorate("generate", "py", "--module", "target/shop.wasm", "--out", "page/client.py");

  // Check the types of the page, and bundle it.
  const options = "--ignoreConfig --strict --noEmit --skipLibCheck --jsx react-jsx --target es2022";
  run("typescript/bin/tsc", [...options.split(" "), "page/page.tsx"]);
  const bundle = { entryPoints: ["page/page.tsx"], bundle: true, jsx: "automatic", outfile: "page.js" };
  require("esbuild").buildSync(bundle);

  // Start the module in `quorate dev`, which has test users. It prints its URL before it is ready.
  const flags = ["--nodes", "1", "--module", "target/shop.wasm", "--data-dir", "data"];
  start("dev.log", binary, ["dev", ...flags, "--client-port", process.argv[3]]);
  const [, url] = await waitFor("the node is ready", () =>
    /(http:\S+).*^ready$/ms.exec(readFileSync("dev.log", "utf8")),
  );

  execFileSync("python3", ["page/dates.py", url], { stdio: [0, 2, 2] });

  // Load the bundle into an empty page, and call its function `check`. A proxy delays its requests at random.
  const [, origin] = await listen((_, response) => response.end());
  const page = await browser.newPage();
  page.on("pageerror", (error) => assert.fail(error));
  await page.goto(origin);
  await page.addScriptTag({ path: "page.js" });
  const distant = await relay(url, () => 30 * Math.random());
  await page.evaluate((args) => globalThis.check(args), [distant, Number(process.env.QUORATE_SEED ?? 0)]);
}

withBrowser(useHooks);
