// Builds one module: bundles its code with the globals that it uses, and takes the snapshot.

import { readFileSync } from "node:fs";
import { bundle, tryBundle } from "./bundle.mjs";
import { MARKS, preludeOf, REDIRECTS, runtimeFiles, warnOfMissing } from "./globals.mjs";
import { BuildError, packageOf, warn } from "./project.mjs";
import { snapshot, TopLevelError } from "./snapshot.mjs";

const LARGEST_INPUTS = 5;
/** The default of the limit `module-max`, less the header of the schema. */
const MODULE_BYTES_MAX = (8 << 20) - 1024;

/**
 * Some packages need Node.js, but have other files for browsers. Those may need a page, so they come second.
 *
 * @type {import("./bundle.mjs").Options}
 */
const FOR_BROWSERS = {
  platform: "browser",
  mainFields: ["browser", "module", "main"],
  conditions: ["worker"],
};

/**
 * @param {string} main The file whose default export is the module.
 * @param {import("./project.mjs").Project} project
 */
export async function buildModule(main, { name, version, strict }) {
  const start = `import { start } from "quorate/start";
    import module from ${JSON.stringify(`./${main}`)};
    start(module, ${JSON.stringify({ name, version, strict })});`;
  /** @type {(prelude: string, define: Record<string, string>) => import("./bundle.mjs").Options} */
  const options = (prelude, define) => ({
    stdin: { contents: prelude + start, resolveDir: ".", sourcefile: "<start>" },
    outfile: "bundle.js",
    write: false,
    format: "iife",
    target: "es2023",
    define: { "process.env.NODE_ENV": '"production"', ...define },
    sourcemap: "external",
    sourcesContent: false,
    plugins: [runtimeFiles],
  });
  let platform = {};
  let marked = await tryBundle(options("", MARKS));
  if (!marked.metafile) {
    platform = FOR_BROWSERS;
    marked = await tryBundle({ ...options("", MARKS), ...platform });
  }
  // After a failure, the last run reports the errors.
  const [markedMap, markedScript] = marked.outputFiles ?? [];
  const prelude = preludeOf(markedScript?.text ?? "");
  const { outputFiles, metafile } = await bundle({ ...options(prelude, REDIRECTS), ...platform });
  const [map, script] = outputFiles;
  if (!map?.path.endsWith(".map") || !script) throw new Error("esbuild has returned no bundle");
  warnOfMissing(markedScript.text, markedMap.text);
  try {
    const runtime = readFileSync(new URL("runtime.wasm", import.meta.url));
    let { code, schema } = snapshot(runtime, script.contents, JSON.parse(map.text));
    if (code.length + Buffer.byteLength(schema) > MODULE_BYTES_MAX) {
      warn(`to save room, \`toString\` of a function will not give its code; ${largestInputs(metafile)}`);
      ({ code, schema } = snapshot(runtime, script.contents, JSON.parse(map.text), false));
    }
    const sources = Object.keys(metafile.inputs).filter((path) => !packageOf(path) && !path.startsWith("<"));
    return { code, schema, sources, largest: largestInputs(metafile) };
  } catch (error) {
    if (!(error instanceof TopLevelError)) throw error;
    const size = /memory/.test(error.message) ? `; ${largestInputs(metafile)}` : "";
    const hint = `top-level code runs once, during the build${size}`;
    throw new BuildError("build-failed", `cannot load ${main}: ${error.message}`, hint);
  }
}

/** Names the packages and files with the most code in a bundle. @param {import("esbuild").Metafile} metafile */
function largestInputs({ outputs }) {
  const sizes = new Map();
  for (const [path, { bytesInOutput }] of Object.entries(outputs["bundle.js"].inputs)) {
    const name = packageOf(path) ?? (path.startsWith("sdk/") ? "sdk/" : path);
    sizes.set(name, (sizes.get(name) ?? 0) + bytesInOutput);
  }
  const largest = [...sizes].sort((a, b) => b[1] - a[1]).slice(0, LARGEST_INPUTS);
  return `the largest inputs are ${largest.map(([name, bytes]) => `${name} (${Math.ceil(bytes / 1024)} KiB)`).join(", ")}`;
}
