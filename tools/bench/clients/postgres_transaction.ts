// A load program in which a transfer is an ordinary transaction of prepared statements. transfers.ts makes the calls.

import type pg from "pg";
import { connect } from "./postgres.ts";
import { nextId, run, type Transfer } from "./transfers.ts";

const ADD = "update balances set balance = balance + $2 where id = $1 and balance + $2 >= 0";
const RECORD = "insert into history values ($1, $2, $3, $4)";

async function transfer(pool: pg.Pool, { source, target, amount }: Transfer) {
  const client = await pool.connect();
  try {
    await client.query("begin");
    // Update the lower id first, so that two opposite transfers lock their rows in one order and cannot deadlock.
    for (const account of source < target ? [source, target] : [target, source]) {
      const values = [account, account === source ? -amount : amount];
      const { rowCount } = await client.query({ name: "add", text: ADD, values });
      if (rowCount === 0) throw new Error("not enough money");
    }
    await client.query({ name: "record", text: RECORD, values: [nextId(), source, target, amount] });
    await client.query("commit");
  } catch (error) {
    await client.query("rollback");
    throw error;
  } finally {
    client.release();
  }
}

await run((address) => connect(address, transfer));
