// A load program that calls a module in ../wholesale/ through its generated client. orders.ts makes the calls.

import { argv } from "node:process";
import { run } from "./orders.ts";
import { Wholesale } from "./wholesale.ts";

const client = new Wholesale(`http://${argv[2]}`);

// The module in Rust returns each integer as a `bigint`.
await run({
  fillStock: (args) => client.fillStock(args),
  fillDistrict: (args) => client.fillDistrict(args),
  newOrder: (args) => client.newOrder(args).then(Number),
  payment: (args) => client.payment(args).then(Number),
  delivery: (args) => client.delivery(args).then(Number),
  async orderStatus(args) {
    const lines = await client.query.orderStatus(args);
    return lines.map((line) => {
      return { ...line, item: Number(line.item), quantity: Number(line.quantity), amount: Number(line.amount) };
    });
  },
  stockLevel: (args) => client.query.stockLevel(args).then(Number),
  async sums() {
    const { paid, orders } = await client.query.sums();
    return { paid: Number(paid), orders: Number(orders) };
  },
});
