// Measures the *totals* of an index, which are its stored counts and sums: whether reading them stays fast in a large
// table, and what they cost a write.
//
//     node tools/bench/totals/measure.mjs PATH/quorate
//
// It builds module.rs and module.ts with that program, and runs them on single nodes of `quorate dev`. Each line of
// the output compares two measurements that took turns, so both met the same load of the machine. ../README.md
// explains the figures and the options.

import assert from "node:assert/strict";
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { copyFileSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";

/** The rows of the small table for reads, and of each table for writes. */
const SMALL_ROWS = 10_000;
/** The size of the commands that fill a table, and of the large commands that are measured. */
const ROWS_PER_COMMAND = 100;
const FILL_COMMANDS_PER_REQUEST = 10;
const RANGES_PER_QUERY = 40;
const READ_ROUNDS = 15;
/** A round of `timeWholeQuery` measures only one range, so it needs more rounds than `timeRead`. */
const QUERY_ROUNDS = 201;
const IDLE_MS = 10_000;
/** A node is idle if it uses at most this many ticks of CPU time in `IDLE_MS`. A tick is 10 ms, so this is 5 %. */
const IDLE_TICKS_MAX = 50;
const IDLE_ATTEMPTS = 30;
const WRITE_ROUNDS = 5;
const WRITE_ROUND_MS = 1500;
/** In `quorate dev`, the HTTP port is this much higher than the client port. */
const HTTP_PORT_OFFSET = 50;

/** The source of the module in each language, and its path in a project. */
const SOURCES = {
  rust: { file: "module.rs", path: "src/lib.rs" },
  ts: { file: "module.ts", path: "src/module.ts" },
};

/**
 * The sizes of the measured ranges. A row has the columns `field`, which is indexed, and `cents`. In the table for
 * reads, both equal the row's id. So a range of 100 fields has 100 rows.
 */
const RANGE_SIZES = [
  { name: "1 field", width: () => 1 },
  { name: "100 fields", width: () => 100 },
  { name: "5000 fields", width: () => 5000 },
  { name: "half the table", width: (rows) => Math.floor(rows / 2) },
  { name: "99 % of the table", width: (rows) => Math.floor(0.99 * rows) },
];

/**
 * The correct answer of each query for one range, which excludes `end`. `count` counts the rows, and `sum` adds up
 * their `cents`. `width` reads no data, and serves to measure the time of a request alone.
 */
const EXPECTED = {
  count: ([start, end]) => end - start,
  sum: ([start, end]) => ((start + end - 1) * (end - start)) / 2,
  width: ([start, end]) => end - start,
};

const { values: options, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    reads: { type: "string", default: "rust" },
    writes: { type: "string", default: "rust,ts" },
    rows: { type: "string", default: "1000000" },
    port: { type: "string", default: "7500" },
  },
});
assert.equal(positionals.length, 1, "the only argument is the path of the program `quorate`");
const quorate = resolve(positionals[0]);
const largeRows = Number(options.rows);
assert.ok(Number.isInteger(largeRows) && largeRows >= SMALL_ROWS, `--rows must be at least ${SMALL_ROWS}`);
const firstPort = Number(options.port);
const readLanguages = parseLanguages(options.reads);
const writeLanguages = parseLanguages(options.writes);

/** Parses a list such as `rust,ts`, or `none`. */
function parseLanguages(list) {
  const languages = list === "none" ? [] : list.split(",");
  for (const language of languages) assert.ok(language in SOURCES, `${language} is not rust, ts or none`);
  return languages;
}

/** Builds the module in a new project below `directory`, and returns the path of its file. */
function build(language, directory) {
  const project = join(directory, language);
  const run = (program, args, cwd) => execFileSync(program, args, { cwd, stdio: ["ignore", "ignore", "inherit"] });
  run(quorate, ["new", project, "--language", language, "--name", "totals"], directory);
  rmSync(join(project, "tests"), { recursive: true });
  copyFileSync(new URL(SOURCES[language].file, import.meta.url), join(project, SOURCES[language].path));
  if (language === "ts") run("npm", ["install"], project);
  const built = execFileSync(quorate, ["module", "build", "--output", "json"], { cwd: project });
  return resolve(project, JSON.parse(built).path);
}

/** Returns the CPU time that a process and its running children have used, in ticks. Only Linux has these files. */
function cpuTicks(pid) {
  // After the name of the program, the ticks in user mode and in the kernel are the fields 11 and 12.
  const fields = readFileSync(`/proc/${pid}/stat`, "utf8").split(") ").at(-1).split(" ");
  let ticks = Number(fields[11]) + Number(fields[12]);
  for (const child of childrenOf(pid)) ticks += cpuTicks(child);
  return ticks;
}

function childrenOf(pid) {
  // `pgrep` fails if the process has no children, and then prints nothing.
  const { stdout } = spawnSync("pgrep", ["-P", String(pid)], { encoding: "utf8" });
  return stdout.split("\n").filter((line) => line !== "");
}

/** One node of `quorate dev`, which is called over HTTP. */
class DevNode {
  /** Starts a node with the module, and waits until it is ready. */
  static async start(module, port) {
    const args = ["dev", "--nodes", "1", "--module", module, "--client-port", String(port)];
    const child = spawn(quorate, args, { stdio: ["pipe", "pipe", "inherit"] });
    process.on("exit", () => child.kill());
    for await (const line of createInterface(child.stdout)) {
      if (line === "ready") return new DevNode(child, port);
    }
    throw new Error("`quorate dev` has ended before it was ready");
  }

  constructor(child, port) {
    this.child = child;
    this.url = `http://127.0.0.1:${port + HTTP_PORT_OFFSET}`;
  }

  async post(path, body) {
    const response = await fetch(this.url + path, { method: "POST", body: JSON.stringify(body) });
    const text = await response.text();
    assert.ok(response.ok, text);
    return text;
  }

  /** Runs a command once for each of the arguments, in one request. */
  async callEach(command, argumentList) {
    const calls = argumentList.map((body) => ({ path: `/v1/call/${command}`, body }));
    const lines = (await this.post("/v1/calls", calls)).trim().split("\n");
    assert.equal(lines.length, calls.length);
    for (const line of lines) assert.equal(JSON.parse(line).status, 200, line);
  }

  /** Writes the rows with the ids below `rows`. `args` are further arguments of the command. */
  async fill(command, rows, args = {}) {
    const commands = [];
    for (let first = 0; first < rows; first += ROWS_PER_COMMAND) {
      commands.push({ ...args, first, count: Math.min(ROWS_PER_COMMAND, rows - first) });
    }
    while (commands.length > 0) {
      const batch = commands.splice(0, FILL_COMMANDS_PER_REQUEST);
      await this.callEach(command, batch);
      const { first } = batch[0];
      if (first > 0 && first % 100_000 === 0) console.error(`${first} of ${rows} rows are written`);
    }
  }

  /** Waits for the end of the flushes and snapshots that follow many writes. */
  async waitUntilIdle() {
    for (let attempt = 0; attempt < IDLE_ATTEMPTS; attempt++) {
      const ticksBefore = cpuTicks(this.child.pid);
      await sleep(IDLE_MS);
      if (cpuTicks(this.child.pid) - ticksBefore <= IDLE_TICKS_MAX) return;
    }
    console.error("warning: the node has not become idle, so its reads may be slower");
  }

  async stop() {
    this.child.kill();
    await once(this.child, "exit");
  }
}

const median = (numbers) => numbers.toSorted((one, other) => one - other)[Math.floor(numbers.length / 2)];

/** Lets two measurements take turns, and returns the median of each. */
async function inTurns(rounds, measureBaseline, measureOther) {
  const baselines = [];
  const others = [];
  for (let round = 0; round < rounds; round++) {
    baselines.push(await measureBaseline());
    others.push(await measureOther());
  }
  return { baseline: median(baselines), other: median(others) };
}

function printLine(label, ...columns) {
  console.log(label.padEnd(30) + columns.map((column) => column.padStart(16)).join(""));
}

function printComparison(label, { baseline, other }) {
  printLine(label, baseline.toFixed(0), other.toFixed(0), (other / baseline).toFixed(2));
}

/** Runs a query, checks its answer, and returns its milliseconds. */
async function timeQuery(node, query, ranges) {
  const began = performance.now();
  const answer = await node.post(`/v1/query/${query}`, { ranges });
  const elapsed = performance.now() - began;
  assert.deepEqual(JSON.parse(answer), ranges.map(EXPECTED[query]));
  return elapsed;
}

function randomRange(rows, size) {
  const width = size.width(rows);
  const start = randomInt(rows - width);
  return [start, start + width];
}

/** Returns the microseconds of a whole query with one random range, as a client sees them. */
async function timeWholeQuery({ node, rows }, query, size) {
  return 1000 * (await timeQuery(node, query, [randomRange(rows, size)]));
}

/** Returns the microseconds of one count or sum over a random range, without the time of the request. */
async function timeRead({ node, rows }, query, size) {
  const ranges = Array.from({ length: RANGES_PER_QUERY }, () => randomRange(rows, size));
  // The query `width` takes the same ranges but reads no data, so its time is the overhead of a request.
  const requestMs = await timeQuery(node, "width", ranges);
  const queryMs = await timeQuery(node, query, ranges);
  return (1000 * (queryMs - requestMs)) / RANGES_PER_QUERY;
}

async function measureReads(language, module) {
  // Each table has its own node, because the size of a node's store affects each read.
  const small = { node: await DevNode.start(module, firstPort), rows: SMALL_ROWS };
  const large = { node: await DevNode.start(module, firstPort + 20), rows: largeRows };
  for (const { node, rows } of [large, small]) await node.fill("fill", rows);
  await Promise.all([large.node.waitUntilIdle(), small.node.waitUntilIdle()]);

  for (const { name, rounds, time } of [
    { name: "a whole query", rounds: QUERY_ROUNDS, time: timeWholeQuery },
    { name: "the read alone", rounds: READ_ROUNDS, time: timeRead },
  ]) {
    console.log();
    printLine(`${language}: µs for ${name}`, `${small.rows} rows`, `${large.rows} rows`, "ratio");
    for (const query of ["count", "sum"]) {
      for (const size of RANGE_SIZES) {
        const times = await inTurns(
          rounds,
          () => time(small, query, size),
          () => time(large, query, size),
        );
        printComparison(`${query} of ${size.name}`, times);
      }
    }
  }
  for (const { node } of [small, large]) await node.stop();
}

/** Replaces random rows for one round, and returns the rows per second. `totals` selects the table with totals. */
async function writeRate(node, { rowsPerCommand, commandsPerRequest }, totals) {
  const command = () => ({ totals, first: randomInt(SMALL_ROWS - rowsPerCommand), count: rowsPerCommand });
  const began = performance.now();
  let rows = 0;
  while (performance.now() - began < WRITE_ROUND_MS) {
    await node.callEach("write", Array.from({ length: commandsPerRequest }, command));
    rows += rowsPerCommand * commandsPerRequest;
  }
  return (1000 * rows) / (performance.now() - began);
}

async function measureWrites(language, module) {
  const node = await DevNode.start(module, firstPort);
  for (const totals of [false, true]) await node.fill("write", SMALL_ROWS, { totals });

  console.log();
  printLine(`${language}: rows/s`, "plain index", "with totals", "ratio");
  for (const load of [
    { name: "1 row in a command", rowsPerCommand: 1, commandsPerRequest: 256 },
    { name: `${ROWS_PER_COMMAND} rows in a command`, rowsPerCommand: ROWS_PER_COMMAND, commandsPerRequest: 4 },
  ]) {
    const rates = await inTurns(
      WRITE_ROUNDS,
      () => writeRate(node, load, false),
      () => writeRate(node, load, true),
    );
    printComparison(load.name, rates);
  }
  await node.stop();
}

const directory = mkdtempSync(join(tmpdir(), "quorate-totals-"));
process.on("exit", () => rmSync(directory, { recursive: true }));
// Without this, a signal would end the script before it has stopped its nodes.
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

const modules = {};
for (const language of [...writeLanguages, ...readLanguages]) modules[language] ??= build(language, directory);
for (const language of writeLanguages) await measureWrites(language, modules[language]);
for (const language of readLanguages) await measureReads(language, modules[language]);
