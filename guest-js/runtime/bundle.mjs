// Runs esbuild. Modules and tests resolve their imports here, with the same rules.

import { isBuiltin } from "node:module";
import { resolve } from "node:path";
import { BuildError, checkEncoding, installed, originOf, projectRequire, SEE_ABOVE } from "./project.mjs";

/** @typedef {import("esbuild").BuildOptions} Options */

/** @returns {typeof import("esbuild")} */
const esbuild = () => projectRequire(installed("esbuild"));

/**
 * Gives the packages of a workspace the project's library, which only the project's tsconfig.json names.
 *
 * @type {import("esbuild").Plugin}
 */
const oneLibrary = {
  name: "library",
  setup(build) {
    const resolveDir = resolve();
    build.onResolve({ filter: /^quorate(\/|$)/ }, ({ path, kind, resolveDir: from }) =>
      from === resolveDir ? undefined : build.resolve(path, { kind, resolveDir }),
    );
  },
};

/**
 * Bundles, and prints nothing.
 *
 * @param {Options} options
 * @returns {Promise<Partial<import("esbuild").BuildResult> & Pick<import("esbuild").BuildResult, "errors" | "warnings">>}
 */
export async function tryBundle({ plugins = [], ...options }) {
  try {
    return await esbuild().build({
      bundle: true,
      metafile: true,
      logLevel: "silent",
      platform: "neutral",
      mainFields: ["module", "main"],
      plugins: [oneLibrary, ...plugins],
      ...options,
    });
  } catch (error) {
    if (!(error instanceof Error && "errors" in error)) throw error;
    return /** @type {import("esbuild").BuildFailure} */ (error);
  }
}

/** Bundles, prints the messages, and throws after an error. @param {Options} options */
export async function bundle(options) {
  const { errors, warnings, metafile, outputFiles = [] } = await tryBundle(options);
  const files = [...Object.keys(metafile?.inputs ?? {}), ...errors.map((it) => it.location?.file ?? "")];
  for (const path of files) if (originOf(path) !== "package") checkEncoding(path);
  const color = process.stderr.isTTY === true;
  const messages = [
    ...(await esbuild().formatMessages(warnings, { kind: "warning", color })),
    ...(await esbuild().formatMessages(errors.slice(0, 6).map(explain), { kind: "error", color })),
  ];
  process.stderr.write(messages.join(""));
  if (!metafile) throw new BuildError("build-failed", "esbuild cannot bundle the code", SEE_ABOVE);
  return { metafile, outputFiles };
}

/** @param {import("esbuild").Message} error */
function explain(error) {
  const path = /^Could not resolve "(.*)"$/.exec(error.text)?.[1];
  if (!path || !isBuiltin(path)) return error;
  const text = `a module cannot import "${path}": it does not run in Node.js, and has no files or network`;
  return { ...error, text, notes: [] };
}
