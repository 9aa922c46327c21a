// Measures how many steps the search needs for each planted bug of the modules in this directory.
//
//     node tools/bench/search/measure.mjs PATH/quorate
//
// All searches run in one simulator, so each module is built and compiled once. ../README.md explains the figures.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { copyFileSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { parseArgs } from "node:util";

const MODULES = [
  { name: "exchange", file: "exchange.rs", language: "rust", path: "src/lib.rs" },
  { name: "library", file: "library.ts", language: "ts", path: "src/module.ts" },
  { name: "shop", file: "shop.ts", language: "ts", path: "src/module.ts" },
];

const { values: options, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    seeds: { type: "string", default: "5" },
    steps: { type: "string", default: "30000" },
    only: { type: "string", default: "" },
    modules: { type: "string" },
    "skip-sound": { type: "boolean", default: false },
  },
});
assert.equal(positionals.length, 1, "the only argument is the path of the program `quorate`");
const quorate = resolve(positionals[0]);
const seeds = Number(options.seeds);
const stepsMax = Number(options.steps);
assert.ok(seeds % 2 === 1 && seeds > 0, "--seeds must be odd, so that there is a median");
assert.ok(Number.isInteger(stepsMax) && stepsMax > 0, "--steps must be a positive integer");

const scratch = mkdtempSync(join(tmpdir(), "quorate-search-"));
process.on("exit", () => rmSync(scratch, { recursive: true }));
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

/** Builds a module in a new project, unless `--modules` has it already. Returns the path of its file. */
function build({ name, language, path }, source) {
  const directory = resolve(options.modules ?? scratch);
  const module = join(directory, `${name}.wasm`);
  if (existsSync(module)) return module;
  const project = join(scratch, name);
  const run = (program, args, cwd) => execFileSync(program, args, { cwd, stdio: ["ignore", "pipe", "inherit"] });
  run(quorate, ["new", project, "--language", language, "--name", name], scratch);
  rmSync(join(project, "tests"), { recursive: true });
  writeFileSync(join(project, path), source);
  if (language === "ts") run("npm", ["install", "--no-audit", "--prefer-offline"], project);
  const built = JSON.parse(run(quorate, ["module", "build", "--output", "json"], project));
  mkdirSync(directory, { recursive: true });
  copyFileSync(resolve(project, built.path), module);
  return module;
}

/** Starts the simulator that tests in TypeScript use. `search` returns the report for a bug, or for none. */
function startSimulator(module) {
  const child = spawn(quorate, ["module", "run", module, "--interactive"], { stdio: ["pipe", "pipe", "inherit"] });
  process.on("exit", () => child.kill());
  const answers = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  const send = async (step) => {
    child.stdin.write(`${JSON.stringify({ sim: 1, ...step })}\n`);
    const { value = "{}" } = await answers.next();
    const answer = JSON.parse(value);
    assert.ok("ok" in answer, `the step ${step.step} has failed: ${value}`);
    return answer.ok;
  };
  return {
    async search(bug, seed) {
      await send({ step: "start" });
      await send({ step: "call", payload: JSON.stringify({ plant: { bug } }) });
      return send({ step: "search", seed, steps: stepsMax, except: ["plant"] });
    },
    stop: () => child.stdin.end(),
  };
}

const shown = (steps) => (Number.isFinite(steps) ? steps.toLocaleString("en") : "not found");
/** The steps of each search for each bug. A miss is infinite. */
const results = [];

console.log(`| module | bug | median steps | found by ${seeds} seeds |\n|---|---|--:|--:|`);
for (const module of MODULES) {
  const source = readFileSync(new URL(module.file, import.meta.url), "utf8");
  const planted = Array.from(source.matchAll(/planted\(cx, "([a-z-]+)"\)/g), ([, bug]) => bug);
  const bugs = planted.filter((bug) => new RegExp(options.only).test(`${module.name} ${bug}`));
  if (bugs.length === 0) continue;
  const simulator = startSimulator(build(module, source));
  if (!options["skip-sound"]) {
    // Otherwise a search could find a different bug than the planted one.
    const report = await simulator.search("none", 0);
    assert.ok(report.bug === null && report["has-coverage"], `without a bug in ${module.name}:\n${report.text}`);
  }
  for (const bug of bugs) {
    const steps = [];
    for (let seed = 0; seed < seeds; seed++) {
      const report = await simulator.search(bug, seed);
      steps.push(report.bug === null ? Infinity : report.steps);
    }
    // Infinity minus itself is NaN, which `sort` takes for equal.
    steps.sort((a, b) => a - b);
    results.push(steps);
    const found = steps.filter(Number.isFinite).length;
    console.log(`| ${module.name} | ${bug} | ${shown(steps[seeds >> 1])} | ${found} |`);
  }
  simulator.stop();
}

assert.ok(results.length > 0, "--only matches no bug");
const all = results.flat();
const logarithms = all.map((steps) => Math.log(Math.min(steps, 2 * stepsMax)));
const mean = Math.round(Math.exp(logarithms.reduce((sum, value) => sum + value) / all.length));
const withMedian = results.filter((steps) => Number.isFinite(steps[seeds >> 1])).length;
console.log(
  `\nWithin ${shown(stepsMax)} steps, the median search finds ${withMedian} of ${results.length} bugs. ` +
    `${all.filter(Number.isFinite).length} of ${all.length} searches succeed, and the geometric mean is ${shown(mean)} steps.`,
);
