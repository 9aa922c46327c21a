// Bundles a worker in TypeScript with the project's esbuild, and runs the bundle.
// Node.js alone knows neither the paths of tsconfig.json, nor enums, nor imports without an extension.
//
// worker.rs passes this script to `node -e`, in the directory of the project. The first argument is the worker's file.

const { renameSync } = require("node:fs");
const { dirname, resolve, sep } = require("node:path");
const { pathToFileURL } = require("node:url");

const outfile = resolve("target/worker.mjs");

/** Matches an import that is neither relative nor absolute: the name of a package, or an alias from tsconfig.json. */
const BARE_IMPORT = /^[^./]/;
const TYPESCRIPT_FILE = /\.[cm]?tsx?$/;

/**
 * A plugin that keeps packages out of the bundle, because they may have native code or read files of their own.
 *
 * Two kinds of bare import are still bundled, because Node.js could not load them: an alias for a file of the project,
 * and a package of the workspace whose entry is TypeScript.
 */
const externalPackages = {
  name: "external-packages",
  setup(build) {
    // Returning `undefined` leaves the import to esbuild, which bundles it.
    build.onResolve({ filter: BARE_IMPORT }, async ({ path, kind, resolveDir, pluginData }) => {
      // `build.resolve` calls this function again. `pluginData` marks those calls.
      const isOwnLookup = pluginData === externalPackages;
      if (isOwnLookup || kind === "entry-point") return undefined;
      const resolveFrom = (directory) =>
        build.resolve(path, { kind, resolveDir: directory, pluginData: externalPackages });

      const found = await resolveFrom(resolveDir);
      if (found.errors.length > 0 || found.external) return { path, external: true };

      const isInstalled = found.path.includes(`${sep}node_modules${sep}`);
      if (!isInstalled) {
        const isInProject = found.path.startsWith(process.cwd() + sep);
        if (isInProject || TYPESCRIPT_FILE.test(found.path)) return undefined;
        return { path: found.path, external: true };
      }

      // Node.js looks for the package from the directory of the bundle. A dependency of another package of the
      // workspace may not be found from there, and is then imported by its absolute path.
      const foundFromBundle = await resolveFrom(dirname(outfile));
      return { path: foundFromBundle.path === found.path ? path : found.path, external: true };
    });
  },
};

async function bundle() {
  // The workers of all partitions build the bundle at the same time, so each writes its own file and renames it.
  const temporaryFile = `${outfile}.${process.pid}`;
  await require("esbuild").build({
    entryPoints: [process.argv[1]],
    outfile: temporaryFile,
    bundle: true,
    platform: "node",
    format: "esm",
    sourcemap: "inline",
    // By default, esbuild also follows the export condition `module`, which Node.js does not know.
    conditions: [],
    plugins: [externalPackages],
  });
  renameSync(temporaryFile, outfile);
}

bundle().then(
  () => import(pathToFileURL(outfile)),
  (error) => {
    // esbuild has already printed the errors of a failed build. Any other error means that esbuild did not run.
    if (!error.errors) console.error("a worker in TypeScript needs the package esbuild:", error.message);
    process.exit(1);
  },
);
