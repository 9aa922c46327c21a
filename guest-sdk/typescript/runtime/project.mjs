// The project in the current directory: its settings, its tools, and the errors that its author sees.

import { isUtf8 } from "node:buffer";
import { existsSync, readFileSync, realpathSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, relative, resolve } from "node:path";

export const NODE_VERSION_MIN = 26;
export const SEE_ABOVE = "see its messages above";
const DEFAULT_MAIN = "src/module.ts";
/** The CLI unpacks the project's library here (cli/src/sdk/typescript.rs). */
const UNPACKED = "target/sdk";
/** The same directory as esbuild names it, which follows symbolic links. */
const unpacked = existsSync(UNPACKED) ? relative(realpathSync("."), realpathSync(UNPACKED)) : UNPACKED;

/** Loads packages from the project's node_modules. This script itself is in a temporary directory. */
export const projectRequire = createRequire(resolve("package.json"));

/** An error for the user. `slug` is its code in the CLI, and the name of its page in docs/errors/. */
export class BuildError extends Error {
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

/** A source file is not UTF-8. This is reported instead of the errors that tsc finds in such a file. */
export class EncodingError extends BuildError {}

/**
 * The settings of package.json. All but `version` and `main` are in its field "quorate".
 *
 * @typedef {object} Project
 * @property {string} name The name of the module.
 * @property {string} version
 * @property {string} main The file whose default export is the module.
 * @property {string[]} clients The files for generated clients.
 * @property {boolean} [separateRuntime] True if a new client imports its runtime from a file of its own.
 * @property {string[]} tests The directories with the tests.
 * @property {string} [worker] The program that `quorate dev --watch` runs.
 * @property {true} [strict] Only a project's library from before 0.2.0 reads this, and then refuses unknown fields.
 * @property {boolean} [strictKeys] Whether an id that a call generates stays with the call's partition key. It also
 *   makes a deployment refuse a module that would change its meaning on several partitions.
 * @property {boolean} [strictTimes] Whether the HTTP API refuses a timestamp that seems to have the wrong unit.
 */

/** @type {(problem: string, hint: string) => BuildError} */
const invalid = (problem, hint) => new BuildError("no-module-crate", `package.json: ${problem}`, hint);

/** @type {(list: unknown) => boolean} */
const isStringList = (list) => Array.isArray(list) && list.every((item) => typeof item === "string");

function parsePackage() {
  checkEncoding("package.json");
  try {
    const withoutByteOrderMark = readFileSync("package.json", "utf8").replace(/^\uFEFF/, "");
    return JSON.parse(withoutByteOrderMark);
  } catch (error) {
    throw invalid(String(error), "correct the file");
  }
}

/** @returns {Project} */
export function readPackage() {
  const json = parsePackage();
  const { version, main = DEFAULT_MAIN, quorate: settings } = json ?? {};
  const withoutScope = typeof json?.name === "string" ? json.name.replace(/^@[^/]+\//, "") : undefined;
  const { name = withoutScope, clients = [], tests = ["."], ...optional } = settings ?? {};
  const { separateRuntime, worker, strict, strictKeys, strictTimes, ...unknown } = optional;
  if (typeof name !== "string" || !/^[a-z0-9-]{1,64}$/.test(name)) {
    const hint = `the module has the name of the package without its scope, or that in "quorate": { "name": "shop" }`;
    throw invalid('"name" must have 1 to 64 of a-z, 0-9 and -', hint);
  }
  if (typeof version !== "string") throw invalid('"version" is missing', 'add "version": "0.1.0"');
  if ((strict ?? true) !== true) {
    throw invalid('"strict" cannot be turned off', "remove it: a module always refuses an unknown field");
  }
  const areValid =
    isStringList(clients) &&
    isStringList(tests) &&
    typeof (separateRuntime ?? true) === "boolean" &&
    typeof (worker ?? "") === "string" &&
    typeof (strictKeys ?? true) === "boolean" &&
    typeof (strictTimes ?? true) === "boolean" &&
    Object.keys(unknown).length === 0;
  if (!areValid) {
    const hint =
      'it may be { "name": "shop", "strictKeys": true, "strictTimes": true, "clients": ["web/client.ts"], "separateRuntime": true, "worker": "worker/main.ts", "tests": ["tests"] }';
    throw invalid('"quorate" is invalid', hint);
  }
  const checks = { strict, strictKeys, strictTimes };
  return { name, version, main: String(main), clients, separateRuntime, tests, worker, ...checks };
}

/** Throws if Yarn has installed the packages without node_modules, where tsc looks for their types. */
export function refusePlugAndPlay(directory = resolve()) {
  if (existsSync(resolve(directory, ".pnp.cjs"))) {
    const hint = "run `yarn config set nodeLinker node-modules`, and then `yarn install`";
    throw new BuildError("toolchain-missing", "tsc cannot read the packages of Yarn's Plug'n'Play", hint);
  }
  // In a workspace, the file is in the root.
  if (dirname(directory) !== directory) refusePlugAndPlay(dirname(directory));
}

/** Returns the directory of an installed package. @param {string} name */
export function installed(name) {
  try {
    return dirname(projectRequire.resolve(`${name}/package.json`));
  } catch {
    refusePlugAndPlay();
    const hint = `run \`npm install\`; package.json must list ${name} in "devDependencies"`;
    throw new BuildError("toolchain-missing", `the package ${name} is not installed`, hint);
  }
}

/** Returns the name of the installed package that contains this file, if any. @param {string} path */
export const packageOf = (path) => /^(?:.*\/)?node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(path)?.[1];

/**
 * Returns the name of a file of the library, such as `sdk/start.ts`, or nothing for another file. That name is the
 * same wherever a project has the library: unpacked by the CLI, installed by npm, or as sources in sdk/.
 *
 * @param {string} path
 */
export function nameInLibrary(path) {
  if (path.startsWith(`${unpacked}/`)) return `sdk${path.slice(unpacked.length)}`;
  if (packageOf(path) === "quorate") return path.replace(/^.*node_modules\/quorate/, "sdk");
  return path.startsWith("sdk/") && !packageOf(path) ? path : undefined;
}

/**
 * Returns who wrote an input of a bundle: the module's "author", Quorate's "library", or an installed "package".
 * A package of the workspace counts as the author's.
 *
 * @param {string} path
 */
export function originOf(path) {
  // The files that the build adds have names such as `<start>`.
  if (nameInLibrary(path) || path.startsWith("<")) return "library";
  return packageOf(path) ? "package" : "author";
}

/** Refuses a source file that is not UTF-8, because esbuild would silently misread it. @param {string} path */
export function checkEncoding(path) {
  if (!/\.([cm]?[jt]sx?|json|txt)$/.test(path) || !existsSync(path)) return;
  const bytes = readFileSync(path);
  // UTF-16 without a byte order mark can be valid UTF-8, but its first character has a zero byte.
  const looksLikeUtf16 = bytes.subarray(0, 2).includes(0);
  if (isUtf8(bytes) && !looksLikeUtf16) return;
  // Latin-1 has one character for each byte, so it splits the lines without changing them.
  const lines = bytes.toString("latin1").split("\n");
  const firstInvalid = lines.findIndex((text) => !isUtf8(Buffer.from(text, "latin1")));
  // If the file only looks like UTF-16, no line is invalid.
  const line = firstInvalid === -1 ? 1 : firstInvalid + 1;
  const message = `${path}:${line}: the file is not UTF-8`;
  throw new EncodingError("build-failed", message, "save it with the encoding UTF-8");
}

const warnings = new Set();

/** Prints a warning once, although several modules may share its cause. @param {string} text */
export function warn(text) {
  if (!warnings.has(text)) console.error(`warning: ${text}`);
  warnings.add(text);
}
