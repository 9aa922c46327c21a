// The module of ../costs.test.ts. Each table has rows that consist mostly of one kind of field.

import { type Context, command, defineModule, query, t, table, timers } from "quorate";
import type { Fields } from "../../sdk/types/object.ts";
import type { AnyType } from "../../sdk/types/type.ts";

const ROWS = 20;

/** Returns the fields and values of a row with six equal fields. */
function six(type: AnyType, value: unknown, prefix = "field") {
  const names = [1, 2, 3, 4, 5, 6].map((number) => prefix + number);
  const each = <T>(item: T) => Object.fromEntries(names.map((name) => [name, item]));
  return { fields: each(type) as Fields, values: each(value) };
}

const Payment = t.union(
  t.object({ kind: t.literal("cash") }),
  t.object({ kind: t.literal("card"), number: t.string(), cents: t.uint() }),
  t.object({ kind: t.literal("transfer"), iban: t.string(), cents: t.uint() }),
);

const rows = {
  integers: six(t.uint(), 12_345),
  strings: six(t.string(), "a few plain words"),
  floats: six(t.number(), 1234.56),
  longFloats: six(t.number(), Math.PI / 7),
  bigints: six(t.u64(), 2n ** 40n),
  timestamps: six(t.timestamp(), 1_767_225_600_123.456),
  booleans: six(t.boolean(), true),
  uuids: six(t.uuid(), "01234567-89ab-cdef-0123-456789abcdef"),
  enums: six(t.enum("new", "paid", "shipped"), "shipped"),
  unions: six(Payment, { kind: "transfer", iban: "DE89370400440532013000", cents: 500 }),
  records: six(t.record(t.uint()), { small: 2, medium: 5, large: 1 }),
  tuples: six(t.tuple(t.uint(), t.string()), [7, "seven"]),
  arrays: six(t.array(t.uint()), [1, 20, 300, 4000, 5, 60]),
  present: six(t.string().optional(), "a few plain words"),
  absent: six(t.string().optional(), undefined),
  longNames: six(t.uint(), 12_345, "numberOfDeliveriesInTheQuarter"),
  accents: six(t.string(), "Grüße aus Köln, señor"),
  chinese: six(t.string(), "订单已经发货，请注意查收 📦"),
  escapes: six(t.string(), 'He said "yes".\nShe said "no".'),
  longText: six(t.string(), "Many plain words in a row. ".repeat(40)),
  bytes: six(t.bytes(), new Uint8Array(32).fill(7)),
  json: six(t.json(), { size: 2, tags: ["red", "new"] }),
  versioned: six(t.string(), "a few plain words"),
};

export type Variety = keyof typeof rows;

const cases = new Map(
  Object.entries(rows).map(([name, { fields, values }]) => {
    const stored = table<number, unknown>(name, t.uint(), t.object({ owner: t.uint(), ...fields }));
    return [
      name,
      { stored: name === "versioned" ? stored.version(2) : stored, row: { owner: 1, ...values } },
    ];
  }),
);
const caseOf = (variety: string) => cases.get(variety) as NonNullable<ReturnType<typeof cases.get>>;

const Post = t.object({ author: t.string(), title: t.string(), likes: t.uint(), at: t.timestamp() });
const posts = table("posts", t.uint(), Post).index("byAuthor", t.string(), (post) => post.author);

const expiries = timers("expiries", t.uint(), () => {});

function eachRow(work: (key: number) => unknown): void {
  for (let key = 0; key < ROWS; key++) work(key);
}

const addPost = (cx: Context, key: number) =>
  posts.set(cx, key, { author: "ann", title: "A few plain words", likes: key, at: cx.time });

export default defineModule({
  stateVersion: 2,
  commands: {
    fill: command({
      handler(cx) {
        for (const { stored, row } of cases.values()) eachRow((key) => stored.set(cx, key, row));
        eachRow((key) => addPost(cx, key));
      },
    }),
    copy: command({
      description: "Reads and writes each row.",
      args: t.string(),
      handler(cx, variety) {
        const { stored } = caseOf(variety);
        eachRow((key) => stored.set(cx, key, stored.get(cx, key)));
      },
    }),
    expire: command({ handler: (cx) => expiries.set(cx, 1, cx.time + 1000) }),
    patch: command({ handler: (cx) => eachRow((key) => posts.patch(cx, key, { likes: 7 })) }),
  },
  queries: {
    page: query({ returns: t.page(Post), handler: (cx) => posts.values(cx).page(null, ROWS - 1) }),
    pageOfIndex: query({
      returns: t.page(Post),
      handler: (cx) => posts.byAuthor.values(cx, { eq: "ann" }).page(null, ROWS - 1),
    }),
    loop: query({
      returns: t.uint(),
      handler(cx) {
        let likes = 0;
        for (const [, post] of posts.entries(cx)) likes += post.likes;
        return likes;
      },
    }),
  },
});
