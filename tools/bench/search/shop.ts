// A shop whose orders go through several stages, with planted bugs. measure.mjs turns on one at a time.

import { type Context, command, defineModule, type Infer, item, jobs, map, type ReadContext, Refusal, t } from "quorate";

const SHIPPING = 490;
/** Shipping is free from this sum on. */
const FREE_FROM = 7350;

const Line = t.object({ article: t.string(), count: t.u8() });
const Order = t.object({
  lines: t.array(Line),
  state: t.enum("placed", "paid", "picking", "packed", "shipped", "returned", "cancelled"),
  total: t.uint(),
  coupon: t.string().nullable(),
  picker: t.uuid().nullable(),
});
type Order = Infer<typeof Order>;

const bug = item("bug", t.string());
const articles = map("articles", t.string(), t.object({ price: t.u16(), free: t.int(), received: t.uint() }));
const orders = map("orders", t.uuid(), Order);
/** The number of open orders with each coupon. */
const couponUses = map("coupon-uses", t.string(), t.int());

const planted = (cx: ReadContext, name: string) => bug.get(cx) === name;
const isOpen = ({ state }: Order) => state !== "returned" && state !== "cancelled";

function refuse(code: number, message: string): never {
  throw new Refusal(code, message);
}

const articleOf = (cx: ReadContext, article: string) => articles.get(cx, article) ?? refuse(1, "no such article");

function orderIn(cx: ReadContext, order: string, ...states: Order["state"][]): Order {
  const row = orders.get(cx, order) ?? refuse(2, "no such order");
  return states.includes(row.state) ? row : refuse(3, "not now");
}

function restock(cx: Context, lines: Order["lines"]): void {
  for (const { article, count } of lines) {
    const row = articleOf(cx, article);
    articles.set(cx, article, { ...row, free: row.free + count });
  }
}

function useCoupon(cx: Context, coupon: string | null, uses: number): void {
  if (coupon !== null) couponUses.set(cx, coupon, (couponUses.get(cx, coupon) ?? 0) + uses);
}

const parcels = jobs("parcels", t.uuid(), {
  attempts: 2,
  onDone(cx, { payload: order }) {
    const row = orders.get(cx, order);
    const mayShip = row?.state === "packed" || planted(cx, "cancelled-order-is-shipped");
    if (row && mayShip) orders.set(cx, order, { ...row, state: "shipped" });
  },
  onFailed(cx, { payload: order }) {
    const row = orders.get(cx, order);
    if (row?.state !== "packed") return;
    if (planted(cx, "failed-parcel-restocks")) restock(cx, row.lines);
    orders.set(cx, order, { ...row, state: "paid" });
  },
});

export default defineModule({
  commands: {
    plant: command({ args: { bug: t.string() }, handler: (cx, args) => bug.set(cx, args.bug) }),
    receive: command({
      args: { article: t.string(), price: t.u16(), count: t.u16() },
      handler(cx, { article, price, count }) {
        const { free, received } = articles.get(cx, article) ?? { free: 0, received: 0 };
        articles.set(cx, article, { price, free: free + count, received: received + count });
      },
    }),
    place: command({
      args: { lines: t.array(Line), coupon: t.string().optional() },
      returns: t.uuid(),
      handler(cx, { lines, coupon = null }) {
        if (lines.length === 0) refuse(4, "an empty order");
        if (coupon !== null && coupon !== "SPRING" && coupon !== "VIP") refuse(5, "the coupon must be SPRING or VIP");
        const first = lines.map(({ article }) => articleOf(cx, article));
        let sum = 0;
        for (const [at, { article, count }] of lines.entries()) {
          const row = (planted(cx, "same-article-twice") && first[at]) || articleOf(cx, article);
          if (row.free < count) refuse(6, "sold out");
          articles.set(cx, article, { ...row, free: row.free - count });
          sum += row.price * count;
        }
        const isFree = sum >= FREE_FROM + Number(planted(cx, "shipping-at-the-threshold"));
        const id = cx.uuid();
        orders.set(cx, id, { lines, state: "placed", total: sum + (isFree ? 0 : SHIPPING), coupon, picker: null });
        useCoupon(cx, coupon, 1);
        return id;
      },
    }),
    pay: command({
      args: { order: t.uuid(), cents: t.uint() },
      handler(cx, { order, cents }) {
        const row = orderIn(cx, order, "placed");
        if (cents !== row.total) refuse(7, "a wrong amount");
        orders.set(cx, order, { ...row, state: "paid" });
      },
    }),
    pick: command({
      args: { order: t.uuid() },
      handler(cx, { order }) {
        const picker = cx.requireSession();
        orders.set(cx, order, { ...orderIn(cx, order, "paid"), state: "picking", picker });
      },
    }),
    pack: command({
      args: { order: t.uuid() },
      handler(cx, { order }) {
        const row = orderIn(cx, order, "picking");
        if (row.picker !== cx.requireSession()) refuse(8, "not your order");
        orders.set(cx, order, { ...row, state: "packed", picker: null });
        parcels.submit(cx, order);
      },
    }),
    cancel: command({
      args: { order: t.uuid() },
      handler(cx, { order }) {
        const row = orderIn(cx, order, "placed", "paid", "packed");
        restock(cx, planted(cx, "long-order-is-restocked-in-part") ? row.lines.slice(0, 8) : row.lines);
        if (row.coupon !== "VIP" || !planted(cx, "coupon-stays-used")) useCoupon(cx, row.coupon, -1);
        orders.set(cx, order, { ...row, state: "cancelled" });
      },
    }),
    takeBack: command({
      args: { order: t.uuid() },
      handler(cx, { order }) {
        const row = orderIn(cx, order, "shipped", planted(cx, "second-return") ? "returned" : "shipped");
        restock(cx, row.lines);
        useCoupon(cx, row.coupon, -1);
        orders.set(cx, order, { ...row, state: "returned" });
      },
    }),
  },
  sessionExpired(cx, session) {
    for (const [order, row] of orders.entries(cx).toArray()) {
      if (row.picker !== session) continue;
      orders.set(cx, order, { ...row, state: "paid", picker: null });
      if (planted(cx, "picker-keeps-a-second-order")) return;
    }
  },
  invariants: {
    ordersAddUp(cx) {
      const open = orders.values(cx).filter(isOpen).toArray();
      const lines = open.flatMap((order) => order.lines);
      for (const [article, { free, received }] of articles.entries(cx)) {
        const sold = lines.reduce((sum, line) => sum + (line.article === article ? line.count : 0), 0);
        if (free + sold !== received) throw new Error(`the stock of ${article} is wrong`);
      }
      for (const [coupon, uses] of couponUses.entries(cx)) {
        if (open.filter((order) => order.coupon === coupon).length !== uses) throw new Error("wrong uses of a coupon");
      }
      if (open.some(({ picker }) => picker !== null && !cx.hasSession(picker))) throw new Error("a picker has left");
    },
  },
  rules: {
    shippingIsCharged({ call, after }) {
      if (call.kind !== "command" || call.name !== "place" || call.response === undefined) return;
      let sum = 0;
      for (const { article, count } of call.args.lines) sum += (after.get(articles, article)?.price ?? 0) * count;
      const expected = sum < FREE_FROM ? sum + SHIPPING : sum;
      if (after.get(orders, call.response)?.total !== expected) throw new Error(`the total is not ${expected}`);
    },
  },
});
