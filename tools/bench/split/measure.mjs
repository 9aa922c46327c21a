// Measures how long commands and queries wait while a large service is split from one partition into two.
//
//     node tools/bench/split/measure.mjs PATH/quorate --language rust --rows 1000000
//
// It builds module.rs or module.ts with that program, and runs two clusters of `quorate dev`. One writer and one reader
// call the service over HTTP, first without a split and then during one. ../README.md explains the figures.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { randomInt, randomUUID } from "node:crypto";
import { once } from "node:events";
import { copyFileSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";

const ROWS_PER_COMMAND = 100;
const COMMANDS_PER_REQUEST = 10;
/** The time for which the load runs without a split. */
const BASELINE_MS = 20_000;
const RETRY_PAUSE_MS = 5;
/** In `quorate dev`, the HTTP port is this much higher than the client port. */
const HTTP_PORT_OFFSET = 50;
/** The code with which the module refuses a key of another partition. */
const WRONG_PARTITION = 0xffff000e;
/** The HTTP status of a call that the module has refused. */
const REFUSED = 422;
/** The HTTP status of a call that names a place, such as "1 of 1", which the cluster does not have. */
const WRONG_PLACE = 412;
/** The statuses after which a call is sent again: a wrong place, an unavailable cluster, and a timeout. */
const REPEATED_STATUSES = [WRONG_PLACE, 503, 504];

/** The source of the module in each language, and its path in a project. */
const SOURCES = {
  rust: { file: "module.rs", path: "src/lib.rs" },
  ts: { file: "module.ts", path: "src/module.ts" },
};

const { values: options, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    language: { type: "string", default: "rust" },
    rows: { type: "string", default: "1000000" },
    nodes: { type: "string", default: "3" },
    port: { type: "string", default: "7500" },
  },
});
assert.equal(positionals.length, 1, "the only argument is the path of the program `quorate`");
assert.ok(options.language in SOURCES, "--language must be rust or ts");
const quorate = resolve(positionals[0]);
const rows = Number(options.rows);
assert.ok(Number.isInteger(rows) && rows > 0, "--rows must be a positive integer");
const clientPorts = [Number(options.port), Number(options.port) + 100];
const urls = clientPorts.map((port) => `http://127.0.0.1:${port + HTTP_PORT_OFFSET}`);

const directory = mkdtempSync(join(tmpdir(), "quorate-split-"));
const children = [];
process.on("exit", () => {
  for (const child of children) child.kill("SIGKILL");
  rmSync(directory, { recursive: true, maxRetries: 5 });
});
// Without this, a signal would end the script before it has stopped its nodes.
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

const run = (program, args, cwd) => execFileSync(program, args, { cwd, stdio: ["ignore", "ignore", "inherit"] });

/** Builds the module in a new project, and returns the path of its file. */
function build() {
  const { language } = options;
  const project = join(directory, "project");
  run(quorate, ["new", project, "--language", language, "--name", "rows"], directory);
  rmSync(join(project, "tests"), { recursive: true });
  copyFileSync(new URL(SOURCES[language].file, import.meta.url), join(project, SOURCES[language].path));
  if (language === "ts") run("npm", ["install"], project);
  const built = execFileSync(quorate, ["module", "build", "--output", "json"], { cwd: project });
  return resolve(project, JSON.parse(built).path);
}

async function startCluster(port) {
  const data = join(directory, `data-${port}`);
  const args = ["dev", "--nodes", options.nodes, "--client-port", String(port), "--data-dir", data];
  const child = spawn(quorate, args, { stdio: ["pipe", "pipe", "inherit"] });
  children.push(child);
  for await (const line of createInterface(child.stdout)) {
    if (line === "ready") return;
  }
  throw new Error("`quorate dev` has ended before it was ready");
}

/** Describes a service with one partition. The second cluster is listed for the partition that the split adds. */
function writeFileOfServices() {
  let text = "[services.rows]\ncount = 1\n";
  for (const [index, port] of clientPorts.entries()) {
    text += `[[services.rows.partitions]]\nendpoints = ["tcp://127.0.0.1:${port}"]\nhttp = ["${urls[index]}"]\n`;
  }
  writeFileSync(join(directory, "services.toml"), text);
}

/** Sends a request to the cluster at a place, which is a partition number and the count of partitions. */
async function post({ partition, count }, path, body, headers = {}) {
  const response = await fetch(urls[partition - 1] + path, {
    method: "POST",
    headers: { ...headers, "Quorate-Place": `${partition} of ${count}` },
    body: JSON.stringify(body),
  });
  return { status: response.status, text: await response.text() };
}

const WHOLE = { partition: 1, count: 1 };
const HALVES = [1, 2].map((partition) => ({ partition, count: 2 }));

/** Writes all rows, with several commands in each request. */
async function fill() {
  for (let next = 0; next < rows; ) {
    const calls = [];
    for (; next < rows && calls.length < COMMANDS_PER_REQUEST; next += ROWS_PER_COMMAND) {
      calls.push({ path: "/v1/call/fill", body: { first: next, count: Math.min(ROWS_PER_COMMAND, rows - next) } });
    }
    const { text } = await post(WHOLE, "/v1/calls", calls);
    for (const line of text.trim().split("\n")) assert.equal(JSON.parse(line).status, 200, line);
    if (next % 100_000 === 0) console.error(`${next} of ${rows} rows are written`);
  }
}

/** The places that a call tries in turn. They change when the first cluster says that it was split. */
let places = [WHOLE];

/** Repeats a call until a partition has accepted it. After the split, it tries both halves to find the row. */
async function send(path, body, headers) {
  for (;;) {
    for (const place of places) {
      const { status, text } = await post(place, path, body, headers);
      if (status === 200) return;
      const isOtherHalf = status === REFUSED && JSON.parse(text).code === WRONG_PARTITION;
      assert.ok(isOtherHalf || REPEATED_STATUSES.includes(status), text);
      if (status === WRONG_PLACE) places = HALVES;
    }
    await sleep(RETRY_PAUSE_MS);
  }
}

/** Makes one call after the other until `load.isRunning` is false. Returns their number, and the longest wait. */
async function repeat(load, call) {
  let calls = 0;
  let longestMs = 0;
  while (load.isRunning) {
    const began = performance.now();
    await call({ id: randomInt(rows) });
    longestMs = Math.max(longestMs, performance.now() - began);
    calls++;
  }
  return { calls, longestMs };
}

/** Runs the writer and the reader for as long as `work` takes. */
async function underLoad(work) {
  const load = { isRunning: true };
  const began = performance.now();
  const writer = repeat(load, (body) => send("/v1/call/add", body, { "Idempotency-Key": randomUUID() }));
  const reader = repeat(load, (body) => send("/v1/query/read", body));
  await work();
  load.isRunning = false;
  return { commands: await writer, queries: await reader, seconds: (performance.now() - began) / 1000 };
}

/** Runs the split, and prints each of its lines with the time since its start. */
async function split() {
  const began = performance.now();
  const args = ["--service", "rows", "service", "split", "--max-pause", "60s", "--timeout", "1m"];
  const child = spawn(quorate, args, { cwd: directory, stdio: ["ignore", "ignore", "pipe"] });
  children.push(child);
  const exited = once(child, "exit");
  for await (const line of createInterface(child.stderr)) {
    console.log(`${((performance.now() - began) / 1000).toFixed(1).padStart(8)} s  ${line}`);
  }
  const [code] = await exited;
  assert.equal(code, 0, "the split has failed");
}

function printLine(label, ...columns) {
  console.log(label.padEnd(30) + columns.map((column) => column.padStart(18)).join(""));
}

function printComparison(without, during) {
  const printBoth = (label, figure) => printLine(label, figure(without).toFixed(0), figure(during).toFixed(0));
  console.log();
  printLine(`${options.language}, ${rows} rows`, "without a split", "during the split");
  printBoth("longest command, ms", ({ commands }) => commands.longestMs);
  printBoth("longest query, ms", ({ queries }) => queries.longestMs);
  printBoth("commands/s", ({ commands, seconds }) => commands.calls / seconds);
  printBoth("queries/s", ({ queries, seconds }) => queries.calls / seconds);
}

/** Checks the sum of all cents in both halves. Each row begins with one cent, and each command adds one. */
async function checkSum(commands) {
  let sum = 0;
  for (const place of HALVES) {
    const { status, text } = await post(place, "/v1/query", "sum");
    assert.equal(status, 200, text);
    sum += Number(text);
  }
  assert.equal(sum, rows + commands, "a row or a command is lost, or counts twice");
}

const module = build();
for (const port of clientPorts) await startCluster(port);
writeFileOfServices();
run(quorate, ["--service", "rows", "module", "deploy", module, "--timeout", "5m", "--wait", "5m"], directory);
await fill();

const without = await underLoad(() => sleep(BASELINE_MS));
const during = await underLoad(split);
await checkSum(without.commands.calls + during.commands.calls);
printComparison(without, during);
process.exit(0);
