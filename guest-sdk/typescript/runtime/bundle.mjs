// Runs esbuild, for module.mjs and tests.mjs. So modules and tests resolve their imports by the same rules.

import { isBuiltin } from "node:module";
import { resolve } from "node:path";
import { noteLoadedFiles } from "./inputs.mjs";
import { BuildError, checkEncoding, installed, originOf, projectRequire, SEE_ABOVE } from "./project.mjs";

/** @typedef {import("esbuild").BuildOptions} Options */

const SHOWN_ERRORS_MAX = 6;

/** Loads the project's own esbuild. @returns {typeof import("esbuild")} */
export const esbuild = () => projectRequire(installed("esbuild"));

/**
 * Resolves each import of "quorate" as if it came from the project's directory. Only the project's tsconfig.json
 * says where the library is, so other packages of a workspace would not find it.
 *
 * @type {import("esbuild").Plugin}
 */
const oneLibrary = {
  name: "library",
  setup(build) {
    const projectDirectory = resolve();
    build.onResolve({ filter: /^quorate(\/|$)/ }, ({ path, kind, resolveDir }) => {
      // esbuild can resolve an import from the project's directory by itself. This also ends the recursion, because
      // `build.resolve` comes back here.
      if (resolveDir === projectDirectory) return undefined;
      return build.resolve(path, { kind, resolveDir: projectDirectory });
    });
  },
};

/**
 * Bundles, and prints nothing. After a failure, the result has errors and no `metafile`.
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
      plugins: [noteLoadedFiles, oneLibrary, ...plugins],
      ...options,
    });
  } catch (error) {
    // For mistakes in the code, esbuild throws an error that has the lists `errors` and `warnings`.
    if (!(error instanceof Error && "errors" in error)) throw error;
    return /** @type {import("esbuild").BuildFailure} */ (error);
  }
}

/** Bundles, prints the messages, and throws after an error. @param {Options} options */
export async function bundle(options) {
  const { errors, warnings, metafile, outputFiles = [] } = await tryBundle(options);
  const inputs = Object.keys(metafile?.inputs ?? {});
  const filesWithErrors = errors.map((error) => error.location?.file ?? "");
  // Refuse source files that are not UTF-8, which esbuild would misread. Installed packages are not checked.
  for (const path of [...inputs, ...filesWithErrors]) {
    if (originOf(path) !== "package") checkEncoding(path);
  }
  const shownErrors = errors.slice(0, SHOWN_ERRORS_MAX).map(explainNodeImport);
  const color = process.stderr.isTTY === true;
  const messages = [
    ...(await esbuild().formatMessages(warnings, { kind: "warning", color })),
    ...(await esbuild().formatMessages(shownErrors, { kind: "error", color })),
  ];
  process.stderr.write(messages.join(""));
  if (!metafile) throw new BuildError("build-failed", "esbuild cannot bundle the code", SEE_ABOVE);
  return { metafile, outputFiles };
}

/**
 * Rewords the error for an import such as "node:fs". Returns other errors unchanged.
 *
 * @param {import("esbuild").Message} error
 */
function explainNodeImport(error) {
  // esbuild names the import only in its message.
  const path = /^Could not resolve "(.*)"$/.exec(error.text)?.[1];
  if (!path || !isBuiltin(path)) return error;
  const text = `a module cannot import "${path}": it does not run in Node.js, and has no files or network`;
  return { ...error, text, notes: [] };
}
