// Builds the TypeScript project in the current directory, with the project's own tsc and esbuild.
//
//     node build.mjs OUTPUT_DIRECTORY [--tests]
//
// The CLI runs this, and reads `result.json` in the output directory (cli/src/typescript.rs). The messages
// of the tools go to standard error.

import { spawn } from "node:child_process";
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { builtinModules, createRequire } from "node:module";
import { basename, dirname, join, resolve } from "node:path";
import { setFlagsFromString } from "node:v8";
import { snapshot, TopLevelError } from "./snapshot.mjs";

const NODE_VERSION_MIN = 20;
const DEFAULT_MAIN = "src/module.ts";
const TEST_OUTPUT = "target/tests";
const SEE_ABOVE = "see its messages above";

// Node.js would optimise the runtime, which takes longer than the whole snapshot.
setFlagsFromString("--no-wasm-tier-up --no-wasm-dynamic-tiering");

const [outputDirectory, mode] = process.argv.slice(2);
const projectRequire = createRequire(resolve("package.json"));

/** An error for the user, with a slug of docs/errors/. */
class BuildError extends Error {
  /**
   * @param {"toolchain-missing" | "no-module-crate" | "build-failed"} slug
   * @param {string} message
   * @param {string} hint
   */
  constructor(slug, message, hint) {
    super(message);
    this.slug = slug;
    this.hint = hint;
  }
}

/** @returns {{ name: string, version: string, main: string, clients: string[] }} */
function readPackage() {
  /** @type {(problem: string, hint: string) => BuildError} */
  const invalid = (problem, hint) => new BuildError("no-module-crate", `package.json: ${problem}`, hint);
  let json;
  try {
    json = JSON.parse(readFileSync("package.json", "utf8").replace(/^\uFEFF/, ""));
  } catch (error) {
    throw invalid(String(error), "correct the file");
  }
  const { name, version, main = DEFAULT_MAIN, quorate: settings } = json ?? {};
  if (typeof name !== "string" || !/^[a-z0-9-]{1,64}$/.test(name)) {
    throw invalid('"name" must have 1 to 64 of a-z, 0-9 and -', "it becomes the name of the module");
  }
  if (typeof version !== "string") throw invalid('"version" is missing', 'add "version": "0.1.0"');
  const { clients = [], ...unknown } = settings ?? {};
  const isList = Array.isArray(clients) && clients.every((client) => typeof client === "string");
  if (!isList || Object.keys(unknown).length > 0) {
    throw invalid('"quorate" is invalid', 'it may be { "clients": ["web/client.ts", "client.py"] }');
  }
  return { name, version, main: String(main), clients };
}

/** Returns the path of a file of an installed package. @param {string} name */
function installed(name) {
  try {
    return projectRequire.resolve(`${name}/package.json`);
  } catch {
    const hint = `run \`npm install\`; package.json must list ${name} in "devDependencies"`;
    throw new BuildError("toolchain-missing", `the package ${name} is not installed`, hint);
  }
}

/** Starts tsc. Returns its messages if it fails. @returns {Promise<string | undefined>} */
function checkTypes() {
  const manifest = installed("typescript");
  const program = join(dirname(manifest), projectRequire(manifest).bin.tsc);
  const options = ["--noEmit", "--project", ".", "--pretty", String(process.stderr.isTTY === true)];
  const tsc = spawn(process.execPath, [program, ...options], { stdio: ["ignore", "pipe", "inherit"] });
  let messages = "";
  tsc.stdout.setEncoding("utf8").on("data", (text) => {
    messages += text;
  });
  return new Promise((done, failed) => {
    tsc.on("error", failed).on("close", (code) => done(code === 0 ? undefined : messages));
  });
}

/** @param {import("esbuild").BuildOptions} options */
async function bundle(options) {
  /** @type {typeof import("esbuild")} */
  const esbuild = projectRequire(dirname(installed("esbuild")));
  try {
    return await esbuild.build({ bundle: true, metafile: true, logLevel: "warning", ...options });
  } catch (error) {
    if (!(error instanceof Error && "errors" in error)) throw error;
    throw new BuildError("build-failed", "esbuild cannot bundle the code", SEE_ABOVE);
  }
}

/** @type {import("esbuild").Plugin} */
const refuseNodeModules = {
  name: "quorate",
  setup(build) {
    const filter = new RegExp(`^(node:.*|${builtinModules.join("|")})$`);
    build.onResolve({ filter }, ({ path }) => {
      // Packages such as `buffer` stand in for the module of Node.js.
      if (!path.startsWith("node:") && existsSync(join("node_modules", path))) return undefined;
      const text = `a module cannot import "${path}": it does not run in Node.js, and has no files or network`;
      return { errors: [{ text }] };
    });
  },
};

/**
 * Builds a module, and writes it to the output directory.
 *
 * @param {string} main The file whose default export is the module.
 * @param {string} target The path at which the CLI puts the finished module.
 * @param {{ name: string, version: string }} project
 */
async function buildModule(main, target, { name, version }) {
  const contents = `import { start } from "quorate/start";
    import module from ${JSON.stringify(`./${main}`)};
    start(module, ${JSON.stringify({ name, version })});`;
  const { outputFiles = [], metafile } = await bundle({
    stdin: { contents, resolveDir: ".", sourcefile: "<start>" },
    outfile: "bundle.js",
    write: false,
    format: "iife",
    platform: "neutral",
    mainFields: ["module", "main"],
    target: "es2023",
    define: { "process.env.NODE_ENV": '"production"' },
    sourcemap: "external",
    sourcesContent: false,
    plugins: [refuseNodeModules],
  });
  const [map, script] = [".map", ".js"].map((end) => outputFiles.find((file) => file.path.endsWith(end)));
  if (!map || !script || !metafile) throw new Error("esbuild has returned no bundle");
  try {
    const runtime = readFileSync(new URL("runtime.wasm", import.meta.url));
    const { code, schema } = snapshot(runtime, script.contents, JSON.parse(map.text));
    const file = join(outputDirectory, target.replaceAll("/", "-"));
    writeFileSync(file, code);
    const sources = Object.keys(metafile.inputs).filter((path) => !path.includes("node_modules/"));
    return { file, target, schema, sources };
  } catch (error) {
    if (!(error instanceof TopLevelError)) throw error;
    const hint = "top-level code runs once, during the build";
    throw new BuildError("build-failed", `cannot load ${main}: ${error.message}`, hint);
  }
}

/** @type {(directory: string, end: string) => string[]} */
const filesIn = (directory, end) =>
  (existsSync(directory) ? readdirSync(directory).sort() : [])
    .filter((name) => name.endsWith(end) && !name.startsWith("."))
    .map((name) => `${directory}/${name}`);

/** Converts the tests to JavaScript, and returns their files. */
async function buildTests() {
  const entryPoints = filesIn("tests", ".test.ts");
  if (entryPoints.length === 0) {
    throw new BuildError("build-failed", "there are no tests", "write them in tests/NAME.test.ts");
  }
  await bundle({
    entryPoints,
    outdir: TEST_OUTPUT,
    outExtension: { ".js": ".mjs" },
    format: "esm",
    platform: "node",
    target: `node${NODE_VERSION_MIN}`,
    packages: "external",
    sourcemap: "inline",
  });
  return entryPoints.map((path) => `${TEST_OUTPUT}/${basename(path, ".ts")}.mjs`);
}

/** @param {ReturnType<typeof readPackage>} project */
async function buildFiles(project) {
  const hasMain = existsSync(project.main);
  const testModules = mode === "--tests" ? filesIn("tests/modules", ".ts") : [];
  if (!hasMain && testModules.length === 0) {
    const hint = `"main" of package.json names the module's file; \`quorate new DIR --language ts\` creates a project`;
    throw new BuildError("no-module-crate", `there is no file ${project.main}`, hint);
  }
  const main = hasMain ? await buildModule(project.main, `target/${project.name}.wasm`, project) : null;
  if (mode !== "--tests") return { main, clients: project.clients };

  rmSync(TEST_OUTPUT, { recursive: true, force: true });
  const others = [];
  for (const path of testModules) {
    others.push(await buildModule(path, `${TEST_OUTPUT}/${basename(path, ".ts")}.wasm`, project));
  }
  return { main, others, tests: await buildTests() };
}

async function build() {
  if (Number.parseInt(process.versions.node, 10) < NODE_VERSION_MIN) {
    const hint = `install Node.js ${NODE_VERSION_MIN} or later`;
    throw new BuildError("toolchain-missing", `Node.js ${process.versions.node} is too old`, hint);
  }
  const project = readPackage();
  const [types, files] = await Promise.allSettled([checkTypes(), buildFiles(project)]);
  if (types.status === "rejected") throw types.reason;
  const isSetUp = files.status === "fulfilled" || files.reason?.slug === "build-failed";
  // A wrong type often explains an exception in top-level code.
  if (types.value !== undefined && isSetUp) {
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
writeFileSync(join(outputDirectory, "result.json"), JSON.stringify(result));
