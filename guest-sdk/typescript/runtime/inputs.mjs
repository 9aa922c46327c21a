// Collects the files that a build reads, even if it fails, so that `quorate dev --watch` can watch them.

import { existsSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, isAbsolute, join, resolve } from "node:path";
import { packageOf } from "./project.mjs";

/** Absolute paths. @type {Set<string>} */
const inputs = new Set();

/** Notes each file that esbuild loads. After a failure, esbuild has no list of them. @type {import("esbuild").Plugin} */
export const noteLoadedFiles = {
  name: "inputs",
  setup(build) {
    build.onLoad({ filter: /./, namespace: "file" }, ({ path }) => void inputs.add(path));
  },
};

/** Notes the files in the output of `tsc --listFiles`, and returns the other lines. @param {string} output */
export function takeListedFiles(output) {
  const messages = [];
  for (const line of output.split("\n")) {
    if (!isAbsolute(line) || !existsSync(line)) messages.push(line);
    // The typings of installed packages are many, and change only together with the lock file.
    else if (!packageOf(line)) inputs.add(line);
  }
  return messages.join("\n");
}

/** Returns the noted files, and the configuration files that apply to them. */
export function listInputs() {
  const directories = new Set([resolve()]);
  for (const file of inputs) if (!packageOf(file)) directories.add(dirname(file));
  const all = new Set(inputs);
  // The loop also visits the parents that it adds.
  for (const directory of directories) {
    directories.add(dirname(directory));
    if (existsSync(join(directory, "package.json"))) all.add(join(directory, "package.json"));
    addTsconfig(join(directory, "tsconfig.json"), all);
  }
  return [...all];
}

/** Adds a tsconfig.json and those that it extends. @type {(file: string, files: Set<string>) => void} */
function addTsconfig(file, files) {
  if (files.has(file) || !existsSync(file)) return;
  files.add(file);
  // The file may have comments or mistakes, so it is searched instead of parsed.
  const bases = /"extends"\s*:\s*(\[[^\]]*\]|"[^"]*")/.exec(readFileSync(file, "utf8"))?.[1] ?? "";
  for (const [, base = ""] of bases.matchAll(/"([^"]+)"/g)) {
    try {
      addTsconfig(createRequire(file).resolve(base), files);
    } catch {
      // tsc reports a file that does not exist.
    }
  }
}
