// Times those tasks of `quorate-bench compare --parts tasks` that an application does through its client.
//
// The arguments are ADDRESS TASK ROWS SECONDS. The program checks the result of the task, and prints its times as a JSON
// object. ../README.md describes the tasks.

import { strict as assert } from "node:assert";
import { argv, exit } from "node:process";
import { setTimeout as sleep } from "node:timers/promises";

export interface Application {
  setScore(value: number): Promise<unknown>;
  score(): Promise<number>;
  /** Sets the score, and tells all listeners. */
  announceScore(value: number): Promise<unknown>;
  /** Opens a connection that passes each announced score to `listener`. */
  listen(listener: (value: number) => void): Promise<void>;
  submitMails(count: number): Promise<void>;
  /** Runs a worker until it has done all `count` jobs. */
  sendMails(count: number, concurrency: number): Promise<unknown>;
  receipts(): Promise<number>;
  /** Adds offers, each with a timer that deletes it. Returns at the moment when all timers become due. */
  addOffers(count: number): Promise<void>;
  /** Returns when all timers of the offers have fired. */
  endOffers(): Promise<void>;
  hasOffers(): Promise<boolean>;
  /** Returns when a timer has fired `steps` times, and has each time set the next one. */
  runChain(steps: number): Promise<void>;
  stepsLeft(): Promise<number>;
  page(order: string, after: string | null): Promise<{ items: unknown[]; next: string | null }>;
}

type Times = Record<string, number | undefined>;

const WARM_UP_SECONDS = 2;
const LISTENERS = 500;
const ANNOUNCEMENTS = 60;
/** The first announcements do not count, because they warm up the just-in-time compiler. */
const WARM_UP_ANNOUNCEMENTS = 10;
const ANNOUNCEMENT_INTERVAL_MS = 40;
const WORKER_CONCURRENCY = 32;
const CHAIN_STEPS = 50;

/** Returns the milliseconds that `work` takes. */
async function time(work: () => Promise<unknown>): Promise<number> {
  const started = performance.now();
  await work();
  return performance.now() - started;
}

const percentile = (times: number[], percent: number): number | undefined =>
  times.toSorted((a, b) => a - b)[Math.floor((times.length * percent) / 100)];

async function lone(application: Application, seconds: number): Promise<Times> {
  const times: number[] = [];
  const end = performance.now() + 1000 * seconds;
  while (performance.now() < end) times.push(await time(() => application.setScore(times.length)));
  assert.equal(await application.score(), times.length - 1);
  return { "p50-ms": percentile(times, 50), "p99-ms": percentile(times, 99) };
}

async function live(application: Application): Promise<Times> {
  let score = await application.score();
  let informed = 0;
  let allInformed = Promise.withResolvers<void>();
  for (let opened = 0; opened < LISTENERS; opened++) {
    await application.listen((value) => {
      if (value === score && ++informed === LISTENERS) allInformed.resolve();
    });
  }
  const times: number[] = [];
  while (times.length < ANNOUNCEMENTS) {
    await sleep(ANNOUNCEMENT_INTERVAL_MS);
    score++;
    informed = 0;
    allInformed = Promise.withResolvers();
    times.push(await time(() => Promise.all([application.announceScore(score), allInformed.promise])));
  }
  return { "p50-ms": percentile(times.slice(WARM_UP_ANNOUNCEMENTS), 50) };
}

async function jobs(application: Application, count: number): Promise<Times> {
  await application.submitMails(count);
  const ms = await time(() => application.sendMails(count, WORKER_CONCURRENCY));
  assert.equal(await application.receipts(), count);
  return { ms };
}

async function timers(application: Application, count: number): Promise<Times> {
  await application.addOffers(count);
  const ms = await time(() => application.endOffers());
  assert.equal(await application.hasOffers(), false);
  return { ms };
}

async function timerChain(application: Application): Promise<Times> {
  const ms = await time(() => application.runChain(CHAIN_STEPS));
  assert.equal(await application.stepsLeft(), 0);
  return { ms };
}

async function pages(application: Application, order: string, rows: number): Promise<Times> {
  async function readAll(): Promise<void> {
    let count = 0;
    let after: string | null = null;
    do {
      const { items, next } = await application.page(order, after);
      count += items.length;
      after = next;
    } while (after !== null);
    assert.equal(count, rows);
  }
  // The first pass warms up the just-in-time compiler, and the caches of the server.
  await readAll();
  return { ms: await time(readAll) };
}

/** Times the task that the arguments name, and exits. */
export async function run(application: Application): Promise<never> {
  const [, name = "", size, seconds] = argv.slice(2);
  const rows = Number(size);
  const tasks: Record<string, () => Promise<Times>> = {
    lone: () => lone(application, WARM_UP_SECONDS).then(() => lone(application, Number(seconds))),
    live: () => live(application),
    jobs: () => jobs(application, Math.ceil(rows / 20)),
    timers: () => timers(application, Math.ceil(rows / 2)),
    "timer-chain": () => timerChain(application),
    page: () => pages(application, "id", rows),
    "page-index": () => pages(application, "email", rows),
  };
  // The first call opens a connection, which is not a part of any task.
  await application.score();
  console.log(JSON.stringify(await tasks[name]()));
  exit();
}
