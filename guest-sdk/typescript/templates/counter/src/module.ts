// A counter, the smallest useful module.

import { command, defineModule, item, query, t } from "quorate";

const LARGEST = 2n ** 64n - 1n;

// `t.u64()` is a bigint. For a `number`, use `t.int()`.
const value = item("value", t.u64());

export default defineModule({
  commands: {
    add: command({
      description: "Adds a number. The largest value is 2^64 - 1.",
      // Clients send `{"add":5}`. With `args: { amount: t.u64() }`, they would send `{"add":{"amount":5}}`.
      args: t.u64(),
      returns: t.u64(),
      handler(cx, amount) {
        const sum = (value.get(cx) ?? 0n) + amount;
        const next = sum < LARGEST ? sum : LARGEST;
        value.set(cx, next);
        return next;
      },
    }),

    reset: command({
      description: "Sets the value to 0.",
      returns: t.u64(),
      handler(cx) {
        value.set(cx, 0n);
        return 0n;
      },
    }),
  },

  queries: {
    value: query({
      description: "Returns the value.",
      returns: t.u64(),
      handler: (cx) => value.get(cx) ?? 0n,
    }),
  },
});
