// A ticket shop. Commands run one after the other, so no seat is sold twice.
//
// A user first holds seats for a short time, and then buys them, which creates an order. A module has no
// network, so charging the card and sending mail are jobs, which worker/main.ts does. The outcome of the
// payment sells the seats, or frees them.

import {
  type Context,
  command,
  defineError,
  defineModule,
  item,
  jobs,
  map,
  query,
  schedule,
  searchable,
  sequence,
  t,
  table,
  timers,
} from "quorate";

/** The time for which a hold lasts, in milliseconds. */
export const HOLD_TIME = 120_000;
const HOLDS_MAX = 6;
/** The price of each seat, in cents. The rows A and B cost more. */
const PRICES = new Map<string, number>();
for (const row of "ABCDEF") {
  for (let number = 1; number <= 10; number++) PRICES.set(`${row}${number}`, row < "C" ? 3800 : 2400);
}

export const SeatTaken = defineError("seat-taken", { code: 1, message: "this seat is not free" });
export const NotHeld = defineError("not-held", { code: 2, message: "you do not hold these seats" });
export const TooManySeats = defineError("too-many-seats", {
  code: 3,
  message: `you can hold ${HOLDS_MAX} seats`,
});

const Hold = t.object({ seat: t.string(), buyer: t.string(), until: t.timestamp() }).named("Hold");
const Order = t
  .object({
    id: t.uint(),
    buyer: t.string(),
    email: t.string(),
    seats: t.array(t.string()),
    cents: t.uint(),
    time: t.timestamp(),
    state: t.enum("paying", "paid", "declined"),
  })
  .named("Order");

/** The seats that are not free. A seat stays "held" while its order is being paid. */
const taken = map("taken", t.string(), t.enum("held", "sold"));
const holds = table("holds", t.string(), Hold).index("byBuyer", t.string(), (hold) => hold.buyer);
const holdEnds = timers("hold-ends", t.string(), (cx, seat) => {
  holds.delete(cx, seat);
  taken.delete(cx, seat);
});
const orders = table("orders", sequence("order-ids"), Order)
  .index("byBuyer", t.string(), (order) => order.buyer)
  // This index keeps the count and the sum for each state, so a query needs no scan for them.
  .index("byState", t.string(), (order) => order.state, { totals: { sum: (order) => order.cents } })
  // This index has an entry for each word of an order's email and seats.
  .indexEach(
    "byWord",
    t.string(),
    searchable((order) => `${order.email} ${order.seats.join(" ")}`),
  );
/** The cents that were paid since the last report. */
const takings = item("takings", t.uint());

// `worker` names the only client that gets these jobs, on a cluster with identities.
export const mails = jobs("mails", t.object({ to: t.string(), text: t.string() }), { worker: "worker" });
export const charges = jobs("charges", t.object({ order: t.uint(), cents: t.uint(), card: t.string() }), {
  returns: t.object({ isPaid: t.boolean() }),
  worker: "worker",
  leaseSeconds: 10,
  onDone: (cx, job, { isPaid }) => settle(cx, job.payload.order, isPaid),
  // The last attempt has failed, but the payment provider may have taken the money. So the seats stay with
  // the order, until somebody calls `settle`.
  onFailed: (cx, job) =>
    mails.submit(cx, { to: "office", text: `Settle order ${job.payload.order}: ${job.error}` }),
});

schedule("report", "0 8 * * *", (cx) => {
  mails.submit(cx, {
    to: "office",
    text: `Sold since the last report: ${(takings.get(cx) ?? 0) / 100} euros.`,
  });
  takings.delete(cx);
});

/** Ends a hold of this buyer. The seat stays taken. */
function endHold(cx: Context, buyer: string, seat: string): void {
  if (holds.get(cx, seat)?.buyer !== buyer) throw new NotHeld();
  holds.delete(cx, seat);
  holdEnds.cancel(cx, seat);
}

/** Ends the payment of an order, and sells or frees its seats. Only the first outcome counts. */
function settle(cx: Context, id: number, isPaid: boolean): void {
  const outcome = isPaid ? "paid" : "declined";
  const state = orders.get(cx, id)?.state ?? "unknown";
  if (state === outcome) return;
  if (state !== "paying") {
    // For example, the card was charged after somebody had given the order up. The seats may be sold again.
    mails.submit(cx, { to: "office", text: `Order ${id} is ${state}, but its payment is ${outcome}.` });
    return;
  }
  const { seats, email, cents } = orders.patch(cx, id, { state: outcome });
  if (!isPaid) {
    for (const seat of seats) taken.delete(cx, seat);
    return;
  }
  for (const seat of seats) taken.set(cx, seat, "sold");
  takings.set(cx, (takings.get(cx) ?? 0) + cents);
  mails.submit(cx, { to: email, text: `Your seats are ${seats.join(", ")}.` });
}

export default defineModule({
  commands: {
    hold: command({
      description: "Keeps a seat for the user, for two minutes.",
      args: { seat: t.string() },
      // Everybody who has signed in may hold a seat, and no client may.
      usersOnly: true,
      allow: () => true,
      handler(cx, { seat }) {
        if (!PRICES.has(seat) || taken.has(cx, seat)) throw new SeatTaken();
        if (holds.byBuyer.keys(cx, { eq: cx.user.id }).toArray().length >= HOLDS_MAX)
          throw new TooManySeats();
        taken.set(cx, seat, "held");
        holds.set(cx, seat, { seat, buyer: cx.user.id, until: cx.time + HOLD_TIME });
        holdEnds.set(cx, seat, cx.time + HOLD_TIME);
      },
    }),

    release: command({
      args: { seat: t.string() },
      usersOnly: true,
      allow: () => true,
      handler(cx, { seat }) {
        endHold(cx, cx.user.id, seat);
        taken.delete(cx, seat);
      },
    }),

    buy: command({
      description:
        "Orders seats that the user holds. `card` is a token of the payment provider, never a number.",
      args: { seats: t.array(t.string()), card: t.string() },
      usersOnly: true,
      allow: () => true,
      handler(cx, { seats, card }) {
        if (seats.length === 0) throw new NotHeld();
        for (const seat of seats) endHold(cx, cx.user.id, seat);
        const buyer = cx.user.id;
        const email = String(cx.user.claims.email ?? cx.user.id);
        const cents = seats.reduce((sum, seat) => sum + (PRICES.get(seat) ?? 0), 0);
        const order = orders.insert(cx, (id) => ({
          id,
          buyer,
          email,
          seats,
          cents,
          time: cx.time,
          state: "paying",
        }));
        charges.submit(cx, { order, cents, card });
      },
    }),

    settle: command({
      description: "Records the outcome of a payment, for the webhook or an operator. Users cannot call it.",
      args: { order: t.uint(), isPaid: t.boolean() },
      handler: (cx, { order, isPaid }) => settle(cx, order, isPaid),
    }),
  },

  queries: {
    seats: query({
      public: true,
      returns: t.array(
        t.object({ seat: t.string(), cents: t.uint(), state: t.enum("free", "held", "sold") }),
      ),
      handler(cx) {
        const states = new Map(taken.entries(cx));
        return Array.from(PRICES, ([seat, cents]) => ({
          seat,
          cents,
          state: states.get(seat) ?? ("free" as const),
        }));
      },
    }),

    cart: query({
      usersOnly: true,
      allow: () => true,
      returns: t.array(Hold),
      handler: (cx) => holds.byBuyer.values(cx, { eq: cx.user.id }).toArray(),
    }),

    // `after` is the cursor of the previous page. A live query also passes `until`, to fix the page's end.
    orders: query({
      args: { after: t.string().nullable(), until: t.string().nullable() },
      usersOnly: true,
      allow: () => true,
      returns: t.page(Order),
      handler: (cx, { after, until }) =>
        orders.byBuyer.values(cx, { eq: cx.user.id }).descending().page(after, 5, until),
    }),

    sales: query({
      description: "Counts the paid orders and adds up their prices, for the staff.",
      allow: (user) => user.claims.role === "staff",
      returns: t.object({ orders: t.uint(), cents: t.uint() }),
      handler: (cx) => ({
        orders: orders.byState.count(cx, { eq: "paid" }),
        cents: orders.byState.sum(cx, { eq: "paid" }),
      }),
    }),

    search: query({
      description:
        "Finds orders for the staff. `text` has words of the email or seats, of which the last may be incomplete.",
      args: { text: t.string(), after: t.string().nullable(), until: t.string().nullable() },
      allow: (user) => user.claims.role === "staff",
      returns: t.page(Order),
      handler(cx, { text, after, until }) {
        if (text.trim() === "") return orders.values(cx).page(after, 10, until);
        return orders.byWord
          .search(cx, text)
          .map(([, order]) => order)
          .page(after, 10, until);
      },
    }),
  },

  // Tests run each invariant after each step, and a deployment runs it on the data that it converts.
  invariants: {
    takenSeatsHaveOneHoldOrOrder(cx) {
      const claimed = new Set<string>();
      const claim = (seat: string, state: "held" | "sold") => {
        if (claimed.has(seat)) throw new Error(`${seat} has two holds or orders`);
        if (taken.get(cx, seat) !== state) throw new Error(`${seat} should be ${state}`);
        claimed.add(seat);
      };
      for (const seat of holds.keys(cx)) claim(seat, "held");
      for (const { seats, state } of orders.values(cx)) {
        if (state !== "declined") for (const seat of seats) claim(seat, state === "paid" ? "sold" : "held");
      }
      for (const seat of taken.keys(cx)) {
        if (!claimed.has(seat) || !PRICES.has(seat)) throw new Error(`${seat} should not be taken`);
      }
    },

    holdsAreLimited(cx) {
      for (const { seat, buyer, until } of holds.values(cx)) {
        const count = holds.byBuyer.keys(cx, { eq: buyer }).toArray().length;
        if (count > HOLDS_MAX) throw new Error(`${buyer} holds ${count} seats`);
        // A timer can fire late.
        if (cx.time > until + HOLD_TIME) throw new Error(`the hold of ${seat} should have ended`);
      }
    },
  },
});
