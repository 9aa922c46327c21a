// Finds the tests of a project, and converts them to JavaScript. A test file runs, or a warning names it.

import { existsSync, readdirSync, readFileSync, realpathSync, statSync } from "node:fs";
import { createRequire, isBuiltin } from "node:module";
import { dirname, join, relative } from "node:path";
import { bundle, tryBundle } from "./bundle.mjs";
import { BuildError, NODE_VERSION_MIN, packageOf, warn } from "./project.mjs";

export const TEST_OUTPUT = "target/tests";
export const TEST_NAME = /\.(test|spec)\.[cm]?[jt]sx?$/;
const SCRIPT_NAME = /(?<!\.d)\.[cm]?[jt]sx?$/;
const IMPORTS_NODE_TEST = /\b(from|import|require)\s*\(?["']node:test["']/;
const OTHER_RUNNER = /["'](vitest|@jest\/globals|@playwright\/test|bun:test)["']/;

/**
 * Returns the scripts at or below `path`. `seen` has real paths, so a link cannot make a loop.
 *
 * @type {(path: string, seen: Set<string>) => string[]}
 */
function scriptsAt(path, seen) {
  if (!existsSync(path) || seen.has(realpathSync(path))) return [];
  seen.add(realpathSync(path));
  if (!statSync(path).isDirectory()) return SCRIPT_NAME.test(path) ? [path] : [];
  const names = readdirSync(path).filter((name) => name !== "node_modules" && !name.startsWith("."));
  const paths = names.sort().map((name) => join(path, name));
  return paths.flatMap((it) => (it === "target" ? [] : scriptsAt(it, seen)));
}

/** Returns the directory of the package inside the project that has this file. @type {(path: string) => string | undefined} */
function innerPackage(path) {
  const directory = dirname(path);
  if (directory === dirname(directory) || directory === "tests") return undefined;
  return existsSync(join(directory, "package.json")) ? directory : innerPackage(directory);
}

/**
 * Leaves a package to Node.js if a module could not import it. A test may use such a package.
 *
 * @type {import("esbuild").Plugin}
 */
const packagesForNode = {
  name: "node",
  setup(build) {
    /** @type {Map<string, ReturnType<typeof tryBundle>>} */
    const trials = new Map();
    build.onResolve({ filter: /^[^./]/ }, async ({ path, kind, importer, resolveDir, pluginData }) => {
      if (isBuiltin(path)) return { path, external: true };
      if (pluginData || packageOf(importer)) return undefined;
      const file = (await build.resolve(path, { kind, resolveDir, pluginData: true })).path;
      if (file && (!packageOf(file) || /\.[cm]?tsx?$/.test(file))) return undefined;
      if (file && !trials.has(file))
        trials.set(file, tryBundle({ entryPoints: [file], format: "esm", write: false }));
      if ((await trials.get(file))?.metafile) return undefined;
      if (!relative(".", importer).startsWith("..")) return { path, external: true };
      // The project cannot find the dependencies of another package of its workspace by name.
      try {
        return { path: createRequire(importer).resolve(path), external: true };
      } catch {
        return { path: file || path, external: true };
      }
    });
  },
};

/** Returns the files for `node --test`. @param {string[]} roots The directories with the tests. */
export async function buildTests(roots) {
  const lost = roots.find((root) => !existsSync(root));
  if (lost) throw new BuildError("build-failed", `there is no ${lost}`, 'correct "tests" in package.json');
  const seen = new Set();
  const scripts = roots.flatMap((root) => scriptsAt(relative(".", root) || ".", seen));
  const tests = scripts.filter((path) => {
    if (!TEST_NAME.test(path)) return false;
    const owner = innerPackage(path) ?? OTHER_RUNNER.exec(readFileSync(path, "utf8"))?.[1];
    if (owner) warn(`${path} is not run: it belongs to ${owner}; "tests" in package.json says where to look`);
    return !owner;
  });
  if (tests.length === 0) {
    throw new BuildError("build-failed", "there are no tests", "write them in tests/NAME.test.ts");
  }
  // Node.js takes some characters of a file name as a pattern.
  const entryPoints = tests.map((path, at) => ({
    in: `./${path}`,
    out: `${at}-${path.replace(/[^\w.]/g, "-")}`,
  }));
  const { metafile } = await bundle({
    entryPoints,
    outdir: TEST_OUTPUT,
    outExtension: { ".js": ".mjs" },
    format: "esm",
    target: `node${NODE_VERSION_MIN}`,
    banner: { js: 'const require = (await import("node:module")).createRequire(import.meta.url);' },
    sourcemap: "inline",
    plugins: [packagesForNode],
  });
  for (const path of scripts) {
    if (TEST_NAME.test(path) || path in metafile.inputs || innerPackage(path)) continue;
    if (IMPORTS_NODE_TEST.test(readFileSync(path, "utf8"))) warn(`${path} is not run: name it NAME.test.ts`);
  }
  return entryPoints.map(({ out }) => `${TEST_OUTPUT}/${out}.mjs`);
}
