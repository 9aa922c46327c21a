// Helpers for react.js and shop.js, which create a project with the CLI and start their own nodes.
//
// The first argument of these scripts is the path of the CLI. To run one by hand, use an empty directory and the
// packages of `Environment::react`:
//
//     NODE_PATH=~/.cache/quorate-tests/node-react-1/node_modules node PATH/shop.js PATH/quorate

const { execFileSync, spawn } = require("node:child_process");
const { once } = require("node:events");
const { openSync, symlinkSync, writeFileSync } = require("node:fs");
const { resolve } = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
const { listen } = require("./browser.js");

const binary = resolve(process.argv[2]);

/** Runs the CLI, and returns its standard output. */
const quorate = (...args) => execFileSync(binary, args, { encoding: "utf8", stdio: [0, "pipe", 2] });

/** Creates the project `shop` from a template, and makes it the working directory. */
function enterProject(template) {
  quorate("new", "shop", "--language", "ts", "--template", template);
  process.chdir("shop");
  // The link replaces `npm install`.
  symlinkSync(process.env.NODE_PATH, "node_modules");
}

/** Starts a process that ends with this one. Its output goes to the file `log`. */
function start(log, program, args, env) {
  const file = openSync(log, "a");
  const child = spawn(program, args, { stdio: ["ignore", file, file], env: { ...process.env, ...env } });
  process.on("exit", () => child.kill("SIGKILL"));
  return child;
}

/** Repeats `attempt` until it returns a truthy value, and returns that. Ignores its errors until the deadline. */
async function waitFor(what, attempt) {
  let error;
  for (const end = Date.now() + 240_000; Date.now() < end; await sleep(200)) {
    try {
      const result = await attempt();
      if (result) return result;
    } catch (cause) {
      error = cause;
    }
  }
  throw new Error(`waited in vain until ${what}`, { cause: error });
}

/** Returns unused ports on the loopback address. */
async function freePorts(count) {
  const servers = await Promise.all(Array.from({ length: count }, async () => (await listen())[0]));
  const ports = servers.map((server) => server.address().port);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return ports;
}

/** Each node has one port for each of these. */
const LISTENERS = ["client", "raft", "admin", "health", "http"];

/**
 * Starts a secure cluster with the project's module and the client `worker`. `tables` is added to the configuration of
 * each node. Returns the URLs of the HTTP API, and a function that kills the leader.
 */
async function startNodes(count, tables) {
  const ports = await freePorts(LISTENERS.length * count);
  const ids = Array.from({ length: count }, (_, index) => index + 1);
  const address = (id, listener) => {
    const port = ports[LISTENERS.length * (id - 1) + LISTENERS.indexOf(listener)];
    return `127.0.0.1:${port}`;
  };

  quorate("identity", "new", "keys", ...ids.flatMap((id) => ["--host", `${id}=127.0.0.${id}`]));
  const processes = ids.map((id) => {
    const file = `keys/seat-${id}/quorate.toml`;
    const lines = [
      `[node]\nid = ${id}\ndata-dir = "${resolve(`data-${id}`)}"\nmemory = "512MiB"`,
      `[security]\nidentity = "."`,
      `[listen]\nclient = "tcp://${address(id, "client")}"\nraft = "tcp://${address(id, "raft")}"`,
      `admin = "${address(id, "admin")}"\nhealth = "${address(id, "health")}"\nhttp = "${address(id, "http")}"`,
      `[cluster]\nform = true`,
      `[cluster.peers]\n${ids.map((peer) => `${peer} = "tcp://${address(peer, "raft")}"`).join("\n")}`,
      `[genesis]\nmodule = "${resolve("target/shop.wasm")}"`,
    ];
    writeFileSync(file, [...lines, tables].join("\n"));
    return start(`node-${id}.log`, binary, ["serve", "--config", file]);
  });
  for (const id of ids) {
    await waitFor(`node ${id} is ready`, async () => (await fetch(`http://${address(id, "health")}/readyz`)).ok);
  }
  const asAdmin = ["--identity", "keys/admin", "--endpoints", `tcp://${address(1, "client")}`];
  quorate("access", "add", "worker", "--out", "keys/worker", ...asAdmin);

  const isLeader = async (id) => {
    const metrics = await (await fetch(`http://${address(id, "health")}/metrics`)).text();
    return /^quorate_server_is_leader 1/m.test(metrics);
  };
  async function killLeader() {
    const leader = await waitFor("a node leads", async () => {
      const leads = await Promise.all(ids.map(isLeader));
      return ids.find((_, index) => leads[index]);
    });
    processes[leader - 1].kill("SIGKILL");
  }
  return { urls: ids.map((id) => `http://${address(id, "http")}`), killLeader };
}

module.exports = { binary, enterProject, freePorts, quorate, sleep, start, startNodes, waitFor };
