// Builds a WebAssembly module from the author's TypeScript. The module runs in QuickJS, which lacks globals such as
// `URL`. The build supplies some of them, but only if the code uses them. So it has three steps:
//
// 1. Make a *marked* bundle, in which esbuild renames each missing global: `URL` becomes `quorate$global$URL`. This
//    bundle never runs. A search in it shows which of these globals the code uses (globals.mjs).
// 2. Make the real bundle. It begins with a *prelude*, which imports the code for the globals that the build supplies.
// 3. Run its top-level code, and save the memory as a WebAssembly module (snapshot.mjs).

import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { bundle, esbuild, tryBundle } from "./bundle.mjs";
import { MARKS, preludeOf, REDIRECTS, runtimeFiles } from "./globals.mjs";
import { warnOfMissing } from "./missing-globals.mjs";
import { BuildError, nameInLibrary, packageOf, warn } from "./project.mjs";
import { snapshot, TopLevelError } from "./snapshot.mjs";

/** @typedef {import("./bundle.mjs").Options} Options */

/** The number of inputs that a message about the module's size names. */
const SHOWN_INPUTS_MAX = 5;
/** Limit for code and schema. By default, a cluster accepts 8 MiB, of which we leave 1 KiB for the schema's header. */
const MODULE_BYTES_MAX = (8 << 20) - 1024;

/**
 * The options for a second try, if bundling fails. Some packages import parts of Node.js, but have separate files for
 * browsers. Those files are not the first choice, because they may need a web page.
 *
 * @type {Options}
 */
const FOR_BROWSERS = {
  platform: "browser",
  mainFields: ["browser", "module", "main"],
  conditions: ["worker"],
};

/**
 * Returns the module's code and schema, and a sentence that names its largest inputs.
 *
 * @param {string} main The file whose default export is the module.
 * @param {import("./project.mjs").Project} project
 */
export async function buildModule(main, { name, version, strict, strictKeys, strictTimes }) {
  const entry = `import { start } from "quorate/start";
    import module from ${JSON.stringify(`./${main}`)};
    start(module, ${JSON.stringify({ name, version, strict, strictKeys, strictTimes })});`;

  const marked = await bundleMarked(entry);
  // `REDIRECTS` replaces members of `Intl` and `crypto`, so that using one fails with advice.
  const options = bundleOptions(preludeOf(marked.code) + entry, REDIRECTS);
  // If the marked bundle has failed, the real one fails too, and reports the errors.
  const { outputFiles, metafile } = await bundle({ ...options, ...marked.platform });
  const [map, script] = outputFiles;
  if (!map?.path.endsWith(".map") || !script) throw new Error("esbuild has returned no bundle");
  warnOfMissing(marked.code, marked.sourceMap);

  const largest = describeLargestInputs(metafile);
  const toolchain = hashToolchain(Object.keys(metafile.inputs), { strict, strictKeys });
  try {
    const { code, schema } = snapshotWithinLimit(script.contents, JSON.parse(map.text), largest, toolchain);
    return { code, schema, largest };
  } catch (error) {
    if (!(error instanceof TopLevelError)) throw error;
    let hint = "top-level code runs once, during the build";
    // The runtime reports a failure only as a string.
    if (/memory/.test(error.message)) hint += `; ${largest}`;
    throw new BuildError("build-failed", `cannot load ${main}: ${error.message}`, hint);
  }
}

/**
 * Returns the marked bundle, which is empty after a failure. `platform` has further options for the real bundle:
 * none, or `FOR_BROWSERS` if the first try has failed.
 *
 * @param {string} entry
 */
async function bundleMarked(entry) {
  const options = bundleOptions(entry, MARKS);
  let platform = {};
  let result = await tryBundle(options);
  if (!result.metafile) {
    platform = FOR_BROWSERS;
    result = await tryBundle({ ...options, ...platform });
  }
  const [map, script] = result.outputFiles ?? [];
  return { code: script?.text ?? "", sourceMap: map?.text ?? "", platform };
}

/**
 * @param {string} entry The code at which the bundle starts.
 * @param {Record<string, string>} define The globals that esbuild replaces.
 * @returns {Options}
 */
function bundleOptions(entry, define) {
  return {
    stdin: { contents: entry, resolveDir: ".", sourcefile: "<start>" },
    outfile: "bundle.js",
    write: false,
    format: "iife",
    target: "es2023",
    define: { "process.env.NODE_ENV": '"production"', ...define },
    sourcemap: "external",
    sourcesContent: false,
    plugins: [runtimeFiles],
  };
}

/**
 * Takes the snapshot. If the module is too large, takes it again without the source text of the functions.
 *
 * @param {Uint8Array} script
 * @param {import("./positions.mjs").SourceMap} sourceMap
 * @param {string} largest The result of `describeLargestInputs`.
 * @param {string | undefined} toolchain The result of `hashToolchain`.
 */
function snapshotWithinLimit(script, sourceMap, largest, toolchain) {
  const runtime = readFileSync(new URL("runtime.wasm", import.meta.url));
  const full = snapshot(runtime, script, sourceMap, { toolchain });
  if (full.code.length + Buffer.byteLength(full.schema) <= MODULE_BYTES_MAX) return full;
  warn(`to save room, \`toString\` of a function will not give its code; ${largest}`);
  return snapshot(runtime, script, sourceMap, { keepsSource: false, toolchain });
}

/**
 * Hashes the inputs that all fingerprints cover: the runtime, the library, and the tools and settings that compile it.
 * Returns nothing if the project has the library in an unusual place, because its files are then unknown.
 *
 * @param {string[]} inputs The files in the bundle, including those whose code is unused.
 * @param {object} settings
 */
function hashToolchain(inputs, settings) {
  const library = inputs.filter(nameInLibrary).sort();
  const names = library.map(nameInLibrary);
  if (!names.includes("sdk/start.ts")) return undefined;
  const hash = createHash("sha256").update(JSON.stringify([esbuild().version, settings, names]));
  for (const file of [new URL("runtime.wasm", import.meta.url), "tsconfig.json", ...library]) {
    hash.update(readFileSync(file)).update("\0");
  }
  return hash.digest("hex");
}

/** Names the packages and files with the most code in a bundle. @param {import("esbuild").Metafile} metafile */
function describeLargestInputs({ outputs }) {
  const sizes = new Map();
  for (const [path, { bytesInOutput }] of Object.entries(outputs["bundle.js"].inputs)) {
    // A package counts as one input, and so does the library.
    const name = nameInLibrary(path) ? "quorate" : (packageOf(path) ?? path);
    sizes.set(name, (sizes.get(name) ?? 0) + bytesInOutput);
  }
  const inputs = [...sizes].map(([name, bytes]) => ({ name, bytes }));
  inputs.sort((a, b) => b.bytes - a.bytes);
  const shown = inputs
    .slice(0, SHOWN_INPUTS_MAX)
    .map(({ name, bytes }) => `${name} (${Math.ceil(bytes / 1024)} KiB)`);
  return `the largest inputs are ${shown.join(", ")}`;
}
