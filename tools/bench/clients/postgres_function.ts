// A load program in which a transfer is one prepared call of a stored function. transfers.ts makes the calls.

import type pg from "pg";
import { connect } from "./postgres.ts";
import { nextId, run, type Transfer } from "./transfers.ts";

function transfer(pool: pg.Pool, { source, target, amount }: Transfer) {
  const values = [nextId(), source, target, amount];
  return pool.query({ name: "transfer", text: "select transfer($1, $2, $3, $4)", values });
}

await run((address) => connect(address, transfer));
