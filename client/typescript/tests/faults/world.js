// Runs six writers with generated clients under random faults, and compares what they were told with what happened.
//
// The writers (writer.js and writer.py) print the outcome of each command. The module (journal.wat) lists each
// command that took effect, with its user. At the end, `checkEffects` compares the two.
//
// Between the writers and the node, a proxy loses, delays and repeats requests, refuses tokens, and passes some
// requests to a node without data. Twice, all writers are suspended, like a laptop, until the cluster has forgotten
// their responses. For this, only the node's clock is advanced, so the writers see just a few seconds pass.
//
// The arguments are a seed, the path of the CLI, the path of Python, and the first ports of two free blocks.

const assert = require("node:assert");
const { execFileSync, spawn } = require("node:child_process");
const { once } = require("node:events");
const { openSync, renameSync, writeFileSync } = require("node:fs");
const { createServer, request } = require("node:http");
const { buffer, text } = require("node:stream/consumers");
const { setTimeout: sleep } = require("node:timers/promises");
const { seeded } = require("./relay.js");

const [seed, quorate, python, firstPort, otherPort] = process.argv.slice(2);
const random = seeded(Number(seed));
/** The HTTP port of the cluster's only node. In `quorate dev`, it is 50 above the client port. */
const NODE = Number(firstPort) + 50;
/** The HTTP port of a node that never finds its cluster, and so knows no command. */
const EMPTY_NODE = Number(otherPort);
/** Number of requests between two suspends. */
const REQUESTS_PER_ROUND = 250;

/** Starts a process that ends with this one. */
function start(program, args, options) {
  const child = spawn(program, args, options);
  process.on("exit", () => child.kill("SIGKILL"));
  return child;
}

async function waitFor(what, attempt) {
  for (let count = 0; count < 1200; count++) {
    if (await attempt()) return;
    await sleep(200);
  }
  assert.fail(`waited in vain until ${what}`);
}

/** Sends a request to a port. Returns `{ head, body }`, or `undefined` if the connection fails. */
function send(port, { url, headers, body }) {
  return new Promise((resolve) => {
    const options = { host: "127.0.0.1", port, path: url, method: "POST", headers, agent: false };
    const read = async (response) => ({ head: response, body: await text(response) });
    const sent = request(options, (response) => read(response).then(resolve, () => resolve()));
    sent.on("error", () => resolve()).end(body);
  });
}

/** How many minutes the node's clock is ahead. */
let minutes = 0;

/** Writes the file from which libfaketime reads the node's offset. A step is 61 s, so a full minute surely passes. */
function setClock() {
  writeFileSync("clock.new", `+${61 * minutes}`);
  renameSync("clock.new", "clock");
}

const readJournal = () => send(NODE, { url: "/v1/query/all" });

async function startNodes() {
  setClock();

  // The real node runs with the faked clock.
  const library = execFileSync("faketime", ["-f", "+0", "printenv", "LD_PRELOAD"], { encoding: "utf8" });
  const clock = { LD_PRELOAD: library.trim(), FAKETIME_TIMESTAMP_FILE: "clock", FAKETIME_NO_CACHE: "1" };
  const log = openSync("nodes.log", "a");
  const stdio = ["ignore", log, log];
  const flags = ["--nodes", "1", "--module", "journal.wasm", "--data-dir", "data", "--client-port", firstPort];
  start(quorate, ["dev", ...flags], { stdio, env: { ...process.env, ...clock } });

  // The empty node waits for two peers that never start.
  const address = (offset) => `127.0.0.1:${EMPTY_NODE + offset}`;
  const configuration = `
    node = { id = 2, data-dir = "empty" }
    listen = { http = "${address(0)}", admin = "${address(1)}", client = "tcp://${address(2)}", raft = "tcp://${address(3)}" }
    cluster.peers = { 1 = "tcp://${address(4)}", 2 = "tcp://${address(3)}", 3 = "tcp://${address(5)}" }
    genesis.module = "journal.wasm"`;
  writeFileSync("empty.toml", configuration);
  start(quorate, ["serve", "--config", "empty.toml"], { stdio });

  await waitFor("the node serves", async () => (await readJournal())?.head.statusCode === 200);
  await waitFor("the empty node listens", () => send(EMPTY_NODE, { url: "/" }));
}

/**
 * Advances the node's clock until the node has forgotten the responses that it keeps for a few minutes.
 *
 * A probe command with a fixed idempotency key shows that moment: it then runs again, at a different log index. The
 * key has the form of those that a client generates, which makes it as short-lived as they are.
 */
async function forgetResponses() {
  const headers = { authorization: "Bearer dev:probe", "idempotency-key": `quorate-${String(minutes).padStart(32, "0")}` };
  // Returns the log index at which the probe has run, or `undefined` if the request fails.
  const probe = async () =>
    (await send(NODE, { url: "/v1/call/note", headers, body: '"probe"' }))?.head.headers["quorate-index"];
  let firstIndex;
  await waitFor("the probe has run", async () => {
    firstIndex = await probe();
    return firstIndex;
  });
  await waitFor("the probe runs again", async () => {
    minutes += 1;
    setClock();
    // Give the node time to notice the new minute.
    await sleep(400);
    const index = await probe();
    return index !== undefined && index !== firstIndex;
  });
}

/** Each request that the proxy has handled, as `{ call, isApplied }`. `isApplied`: its response has a success. */
const handled = [];
/** Until this time, all requests go to the empty node. */
let outageEnd = 0;
/** Set around a suspend, so that the writers have commands with an unknown outcome. */
let losesAllResponses = false;
/** Set at the end, so that the writers can finish without faults. */
let isCalm = false;

/** The faults of a single request. Each returns the response that the client gets, if any. */
const FAULTS = [
  async function loseRequest() {},
  async function loseResponse(call) {
    await send(NODE, call);
  },
  async function repeat(call) {
    await send(NODE, call);
    return send(NODE, call);
  },
  async function repeatWhileTheClusterIsDown(call) {
    await send(NODE, call);
    outageEnd = Date.now() + 600;
    return send(EMPTY_NODE, call);
  },
  async function meetEmptyNode(call) {
    return send(EMPTY_NODE, call);
  },
  async function deliverLate(call) {
    await sleep(3000 * random());
    return send(NODE, call);
  },
];

/** Handles a request at the proxy. It refuses the token of 5 % of them, and applies a fault to 20 % of the rest. */
async function proxyRequest(incoming, response) {
  const body = await buffer(incoming).catch(() => undefined);
  if (body === undefined) return;
  const call = { url: incoming.url, headers: incoming.headers, body };
  if (!isCalm && random() < 0.05) {
    const problem = { type: "urn:quorate:unauthorized", applied: "no" };
    return response.writeHead(401).end(JSON.stringify(problem));
  }

  let answer;
  if (losesAllResponses) await send(NODE, call);
  else if (Date.now() < outageEnd) answer = await send(EMPTY_NODE, call);
  else if (isCalm || random() < 0.8) answer = await send(NODE, call);
  else answer = await FAULTS[Math.floor(random() * FAULTS.length)](call);

  handled.push({ call, isApplied: answer?.body.includes('"status":200') });
  if (answer === undefined) response.destroy();
  else response.writeHead(answer.head.statusCode, answer.head.headers).end(answer.body);
}

async function startProxy() {
  const server = createServer(proxyRequest).listen(0, "127.0.0.1");
  await once(server, "listening");
  return `http://127.0.0.1:${server.address().port}`;
}

/** Starts the writers. Each gets its name and the seed, and those in Python also the timeout of a call in seconds. */
function startWriters(urls) {
  const commands = [
    ["node", "writer.js", "ordered", seed],
    ["node", "writer.js", "unordered", seed],
    [python, "writer.py", "blocking", seed, "60"],
    [python, "writer.py", "blocking-hasty", seed, "0.5"],
    [python, "writer.py", "asyncio", seed, "60"],
    [python, "writer.py", "asyncio-hasty", seed, "0.5"],
  ];
  return commands.map(([program, ...args]) => {
    const child = start(program, [...args, ...urls], { stdio: ["ignore", "pipe", "inherit"] });
    return { child, output: text(child.stdout), exit: once(child, "exit") };
  });
}

/** Stops the writers while they wait for responses, and continues them once those have expired. */
async function suspend(writers) {
  losesAllResponses = true;
  const count = handled.length;
  // Lose some responses first, so that commands have an unknown outcome when the writers stop.
  await waitFor("responses are lost", () => handled.length > count + 20);
  for (const { child } of writers) child.kill("SIGSTOP");
  await forgetResponses();
  losesAllResponses = false;
  for (const { child } of writers) child.kill("SIGCONT");
}

/** Sends 20 applied requests again after their responses have expired, as a browser may when it wakes up. */
async function repeatOldRequests() {
  await forgetResponses();
  const old = handled.filter(({ isApplied }) => isApplied).slice(-20);
  let answers = "";
  for (const { call } of old) answers += (await send(NODE, call))?.body;
  return answers;
}

/**
 * Compares the writers' records with the journal, whose entries are `[user, command]`, followed by one `null`.
 * The module ends each entry with a comma, so it needs that `null` to make the array valid JSON.
 *
 * A record has the writer's `name`, the `number` of its command, and what the writer was told: `applied` is `yes`, `no`
 * or `unknown`, and `type` is the kind of error, if any.
 */
function checkEffects(records, journal) {
  const effects = journal.filter((entry) => entry !== null && entry[0].id !== "probe");
  const notes = effects.map(([, { note }]) => note);
  // For each sequence that must be in order, the position in the journal of its latest command.
  const previous = new Map();
  for (const record of records.toSorted((a, b) => a.number - b.number)) {
    const { name, number, user, applied, response } = record;
    const note = `${name} ${number}`;
    const position = notes.indexOf(note);
    const context = JSON.stringify(record);

    // The command took effect at most once, and the writer was told the truth, if anything.
    assert.equal(notes.lastIndexOf(note), position, `it took effect twice: ${context}`);
    if (applied === "yes") assert.deepEqual(response, { note }, context);
    if (applied !== "unknown") assert.equal(position >= 0, applied === "yes", `applied is wrong: ${context}`);
    if (position < 0) continue;
    assert.equal(effects[position][0].id, user, `it ran as another user: ${context}`);
    // This writer has turned off the order of its commands.
    if (name === "unordered") continue;

    // A writer's successful commands must be in order, also across its users. A command with an unknown outcome only
    // has to be in order with the others of the same writer and user.
    const sequences = applied === "yes" ? [name, `${name} of ${user}`] : [`${name} of ${user}`];
    for (const sequence of sequences) {
      assert.ok(position > (previous.get(sequence) ?? -1), `it is out of order: ${context}`);
      previous.set(sequence, position);
    }
  }
}

/** Checks that only expected errors have occurred, and that the faults have not starved any writer. */
function checkErrors(records) {
  const counts = {};
  for (const { name, type = "success" } of records) {
    assert.match(type, /^(success|timeout|aborted|too-late|other-user|unauthorized|too-many-requests)$/);
    counts[name] ??= {};
    counts[name][type] = (counts[name][type] ?? 0) + 1;
  }
  console.log(counts);
  const served = Object.values(counts).filter(({ success }) => success > 0);
  assert.equal(served.length, 6, "each writer has succeeded");
}

async function main() {
  await startNodes();
  // To the writers, the two proxies look like two nodes.
  const writers = startWriters([await startProxy(), await startProxy()]);
  const waitForRound = (round) => waitFor("the writers go on", () => handled.length > round * REQUESTS_PER_ROUND);
  await waitForRound(1);
  await suspend(writers);
  await waitForRound(2);
  await suspend(writers);
  await waitForRound(3);

  // The writers finish once the file `stop` exists. Collect their records.
  isCalm = true;
  writeFileSync("stop", "");
  const records = [];
  for (const { output, exit } of writers) {
    // The exit code, and the signal that ended the process.
    assert.deepEqual(await exit, [0, null]);
    records.push(...(await output).trim().split("\n").map(JSON.parse));
  }

  // Old requests must be refused, and must not appear in the journal a second time.
  const answers = await repeatOldRequests();
  checkEffects(records, JSON.parse((await readJournal()).body));
  checkErrors(records);
  assert.match(answers, /too-late/, "some repeats were too old for their responses");
  process.exit();
}
main();
