// Calls a module in ../tasks/ through its generated client. tasks.ts times the calls.

import { strict as assert } from "node:assert";
import { argv } from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { Customers } from "./customers.ts";
import { run } from "./tasks.ts";

/** The timers or jobs that one command adds. */
const BATCH_SIZE = 1000;
/** The offers end after this time for each, and some seconds more. All timers must be set by then. */
const MS_PER_OFFER = 0.2;
const SPARE_MS = 3000;

const url = `http://${argv[2]}`;
const client = new Customers(url);

async function inBatches(count: number, add: (ids: { first: number; end: number }) => Promise<unknown>): Promise<void> {
  for (let first = 0; first < count; first += BATCH_SIZE) await add({ first, end: Math.min(first + BATCH_SIZE, count) });
}

// The module in Rust returns each integer as a `bigint`.
const stepsLeft = (): Promise<number> => client.query.stepsLeft().then(Number);

await run({
  setScore: (value) => client.rate({ value }),
  score: () => client.query.score().then(Number),
  announceScore: (value) => client.rate({ value }),
  async listen(listener) {
    // The live queries of one client would share a connection.
    const scores = new Customers(url).live.score();
    const opened = Promise.withResolvers<void>();
    void (async () => {
      for await (const score of scores) {
        opened.resolve();
        listener(Number(score));
      }
    })();
    await opened.promise;
  },
  submitMails: (count) => inBatches(count, (ids) => client.mail(ids)),
  sendMails(count, concurrency) {
    const stop = new AbortController();
    let sent = 0;
    function send(): string {
      if (++sent === count) stop.abort();
      return "sent";
    }
    return client.work.mails(send, { concurrency, signal: stop.signal });
  },
  receipts: () => client.query.receipts().then(Number),
  async addOffers(count) {
    const millis = Date.now() + SPARE_MS + Math.ceil(count * MS_PER_OFFER);
    await inBatches(count, (ids) => client.offer({ ...ids, millis }));
    assert(Date.now() < millis, "the first timers were due before the last were set");
    await sleep(millis - Date.now());
  },
  async endOffers() {
    while (await client.query.hasOffers()) await sleep(20);
  },
  hasOffers: () => client.query.hasOffers(),
  async runChain(count) {
    await client.chain({ count });
    while ((await stepsLeft()) > 0) await sleep(2);
  },
  stepsLeft,
  page: (order, after) => client.query.page({ order, after }),
});
