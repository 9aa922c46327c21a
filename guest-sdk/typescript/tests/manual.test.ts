// Follows the tutorial docs/start/typescript.md as a reader would, and runs the tests that it contains. Each block of
// code goes into the file that its first line names. The modules of the other pages are built too.

import assert from "node:assert/strict";
import {
  appendFileSync,
  cpSync,
  globSync,
  mkdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { dirname, join, resolve } from "node:path";
import { test } from "node:test";
import { inRepository, quorate } from "./cli.ts";

const project = resolve("target/manual/tools");

/** Applies a `diff` block, in which a line ` ...` separates the hunks. */
function applyDiff(file: string, diff: string) {
  let text = readFileSync(file, "utf8");
  for (const hunk of diff.trimEnd().split("\n ...\n")) {
    const without = (sign: string) =>
      hunk
        .split("\n")
        .flatMap((line) => (line.startsWith(sign) ? [] : [line.slice(1)]))
        .join("\n");
    const oldText = without("+");
    const newText = without("-");
    assert.ok(text.includes(oldText), `the module lacks:\n${oldText}`);
    // With a function, `replace` gives a `$` in the new text no special meaning.
    text = text.replace(oldText, () => newText);
  }
  writeFileSync(file, text);
}

/** Applies each block of `ts` or `diff` whose first line is a comment with the name of a file. */
function followTutorial(manual: string, module: string) {
  for (const [, language, file = "", code = ""] of manual.matchAll(
    /^```(ts|diff)\n ?\/\/ ([\w./]+)[^\n]*\n(.*?)^```/gms,
  )) {
    if (language === "diff") {
      // The tutorial keeps the old version, to test the upgrade from it.
      cpSync(module, join(project, "tests/modules/v1.ts"));
      applyDiff(join(project, file), code);
    } else {
      mkdirSync(dirname(join(project, file)), { recursive: true });
      appendFileSync(join(project, file), code);
    }
  }
}

/** Writes the modules of all other pages. There, a module begins with `import`. */
function writeExamples() {
  const pages = globSync(inRepository("docs/**/*.md"));
  const text = pages.map((page) => readFileSync(page, "utf8")).join("");
  for (const { 1: code = "", index } of text.matchAll(/^```ts\n(import .*?)^```/gms)) {
    if (!code.includes("export default defineModule")) continue;
    writeFileSync(join(project, `tests/modules/example-${index}.ts`), code);
  }
}

/** The tables that docs/build/migrations.md converts, each with the type and a row of its first version. */
const CONVERTED = [
  { name: "accounts", type: "{ owner: t.string(), euros: t.uint() }", row: `{ owner: "ann", euros: 19 }` },
  {
    name: "patients",
    type: "{ name: t.string(), history: t.string() }",
    row: `{ name: "ann", history: "flu" }`,
  },
];

/** Writes a test for each of these conversions, which must need no consent in either direction. */
function writeConversionTests() {
  const page = readFileSync(inRepository("docs/build/migrations.md"), "utf8");
  const modules = [...page.matchAll(/^```ts\n(import .*?)^```/gms)].map(([, code = ""]) => code);
  assert.equal(modules.length, CONVERTED.length, "each module of the page needs a first version");
  for (const [at, { name, type, row }] of CONVERTED.entries()) {
    const first = `import { defineModule, t, table } from "quorate";
      const rows = table("${name}", t.uint(), t.object(${type}));
      export default defineModule({ init: (cx) => rows.set(cx, 1, ${row}) });`;
    const conversion = `import assert from "node:assert/strict";
      import { test } from "node:test";
      import { simulate } from "quorate/test";
      import first from "./modules/${name}-1.ts";
      import second from "./modules/${name}-2.ts";
      test("${name} are converted without consent", async () => {
        const sim = await simulate(first, { module: "${name}-1" });
        await sim.upgrade(second, { module: "${name}-2" });
        assert.deepEqual(sim.upgradeWarnings, []);
        await sim.advance(1000);
        await sim.upgrade(first, { module: "${name}-1" });
      });`;
    writeFileSync(join(project, `tests/modules/${name}-1.ts`), first);
    writeFileSync(join(project, `tests/modules/${name}-2.ts`), modules[at] ?? "");
    writeFileSync(join(project, `tests/${name}.test.ts`), conversion);
  }
}

test("the code of the manual compiles, and passes its tests", () => {
  rmSync(project, { recursive: true, force: true });
  quorate("new", project, "--language", "ts");
  symlinkSync(resolve("node_modules"), join(project, "node_modules"));
  const module = join(project, "src/module.ts");
  rmSync(module);
  rmSync(join(project, "tests/counter.test.ts"));
  const manual = readFileSync(inRepository("docs/start/typescript.md"), "utf8");
  followTutorial(manual, module);
  writeExamples();
  writeConversionTests();
  // The command builds all these modules, and each test of the tutorial must pass.
  const tests = (manual.match(/^test\(/gm)?.length ?? 0) + CONVERTED.length;
  assert.match(
    quorate("module", "test", project, "--", "--test-reporter=tap"),
    new RegExp(`^# pass ${tests}$`, "m"),
  );
  assert.equal(manual.match(/^```ts\n(?!\/\/ )/m), null, "a block names no file");
});
