// Converts a worker in TypeScript, whose path is the first argument, and runs it.

const { renameSync } = require("node:fs");
const { dirname, resolve, sep } = require("node:path");
const { pathToFileURL } = require("node:url");

const outfile = resolve("target/worker.mjs");

/**
 * Leaves packages to Node.js, because they may have native code or files of their own. Only a package of the
 * workspace whose entry is TypeScript is bundled, and a file of the project that has an alias.
 */
const externalPackages = {
  name: "external-packages",
  setup(build) {
    build.onResolve({ filter: /^[^./]/ }, async ({ path, kind, resolveDir, pluginData }) => {
      if (pluginData === externalPackages || kind === "entry-point") return undefined;
      const find = (resolveDir) => build.resolve(path, { kind, resolveDir, pluginData: externalPackages });
      const found = await find(resolveDir);
      if (found.errors.length > 0 || found.external) return { path, external: true };
      const isInstalled = found.path.includes(`${sep}node_modules${sep}`);
      const isOwn = found.path.startsWith(process.cwd() + sep);
      if (!isInstalled && (isOwn || /\.[cm]?tsx?$/.test(found.path))) return undefined;
      // The dependency of another package of the workspace may be out of reach from the bundle.
      const isInReach = isInstalled && (await find(dirname(outfile))).path === found.path;
      return { path: isInReach ? path : found.path, external: true };
    });
  },
};

async function bundle() {
  // The workers of all partitions write this file at once.
  const own = `${outfile}.${process.pid}`;
  await require("esbuild").build({
    entryPoints: [process.argv[1]],
    outfile: own,
    bundle: true,
    platform: "node",
    format: "esm",
    sourcemap: "inline",
    // Node.js knows no condition `module`.
    conditions: [],
    plugins: [externalPackages],
  });
  renameSync(own, outfile);
}

bundle().then(
  () => import(pathToFileURL(outfile)),
  (error) => {
    if (!error.errors) console.error("a worker in TypeScript needs the package esbuild:", error.message);
    process.exit(1);
  },
);
