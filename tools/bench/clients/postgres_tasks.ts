// Calls the tables and functions of ../tasks/schema.sql with prepared statements. tasks.ts times the calls.

import { argv } from "node:process";
import pg from "pg";
import { inLoops } from "./loops.ts";
import { openPool } from "./postgres.ts";
import { run } from "./tasks.ts";

const POOL_SIZE = 16;
const PAGE_ROWS = 100;

const pool = openPool(`${argv[2]}/${POOL_SIZE}`);
/** The names of the prepared statements, by their text. */
const names = new Map<string, string>();

async function rowsOf(text: string, ...values: unknown[]): Promise<pg.QueryResultRow[]> {
  const name = names.get(text) ?? `statement-${names.size}`;
  names.set(text, name);
  return (await pool.query({ name, text, values })).rows;
}

/** Runs a query with one result. A boolean becomes 0 or 1. */
const numberOf = async (text: string): Promise<number> => Number(Object.values((await rowsOf(text))[0])[0]);

await run({
  setScore: (value) => rowsOf("update score set value = $1", value),
  score: () => numberOf("select value from score"),
  announceScore: (value) => rowsOf("select announce($1)", value),
  async listen(listener) {
    const client = new pg.Client(pool.options);
    client.on("notification", ({ payload }) => listener(Number(payload)));
    await client.connect();
    await client.query("listen score");
  },
  async submitMails(count) {
    await rowsOf("insert into mails select id, jsonb_build_object('customer', id) from generate_series(1, $1) id", count);
    await pool.query("vacuum analyze mails");
  },
  sendMails: (_count, concurrency) =>
    inLoops(concurrency, async () => {
      for (;;) {
        const [mail] = await rowsOf("select * from lease_mail()");
        if (!mail) return;
        await rowsOf("select finish_mail($1, 'sent')", mail.id);
      }
    }),
  receipts: () => numberOf("select count(*) from receipts"),
  async addOffers(count) {
    await rowsOf("insert into offers select generate_series(1, $1), 'tea'", count);
    await rowsOf("insert into timers select id, now() from offers");
    await pool.query("vacuum analyze offers, timers");
    await pool.query("checkpoint");
  },
  async endOffers() {
    while (await numberOf("select end_offers()"));
  },
  hasOffers: async () => (await numberOf("select count(*) from offers")) > 0,
  async runChain(steps) {
    await rowsOf("insert into timers values ($1, now())", steps);
    while (await numberOf("select step()"));
  },
  stepsLeft: () => numberOf("select coalesce(max(id), 0) from timers"),
  async page(order, after) {
    const select = "select id, email, name, city, note from customers";
    const limit = `order by ${order} limit ${PAGE_ROWS}`;
    const items = await (after === null ? rowsOf(`${select} ${limit}`) : rowsOf(`${select} where ${order} > $1 ${limit}`, after));
    return { items, next: items.at(PAGE_ROWS - 1)?.[order] ?? null };
  },
});
