// Builds the TypeScript project in the current directory, with the project's own tsc and esbuild.
//
//     node build.mjs OUTPUT_DIRECTORY [--tests]
//
// The CLI runs this, and reads `result.json` in the output directory (cli/src/typescript.rs). The messages
// of the tools go to standard error.
//
// That file has either `built`, which describes the modules and tests, or `failed`, which is an error for the author.
// In both cases, `inputs.json` lists the files that the build has read.

import { spawn } from "node:child_process";
import { existsSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { setFlagsFromString } from "node:v8";
import { listInputs, takeListedFiles } from "./inputs.mjs";
import { buildModule } from "./module.mjs";
import {
  BuildError,
  EncodingError,
  installed,
  NODE_VERSION_MIN,
  projectRequire,
  readPackage,
  refusePlugAndPlay,
  SEE_ABOVE,
} from "./project.mjs";
import { buildTests, TEST_NAME, TEST_OUTPUT } from "./tests.mjs";

const TSCONFIG = "tsconfig.json";
/** Checks the module's code without the types of Node.js. A project may lack this file. */
const MODULE_TSCONFIG = "src/tsconfig.json";
/** The directory with further modules that only tests use. */
const TEST_MODULES = "tests/modules";

// The build runs runtime.wasm once, to load the module's code (snapshot.mjs). Optimising it would take Node.js longer
// than that whole run.
setFlagsFromString("--no-wasm-tier-up --no-wasm-dynamic-tiering");

const [outputDirectory, mode] = process.argv.slice(2);
const withTests = mode === "--tests";

/** Runs tsc. Returns its messages if it fails. @type {(tsconfig: string) => Promise<string | undefined>} */
function runTsc(tsconfig) {
  const directory = installed("typescript");
  const program = join(directory, projectRequire(join(directory, "package.json")).bin.tsc);
  const isPretty = process.stderr.isTTY === true;
  const options = ["--noEmit", "--listFiles", "--project", tsconfig, "--pretty", String(isPretty)];
  const tsc = spawn(process.execPath, [program, ...options], { stdio: ["ignore", "pipe", "inherit"] });
  let output = "";
  tsc.stdout.setEncoding("utf8").on("data", (text) => {
    output += text;
  });
  return new Promise((done, failed) => {
    tsc.on("error", failed).on("close", (code) => {
      const messages = takeListedFiles(output);
      done(code === 0 ? undefined : messages);
    });
  });
}

/** Returns the messages of the first run of tsc that fails, if any. */
async function checkTypes() {
  const tsconfigs = [TSCONFIG];
  if (existsSync(MODULE_TSCONFIG)) tsconfigs.push(MODULE_TSCONFIG);
  const results = await Promise.all(tsconfigs.map(runTsc));
  return results.find((messages) => messages !== undefined);
}

/**
 * Builds a module, and writes it to the output directory.
 *
 * @param {string} main The file whose default export is the module.
 * @param {string} target The path at which the CLI puts the finished module.
 * @param {import("./project.mjs").Project} project
 */
async function writeModule(main, target, project) {
  const { code, ...description } = await buildModule(main, project);
  // The output directory is flat: `target/app.wasm` becomes `target-app.wasm`.
  const file = join(outputDirectory, target.replaceAll("/", "-"));
  writeFileSync(file, code);
  return { file, target, ...description };
}

/** Returns the names of the files in `TEST_MODULES` that are modules: `.ts` files, except hidden ones and tests. */
function findTestModules() {
  if (!existsSync(TEST_MODULES)) return [];
  const names = readdirSync(TEST_MODULES).sort();
  return names.filter((name) => /^[^.].*\.ts$/.test(name) && !TEST_NAME.test(name));
}

/**
 * Builds the main module. With `--tests`, also builds the tests and their modules.
 *
 * @param {import("./project.mjs").Project} project
 */
async function buildFiles(project) {
  const hasMain = existsSync(project.main);
  const testModules = withTests ? findTestModules() : [];
  if (!hasMain && testModules.length === 0) {
    const hint = `"main" of package.json names the module's file; \`quorate new DIR --language ts\` creates a project`;
    throw new BuildError("no-module-crate", `there is no file ${project.main}`, hint);
  }
  const main = hasMain ? await writeModule(project.main, `target/${project.name}.wasm`, project) : null;
  const { clients, separateRuntime, worker } = project;
  if (!withTests) return { main, clients, separateRuntime, worker };

  rmSync(TEST_OUTPUT, { recursive: true, force: true });
  const others = [];
  for (const name of testModules) {
    const target = `${TEST_OUTPUT}/${basename(name, ".ts")}.wasm`;
    others.push(await writeModule(`${TEST_MODULES}/${name}`, target, project));
  }
  return { main, others, tests: await buildTests(project.tests) };
}

/**
 * Returns true for any failure other than a mistake in the code, such as a missing tool or a file that is not UTF-8.
 * Such a failure is reported before the errors of tsc, which would only hide the cause.
 *
 * @param {unknown} error
 */
function isSetupError(error) {
  if (error instanceof EncodingError) return true;
  return !(error instanceof BuildError && error.slug === "build-failed");
}

/** Checks the types and builds the files at the same time. */
async function build() {
  if (Number.parseInt(process.versions.node, 10) < NODE_VERSION_MIN) {
    const hint = `install Node.js ${NODE_VERSION_MIN} or later`;
    throw new BuildError("toolchain-missing", `Node.js ${process.versions.node} is too old`, hint);
  }
  const project = readPackage();
  const [types, files] = await Promise.allSettled([checkTypes(), buildFiles(project)]);
  if (types.status === "rejected") throw types.reason;
  if (files.status === "rejected" && isSetupError(files.reason)) throw files.reason;
  // Type errors come before other failures, because they often explain an exception in top-level code.
  if (types.value !== undefined) {
    // Inside `yarn run`, tsc starts, but finds no types.
    if (process.versions.pnp && types.value.includes("TS2688")) refusePlugAndPlay();
    process.stderr.write(types.value);
    throw new BuildError("build-failed", `tsc has found errors in ${project.name}`, SEE_ABOVE);
  }
  if (files.status === "rejected") throw files.reason;
  return files.value;
}

const result = await build().then(
  (built) => ({ built }),
  (error) => {
    if (!(error instanceof BuildError)) throw error;
    return { failed: { slug: error.slug, message: error.message, hint: error.hint } };
  },
);
writeFileSync(join(outputDirectory, "inputs.json"), JSON.stringify(listInputs()));
writeFileSync(join(outputDirectory, "result.json"), JSON.stringify(result));
