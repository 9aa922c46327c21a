// The tables and the pool of connections that postgres_function.ts and postgres_transaction.ts share.
// postgres_wholesale.ts uses only the pool.
//
// In both programs, a transfer changes the account with the lower id first. So all transfers lock rows in the same
// order, which prevents deadlocks without an extra `select for update`.

import pg from "pg";
import { ACCOUNTS, type Accounts, OPENING_BALANCE, type Transfer } from "./transfers.ts";

// The free space of `fillfactor` lets an update stay in its page, so that the index need not change.
const SCHEMA = `
create table balances (id int primary key, balance bigint not null) with (fillfactor = 50);
create table history (id bigint primary key, source int, target int, amount bigint);
insert into balances select generate_series(0, ${ACCOUNTS - 1}), ${OPENING_BALANCE};

create function transfer(key bigint, source int, target int, amount bigint) returns void language plpgsql as $$
begin
  if target < source then update balances set balance = balance + amount where id = target; end if;
  update balances set balance = balance - amount where id = source and balance >= amount;
  if not found then raise 'not enough money'; end if;
  if target > source then update balances set balance = balance + amount where id = target; end if;
  insert into history values (key, source, target, amount);
end $$;`;

/** Opens a pool. `address` is `HOST:PORT`, or `HOST:PORT/SIZE` with the size of the pool. */
export function openPool(address: string): pg.Pool {
  const [host, port, size = 1] = address.split(/[:/]/);
  return new pg.Pool({ host, port: Number(port), max: Number(size), user: "bank", database: "postgres" });
}

export function connect(address: string, transfer: (pool: pg.Pool, transfer: Transfer) => Promise<unknown>): Accounts {
  const pool = openPool(address);
  return {
    async open() {
      await pool.query(SCHEMA);
      await pool.query("vacuum analyze balances");
    },
    transfer: (wanted) => transfer(pool, wanted),
    total: async () => Number((await pool.query("select sum(balance) from balances")).rows[0].sum),
  };
}
