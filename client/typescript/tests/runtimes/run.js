// Runs the generated client for `kv` in each runtime that the manual lists, except for browsers.
//
// runtimes.rs starts it in the directory with client.ts. The argument is the URL of a node.

const { deepStrictEqual: same } = require("node:assert");
const { execFileSync, spawn } = require("node:child_process");
const { once } = require("node:events");
const { existsSync, readdirSync, readFileSync, writeFileSync } = require("node:fs");
const { connect } = require("node:net");
const { join } = require("node:path");
const { pipeline } = require("node:stream");
const { test } = require("node:test");
const { createServer } = require("node:tls");
const { buildSync } = require("esbuild");

const node = new URL(process.argv[2]);
const limits = { timeout: 240_000 };

/** Returns the path of a program. npm has put it into a package of `scope` that is named after this platform. */
function installed(scope, file) {
  const directory = join(process.env.NODE_PATH, scope);
  return readdirSync(directory)
    .map((name) => join(directory, name, file))
    .find(existsSync);
}

buildSync({ entryPoints: ["client.ts"], format: "esm", outfile: "client.mjs" });
buildSync({ entryPoints: ["worker.mjs"], format: "esm", bundle: true, outfile: "bundle.mjs" });
const certificate = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem
  -subj /CN=proxy -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE`;
execFileSync("openssl", certificate.split(/\s+/), { stdio: "pipe" });

const commands = {
  "Node.js": [process.execPath],
  Bun: [installed("@oven", "bin/bun")],
  Deno: [installed("@deno", "deno"), "run", "--allow-net=127.0.0.1", "--allow-read", "--allow-env"],
};
for (const [name, [program, ...flags]] of Object.entries(commands)) {
  test(`the client works in ${name}`, limits, async (context) => {
    const keys = { key: readFileSync("key.pem"), cert: readFileSync("cert.pem") };
    const proxy = createServer(keys, (socket) => pipeline(socket, connect(node.port, node.hostname), socket, () => {}));
    await once(proxy.listen(0, "127.0.0.1"), "listening");
    context.after(() => proxy.close());

    const urls = [node.origin, `https://127.0.0.1:${proxy.address().port}`];
    const env = { ...process.env, DENO_NO_UPDATE_CHECK: "1", DO_NOT_TRACK: "1" };
    const child = spawn(program, [...flags, "program.mjs", ...urls], { stdio: "inherit", env });
    context.after(() => child.kill("SIGKILL"));
    same(await once(child, "exit"), [0, null]);
  });
}

// With the second date, workerd also imitates Node.js.
for (const date of ["2024-01-01", "2026-12-01"]) {
  test(`requests share a client in workerd, with the compatibility date ${date}`, limits, async (context) => {
    const config = `using Workerd = import "/workerd/workerd.capnp";
      const config :Workerd.Config = (
        sockets = [(name = "http", address = "127.0.0.1:0", http = (), service = "main")],
        services = [
          (name = "main", worker = (modules = [(name = "main", esModule = embed "bundle.mjs")],
            compatibilityDate = "${date}", globalOutbound = "node")),
          (name = "node", external = (address = "${node.host}", http = ()))]);`;
    writeFileSync("worker.capnp", config);
    const flags = ["serve", "worker.capnp", "--verbose", "--control-fd=3"];
    const workerd = spawn(installed("@cloudflare", "bin/workerd"), flags, { stdio: ["ignore", 2, 2, "pipe"] });
    context.after(() => workerd.kill("SIGKILL"));
    const [report] = await once(workerd.stdio[3], "data");

    const ask = async (key) => (await fetch(`http://127.0.0.1:${JSON.parse(report).port}/${date}/${key}`)).text();
    same(await Promise.all([...Array(20).keys()].map(ask)), Array(20).fill("done"));
    same(await ask("later"), "done");
  });
}
