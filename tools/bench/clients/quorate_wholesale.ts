// A load program that calls a module in ../wholesale/ through its generated client. orders.ts makes the calls.

import { argv } from "node:process";
import { run } from "./orders.ts";
import { Wholesale } from "./wholesale.ts";

const client = new Wholesale(`http://${argv[2]}`);

await run({
  fillStock: (args) => client.fillStock(args),
  fillDistrict: (args) => client.fillDistrict(args),
  newOrder: (args) => client.newOrder(args),
  payment: (args) => client.payment(args),
  delivery: (args) => client.delivery(args),
  orderStatus: (args) => client.query.orderStatus(args),
  stockLevel: (args) => client.query.stockLevel(args),
  sums: () => client.query.sums(),
});
