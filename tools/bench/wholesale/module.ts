// A wholesaler with the tables and the five transactions of TPC-C, which `quorate-bench compare` measures in its part
// `wholesale`. module.rs is the same in Rust, and schema.sql in PostgreSQL.
//
// A warehouse has ten districts, and a district has its own customers and orders. Amounts are cents, and taxes and
// discounts are percent.

import { command, defineModule, map, query, type ReadContext, Refusal, sequence, set, t, table } from "quorate";

const DISTRICTS = 10;
/** The customers of a district. At first, each has made one order. */
const CUSTOMERS = 300;
/** The first orders of a district, which are delivered from the start. */
const DELIVERED_ORDERS = 210;
/** `fillStock` adds this many of the items. */
const ITEMS_AT_ONCE = 1000;
/** `stockLevel` looks at the items of this many orders. */
const RECENT_ORDERS = 20;
const NO_SUCH_ITEM = 1;

const id = t.uint();
const text = t.string();
const address = { street1: text, street2: text, city: text, state: text, zip: text };

const Warehouse = t.object({ name: text, ...address, tax: t.uint(), paid: t.uint() });
const District = t.object({ name: text, ...address, tax: t.uint(), paid: t.uint(), nextOrder: id });
const Customer = t.object({
  warehouse: id,
  district: id,
  first: text,
  middle: text,
  last: text,
  ...address,
  phone: text,
  since: t.timestamp(),
  credit: text,
  creditLimit: t.uint(),
  discount: t.uint(),
  balance: t.int(),
  paid: t.uint(),
  payments: t.uint(),
  deliveries: t.uint(),
  notes: text,
});
const Payment = t.object({
  warehouse: id,
  district: id,
  customer: id,
  at: t.timestamp(),
  amount: t.uint(),
  notes: text,
});
const Order = t.object({
  warehouse: id,
  district: id,
  customer: id,
  entered: t.timestamp(),
  carrier: id.nullable(),
  lines: t.uint(),
});
const Line = t.object({
  item: id,
  supplier: id,
  delivered: t.timestamp().nullable(),
  quantity: t.uint(),
  amount: t.uint(),
  label: text,
});
const Item = t.object({ name: text, price: t.uint(), notes: text });
/** `labels` has one text for each district. */
const Stock = t.object({ quantity: t.uint(), labels: t.array(text), sold: t.uint(), orders: t.uint(), notes: text });

/** The warehouse, the district, and the number of a customer or order within that district. */
const InDistrict = t.tuple(id, id, id);

const warehouses = map("warehouses", id, Warehouse);
const districts = map("districts", t.tuple(id, id), District);
const customers = table("customers", InDistrict, Customer).index("byName", t.tuple(id, id, text, text), (row) => [
  row.warehouse,
  row.district,
  row.last,
  row.first,
]);
const history = table("history", sequence("history-ids"), Payment);
const orders = table("orders", InDistrict, Order).index("byCustomer", InDistrict, (row) => [
  row.warehouse,
  row.district,
  row.customer,
]);
const undelivered = set("undelivered", InDistrict);
/** The key is that of the order, followed by the number of the line. */
const lines = map("lines", t.tuple(id, id, id, id), Line);
const items = map("items", id, Item);
/** The key is the warehouse and the item. */
const stock = map("stock", t.tuple(id, id), Stock);

const filler = (length: number) => "x".repeat(length);
const ADDRESS = { street1: filler(15), street2: filler(15), city: filler(15), state: filler(2), zip: filler(9) };

/** Returns a row that must exist. */
function found<T>(row: T | undefined): T {
  if (row === undefined) throw new Refusal(Refusal.NO_ROW, "no such row");
  return row;
}

/** A call selects a customer by `last` name, or else by number. */
const whichCustomer = { warehouse: id, district: id, customer: id, last: text.nullable() };

/** Returns the key of a customer. Of those with the same last name, it takes the middle one by first name. */
function findCustomer(
  cx: ReadContext,
  {
    warehouse,
    district,
    customer,
    last,
  }: { warehouse: number; district: number; customer: number; last: string | null },
): [number, number, number] {
  if (last === null) return [warehouse, district, customer];
  const keys = customers.byName.keys(cx, { prefix: [warehouse, district, last] }).toArray();
  return found(keys[Math.floor(keys.length / 2)]);
}

const fillStock = command({
  args: { warehouse: id, part: t.uint() },
  handler(cx, { warehouse, part }) {
    const labels = Array<string>(DISTRICTS).fill(filler(24));
    for (let item = part * ITEMS_AT_ONCE + 1; item <= (part + 1) * ITEMS_AT_ONCE; item++) {
      if (warehouse === 1) items.set(cx, item, { name: filler(19), price: 100 + (item % 9900), notes: filler(38) });
      stock.set(cx, [warehouse, item], { quantity: 10 + (item % 91), labels, sold: 0, orders: 0, notes: filler(38) });
    }
  },
});

const fillDistrict = command({
  args: { warehouse: id, district: id },
  handler(cx, { warehouse, district }) {
    const place = { name: filler(8), ...ADDRESS, tax: 10, paid: 0 };
    warehouses.set(cx, warehouse, place);
    districts.set(cx, [warehouse, district], { ...place, nextOrder: CUSTOMERS + 1 });
    for (let number = 1; number <= CUSTOMERS; number++) {
      const key: [number, number, number] = [warehouse, district, number];
      customers.set(cx, key, {
        warehouse,
        district,
        first: `first${1000 + number}`,
        middle: "OE",
        last: `last${number % 100}`,
        ...ADDRESS,
        phone: filler(16),
        since: cx.time,
        credit: number % 10 === 0 ? "BC" : "GC",
        creditLimit: 5_000_000,
        discount: 5,
        balance: 0,
        paid: 0,
        payments: 0,
        deliveries: 0,
        notes: filler(400),
      });
      const carrier = number <= DELIVERED_ORDERS ? 1 : null;
      orders.set(cx, key, { warehouse, district, customer: number, entered: cx.time, carrier, lines: 10 });
      if (carrier === null) undelivered.add(cx, key);
      for (let line = 1; line <= 10; line++) {
        const item = 10 * number + line;
        const row = { item, supplier: warehouse, delivered: null, quantity: 5, amount: 100, label: filler(24) };
        lines.set(cx, [warehouse, district, number, line], row);
      }
    }
  },
});

const newOrder = command({
  description: "Returns the total of the order.",
  args: { warehouse: id, district: id, customer: id, wanted: t.array(t.object({ item: id, quantity: t.uint() })) },
  returns: t.uint(),
  handler(cx, { warehouse, district, customer, wanted }) {
    const { tax } = found(warehouses.get(cx, warehouse));
    const { discount } = found(customers.get(cx, [warehouse, district, customer]));
    const place = found(districts.get(cx, [warehouse, district]));
    const order = place.nextOrder++;
    districts.set(cx, [warehouse, district], place);
    const row = { warehouse, district, customer, entered: cx.time, carrier: null, lines: wanted.length };
    orders.set(cx, [warehouse, district, order], row);
    undelivered.add(cx, [warehouse, district, order]);

    let total = 0;
    wanted.forEach(({ item, quantity }, at) => {
      const price = items.get(cx, item)?.price;
      if (price === undefined) throw new Refusal(NO_SUCH_ITEM, "no such item");
      const stored = found(stock.get(cx, [warehouse, item]));
      if (stored.quantity < quantity + 10) stored.quantity += 91;
      stored.quantity -= quantity;
      stored.sold += quantity;
      stored.orders++;
      stock.set(cx, [warehouse, item], stored);
      const amount = quantity * price;
      const label = found(stored.labels[district - 1]);
      const line = { item, supplier: warehouse, delivered: null, quantity, amount, label };
      lines.set(cx, [warehouse, district, order, at + 1], line);
      total += amount;
    });
    return Math.floor((total * (100 + tax + place.tax - discount)) / 100);
  },
});

const payment = command({
  description: "Returns the new balance of the customer.",
  args: { ...whichCustomer, amount: t.uint() },
  returns: t.int(),
  handler(cx, args) {
    const { warehouse, district, amount } = args;
    const house = found(warehouses.get(cx, warehouse));
    warehouses.set(cx, warehouse, { ...house, paid: house.paid + amount });
    const place = found(districts.get(cx, [warehouse, district]));
    districts.set(cx, [warehouse, district], { ...place, paid: place.paid + amount });

    const key = findCustomer(cx, args);
    const payer = found(customers.get(cx, key));
    payer.balance -= amount;
    payer.paid += amount;
    payer.payments++;
    if (payer.credit === "BC") payer.notes = `${amount} ${payer.notes}`.slice(0, 500);
    customers.set(cx, key, payer);
    const notes = `${house.name} ${place.name}`;
    history.insert(cx, { warehouse, district, customer: key[2], at: cx.time, amount, notes });
    return payer.balance;
  },
});

const delivery = command({
  description: "Delivers the oldest order of each district, and returns their amount.",
  args: { warehouse: id, carrier: id },
  returns: t.uint(),
  handler(cx, { warehouse, carrier }) {
    let total = 0;
    for (let district = 1; district <= DISTRICTS; district++) {
      const order = undelivered.keys(cx, { prefix: [warehouse, district] }).first();
      if (!order) continue;
      undelivered.delete(cx, order);
      const { customer } = orders.patch(cx, order, { carrier });
      let amount = 0;
      for (const [key, line] of lines.entries(cx, { prefix: order }).toArray()) {
        lines.set(cx, key, { ...line, delivered: cx.time });
        amount += line.amount;
      }
      customers.update(cx, [warehouse, district, customer], (row) => ({
        ...row,
        balance: row.balance + amount,
        deliveries: row.deliveries + 1,
      }));
      total += amount;
    }
    return total;
  },
});

const orderStatus = query({
  description: "Returns the lines of the customer's last order.",
  args: whichCustomer,
  returns: t.array(Line),
  handler(cx, args) {
    const newestFirst = orders.byCustomer.keys(cx, { eq: findCustomer(cx, args) }).descending();
    return lines.values(cx, { prefix: found(newestFirst.first()) }).toArray();
  },
});

const stockLevel = query({
  description: "Counts the items of recent orders whose stock is below the threshold.",
  args: { warehouse: id, district: id, threshold: t.uint() },
  returns: t.uint(),
  handler(cx, { warehouse, district, threshold }) {
    const { nextOrder } = found(districts.get(cx, [warehouse, district]));
    const recent = lines.values(cx, {
      gte: [warehouse, district, nextOrder - RECENT_ORDERS, 0],
      lt: [warehouse, district, nextOrder, 0],
    });
    const sold = new Set(recent.map((line) => line.item).toArray());
    return [...sold].filter((item) => found(stock.get(cx, [warehouse, item])).quantity < threshold).length;
  },
});

const sums = query({
  description: "Adds up the payments and the orders of all districts.",
  returns: t.object({ paid: t.uint(), orders: t.uint() }),
  handler(cx) {
    const sum = { paid: 0, orders: 0 };
    for (const { paid, nextOrder } of districts.values(cx)) {
      sum.paid += paid;
      sum.orders += nextOrder - 1;
    }
    return sum;
  },
});

export default defineModule({
  commands: { fillStock, fillDistrict, newOrder, payment, delivery },
  queries: { orderStatus, stockLevel, sums },
});
