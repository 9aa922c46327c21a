// A load program in which each transaction is one prepared call of a function in ../wholesale/schema.sql. orders.ts
// makes the calls.

import { readFileSync } from "node:fs";
import { argv } from "node:process";
import { run, type WhichCustomer } from "./orders.ts";
import { openPool } from "./postgres.ts";

const SUMS = "select sum(paid) as paid, sum(next_order - 1) as orders from districts";

const [address = "", work] = argv.slice(2);
const pool = openPool(address);

async function rowsOf(name: string, values: unknown[]) {
  const parameters = values.map((_, at) => `$${at + 1}`).join(", ");
  const { rows } = await pool.query({ name, text: `select * from ${name}(${parameters})`, values });
  return rows;
}

/** Calls a function that returns a `bigint`, which `pg` gives as a string. */
const numberOf = async (name: string, values: unknown[]) => Number((await rowsOf(name, values))[0][name]);

const valuesOf = ({ warehouse, district, customer, last }: WhichCustomer) => [warehouse, district, customer, last];

if (work === "fill") await pool.query(readFileSync(new URL("../wholesale/schema.sql", import.meta.url), "utf8"));

await run(
  {
    fillStock: ({ warehouse, part }) => rowsOf("fill_stock", [warehouse, part]),
    fillDistrict: ({ warehouse, district }) => rowsOf("fill_district", [warehouse, district]),
    newOrder({ warehouse, district, customer, wanted }) {
      const items = wanted.map(({ item }) => item);
      const quantities = wanted.map(({ quantity }) => quantity);
      return numberOf("new_order", [warehouse, district, customer, items, quantities]);
    },
    payment: (args) => numberOf("payment", [...valuesOf(args), args.amount]),
    delivery: ({ warehouse, carrier }) => numberOf("delivery", [warehouse, carrier]),
    orderStatus: (args) => rowsOf("order_status", valuesOf(args)),
    stockLevel: ({ warehouse, district, threshold }) => numberOf("stock_level", [warehouse, district, threshold]),
    async sums() {
      const { paid, orders } = (await pool.query(SUMS)).rows[0];
      return { paid: Number(paid), orders: Number(orders) };
    },
  },
  () => pool.query("vacuum analyze"),
);
