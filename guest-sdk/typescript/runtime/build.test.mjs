// Tests build.mjs: each test writes a small project to a temporary directory, builds it, and checks the messages.
// The tests need the packages of ../package.json.
//
// A build runs the top-level code of the module, so the output of its `console.log` is among the messages.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";

const guestJs = fileURLToPath(new URL("..", import.meta.url));
const scratch = mkdtempSync(join(tmpdir(), "quorate-build-test-"));
after(() => rmSync(scratch, { recursive: true }));

/** Returns a module whose second line is `code`. @param {string} code */
const moduleWith = (code) =>
  `import { defineModule } from "quorate";\n${code}\nexport default defineModule({});`;

/** Runs Node.js, and returns all that it prints. @type {(directory: string, ...args: string[]) => string} */
function node(directory, ...args) {
  // With this variable, a nested `node --test` would run nothing.
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined };
  const { stdout, stderr } = spawnSync(process.execPath, args, { cwd: directory, env, encoding: "utf8" });
  return stdout + stderr;
}

/**
 * Builds a copy of templates/common, with these files added. Returns the result, and all messages as `text`.
 *
 * @param {Record<string, string | Buffer>} files
 * @param {string[]} options
 */
function build(files, ...options) {
  const directory = mkdtempSync(join(scratch, "project-"));
  cpSync(join(guestJs, "templates/common"), directory, { recursive: true });
  cpSync(join(guestJs, "sdk"), join(directory, "target/sdk"), { recursive: true });
  mkdirSync(join(directory, "node_modules"));
  for (const tool of ["esbuild", "typescript", "@types"]) {
    symlinkSync(join(guestJs, "node_modules", tool), join(directory, "node_modules", tool));
  }
  const defaults = { "package.json": '{"name":"app","version":"1.0.0"}', "src/module.ts": moduleWith("") };
  for (const [path, content] of Object.entries({ ...defaults, ...files })) {
    mkdirSync(dirname(join(directory, path)), { recursive: true });
    writeFileSync(join(directory, path), content);
  }
  const output = node(directory, join(guestJs, "runtime/build.mjs"), directory, ...options);
  const { built, failed } = JSON.parse(readFileSync(join(directory, "result.json"), "utf8"));
  return { directory, built, text: output + (failed ? `${failed.message}\n${failed.hint}` : "") };
}

test("a failed build lists the files that it has read", () => {
  const files = {
    "src/module.ts": moduleWith('import "../shared/index.ts";'),
    // Only tsc reads the types, and only esbuild reads the text.
    "shared/index.ts": 'import type { A } from "./types.ts"; import "./a.txt"; import "./missing.ts";',
    "shared/types.ts": "export type A = Wrong;",
    "shared/a.txt": "",
    "shared/package.json": "{}",
    "shared/tsconfig.json": '{ "extends": "./base", /* a comment */ }',
    "shared/base.json": "{}",
  };
  const { directory, built, text } = build(files);
  assert.equal(built, undefined);
  assert.match(text, /Cannot find name 'Wrong'/);
  assert.doesNotMatch(text, /^\/.*\.ts$/m);
  /** @type {string[]} */
  const inputs = JSON.parse(readFileSync(join(directory, "inputs.json"), "utf8"));
  const unlisted = Object.keys(files).filter((file) => !inputs.some((input) => input.endsWith(`/${file}`)));
  assert.deepEqual(unlisted, []);
});

test("tsc refuses the globals of Node.js in src/, and knows those of a module", () => {
  const code =
    "export const f = () => [fetch, new URL('a').host, structuredClone(new TextEncoder()), process];";
  const { built, text } = build({ "src/module.ts": moduleWith(code) });
  assert.equal(built, undefined);
  assert.deepEqual(text.match(/(?<=Cannot find name ')\w+/g), ["fetch", "process"]);
});

test("missing global is named, unless the code tests for it or has its own", () => {
  const { built, text } = build({
    "src/module.ts": moduleWith('import "./uses.js"; import "careful"; import "careless";'),
    // The bundler drops unused code, so `keep` holds on to these functions, and `unused` gets no warning.
    "src/uses.js": `globalThis.keep = [
      () => setTimeout(() => {}, process.env.DELAY),
      () => globalThis.fetch("a"),
      () => new Date().toLocaleDateString(),
      () => console.table([]),
      (Buffer) => Buffer.from("document"),
      () => (typeof window === "object" ? window.a : process.env.NODE_ENV),
    ];
    export const unused = () => performance.now();`,
    "node_modules/careful/index.js": `exports.a = typeof Buffer === "function" ? Buffer.from("") : 0;
      try { new Intl.Collator(); } catch {}`,
    "node_modules/careless/index.js": "exports.id = () => crypto.randomUUID();",
  });
  assert.ok(built, text);
  assert.deepEqual(text.match(/(?<=^warning: ).*(?=, which)/gm), [
    "a part of the package careless uses crypto",
    "src/uses.js:2 uses setTimeout, process",
    "src/uses.js:3 uses fetch",
    "src/uses.js:4 uses toLocaleDateString",
    "src/uses.js:5 uses console.table",
  ]);
});

test("module gets only the globals that it uses, also through a package", () => {
  const { built, text } = build({
    "src/module.ts": moduleWith('import "a"; console.log(eval("typeof URL + typeof structuredClone"));'),
    "node_modules/a/index.js": "console.log(new globalThis.TextEncoder().encode('é').length);",
  });
  // The package has got TextEncoder. The build cannot see into `eval`, so the other two globals are missing.
  assert.match(text, /^2\nundefinedundefined$/m);
  assert.match(built.main.largest, /^the largest inputs are quorate \(\d+ KiB\), <runtime>:vendor\/text.js/);
});

test("package has a fixed time and seed while it loads, but not for the author's top-level code", () => {
  const stamp = "const stamp = () => [Date.now(), Math.random()].join(' '); console.log(stamp());";
  const files = {
    "src/module.ts": moduleWith('import "./uses.js";'),
    "src/uses.js": 'import "old"; import { stamp } from "new";\nstamp();',
    "node_modules/old/index.js": `${stamp} exports.stamp = stamp;`,
    "node_modules/new/index.js": `export { stamp };\n${stamp}`,
  };
  const { text } = build(files);
  // Both packages print the time 0, and different random numbers.
  assert.match(text, /^0 (0\.\d+)\n0 (?!\1)0\.\d+\n/);
  assert.match(text, /node_modules\/new\/index.js:2: the time exists only .*; called from src\/uses.js:2$/m);
  assert.equal(build(files).text, text);
});

test("package that needs Node.js is built from its files for browsers", () => {
  const { built, text } = build({
    "src/module.ts": moduleWith('import "a";'),
    "node_modules/a/package.json": '{"browser":{"./inspect.js":false}}',
    "node_modules/a/index.js": 'require("./inspect.js");',
    "node_modules/a/inspect.js": 'require("util");',
  });
  assert.ok(built, text);
});

test("source file must be UTF-8", () => {
  const source = moduleWith("console.log(`café\nb`.length);");
  // A byte order mark and Windows line ends are fine. The string still has 6 characters.
  assert.equal(build({ "src/module.ts": `\ufeff${source.replaceAll("\n", "\r\n")}` }).text, "6\n");
  const cases = [
    { bytes: Buffer.from(source, "latin1"), line: 2 },
    { bytes: Buffer.from(`\ufeff${source}`, "utf16le"), line: 1 },
    // UTF-16, big-endian, without a byte order mark.
    { bytes: Buffer.from(moduleWith(""), "utf16le").swap16(), line: 1 },
  ];
  for (const { bytes, line } of cases) {
    assert.match(build({ "src/module.ts": bytes }).text, new RegExp(`^src/module.ts:${line}: .* not UTF-8`));
  }
});

test("module has the name of its package without the scope, or the name of the setting", () => {
  /** @param {object} fields */
  const named = (fields) => build({ "package.json": JSON.stringify({ version: "1.0.0", ...fields }) });
  assert.equal(named({ name: "@shop/app" }).built.main.target, "target/app.wasm");
  assert.equal(named({ name: "a.b", quorate: { name: "shop" } }).built.main.target, "target/shop.wasm");
  assert.match(named({ name: "@shop/a.b" }).text, /"quorate": \{ "name"/);
});

test("the setting strict is accepted, but cannot be turned off", () => {
  /** @param {boolean} strict */
  const buildWith = (strict) =>
    build({ "package.json": JSON.stringify({ name: "app", version: "1.0.0", quorate: { strict } }) });
  assert.equal(buildWith(true).built.main.target, "target/app.wasm");
  assert.match(buildWith(false).text, /"strict" cannot be turned off/);
});

test("every test file runs, or is named", () => {
  const running = [
    "src/a.test.ts",
    "tests/[id].test.ts",
    "tests/a.spec.ts",
    "tests/a.test.js",
    "tests/a.test.ts",
    "tests/a.test.tsx",
    "tests/orders/a.test.mts",
  ];
  /** @param {string} name */
  const testOf = (name) => `import { test } from "node:test"; test(${JSON.stringify(name)}, () => {});`;
  const { directory, built, text } = build(
    {
      ...Object.fromEntries(running.map((path) => [path, testOf(path)])),
      // This test takes its name, "for-node!", from a package that needs Node.js and from one that needs a bundler.
      "tests/z.test.cjs": `require("./shared.ts"); require("node:test")(require("for-node") + require("for-bundlers").b);`,
      "tests/shared.ts": 'import "node:test";',
      "tests/refund_test.ts": testOf("misnamed"),
      "e2e/a.spec.ts": 'import "@playwright/test";',
      "web/package.json": "{}",
      "web/src/a.test.ts": testOf("page"),
      "node_modules/for-node/index.js": 'module.exports = require("node:path").basename(__dirname);',
      "node_modules/for-bundlers/package.json": '{"module":"b.js"}',
      "node_modules/for-bundlers/b.js": 'export const b = "!";',
    },
    "--tests",
  );
  // These files belong to another test runner, belong to a nested package, and lack the name of a test.
  const skipped = text.match(/(?<=^warning: )\S+(?= is not run)/gm);
  assert.deepEqual(skipped, ["e2e/a.spec.ts", "web/src/a.test.ts", "tests/refund_test.ts"]);
  const report = node(directory, "--test", "--test-reporter=tap", ...built.tests);
  assert.deepEqual(report.match(/(?<=^ok \d+ - ).*/gm)?.sort(), ["for-node!", ...running], report);
  assert.match(build({}, "--tests").text, /^there are no tests/);
});
