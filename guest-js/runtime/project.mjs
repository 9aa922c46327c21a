// The project in the current directory: its settings, its tools, and the errors that its author sees.

import { isUtf8 } from "node:buffer";
import { existsSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, resolve } from "node:path";

export const NODE_VERSION_MIN = 20;
export const SEE_ABOVE = "see its messages above";
const DEFAULT_MAIN = "src/module.ts";

export const projectRequire = createRequire(resolve("package.json"));

/** An error for the user, with a slug of docs/errors/. */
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

/** A source file is not UTF-8. This explains the errors of tsc in it. */
export class EncodingError extends BuildError {}

/** @typedef {{ name: string, version: string, main: string, clients: string[], tests: string[], worker?: string, strict?: boolean }} Project */

/** @returns {Project} */
export function readPackage() {
  /** @type {(problem: string, hint: string) => BuildError} */
  const invalid = (problem, hint) => new BuildError("no-module-crate", `package.json: ${problem}`, hint);
  checkEncoding("package.json");
  let json;
  try {
    json = JSON.parse(readFileSync("package.json", "utf8").replace(/^\uFEFF/, ""));
  } catch (error) {
    throw invalid(String(error), "correct the file");
  }
  const { version, main = DEFAULT_MAIN, quorate: settings } = json ?? {};
  const withoutScope = typeof json?.name === "string" ? json.name.replace(/^@[^/]+\//, "") : undefined;
  const { name = withoutScope, clients = [], tests = ["."], worker, strict, ...unknown } = settings ?? {};
  if (typeof name !== "string" || !/^[a-z0-9-]{1,64}$/.test(name)) {
    const hint = `the module has the name of the package without its scope, or that in "quorate": { "name": "shop" }`;
    throw invalid('"name" must have 1 to 64 of a-z, 0-9 and -', hint);
  }
  if (typeof version !== "string") throw invalid('"version" is missing', 'add "version": "0.1.0"');
  /** @type {(list: unknown) => boolean} */
  const isList = (list) => Array.isArray(list) && list.every((item) => typeof item === "string");
  const areValid =
    isList(clients) && isList(tests) && isList([worker ?? ""]) && typeof (strict ?? true) === "boolean";
  if (!areValid || Object.keys(unknown).length > 0) {
    const hint =
      'it may be { "name": "shop", "strict": true, "clients": ["web/client.ts"], "worker": "worker/main.ts", "tests": ["tests"] }';
    throw invalid('"quorate" is invalid', hint);
  }
  return { name, version, main: String(main), clients, tests, worker, strict };
}

/** Returns the directory of an installed package. @param {string} name */
export function installed(name) {
  try {
    return dirname(projectRequire.resolve(`${name}/package.json`));
  } catch {
    const hint = `run \`npm install\`; package.json must list ${name} in "devDependencies"`;
    throw new BuildError("toolchain-missing", `the package ${name} is not installed`, hint);
  }
}

/** Returns the name of the installed package that has this file. @param {string} path */
export const packageOf = (path) => /^(?:.*\/)?node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(path)?.[1];

/**
 * Says who has written an input of a bundle. A package of the workspace is the author's.
 *
 * @param {string} path
 */
export const originOf = (path) =>
  packageOf(path) ? "package" : /^sdk\/|^</.test(path) ? "library" : "author";

/** Refuses a file that esbuild would read as other text than its author sees. @param {string} path */
export function checkEncoding(path) {
  if (!/\.([cm]?[jt]sx?|json|txt)$/.test(path) || !existsSync(path)) return;
  const bytes = readFileSync(path);
  // UTF-16 without a byte order mark can be valid UTF-8.
  if (isUtf8(bytes) && !bytes.subarray(0, 2).includes(0)) return;
  const lines = bytes.toString("latin1").split("\n");
  const line = lines.findIndex((text) => !isUtf8(Buffer.from(text, "latin1")));
  const message = `${path}:${Math.max(line, 0) + 1}: the file is not UTF-8`;
  throw new EncodingError("build-failed", message, "save it with the encoding UTF-8");
}

const warnings = new Set();

/** Prints a warning once, although several modules may share its cause. @param {string} text */
export function warn(text) {
  if (!warnings.has(text)) console.error(`warning: ${text}`);
  warnings.add(text);
}
