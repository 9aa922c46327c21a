// Draws stored types and changes of them. Each case is a collection of both versions of a module.

import { t } from "quorate";
import { inspect } from "quorate/inspect";
import type { AnyType } from "quorate/types/type";
import { CASES, FIRST_SEED } from "./seeds.ts";

interface Change {
  types: [old: AnyType, changed: AnyType];
  value: unknown;
  /** The value as the new type must read it. `LOST` if it cannot. */
  expected: unknown;
  /** The deployment must accept it. */
  isEasy: boolean;
}

const LOST = "lost";
const pair = (old: AnyType, changed: AnyType, value: unknown, expected: unknown, isEasy = false): Change => ({
  types: [old, changed],
  value,
  expected,
  isEasy,
});
const easy = (old: AnyType, changed: AnyType, value: unknown, expected = value) =>
  pair(old, changed, value, expected, true);

const id = t.u8();
const count = t.uint().optional();
const [Plain, Remark] = [t.object({ id }), t.object({ id, remark: count })];
const [a, b] = [t.literal("a"), t.literal("b")];

// The new type can decode each of these values. Otherwise the check would end before it compares any type.
const CHANGES: ((n: number) => Change)[] = [
  (n) => easy(Remark, Remark, { id: 1, remark: n }),
  (n) => pair(Remark, t.object({ id, comment: count }), { id: 1, remark: n }, { id: 1, comment: n }),
  (n) =>
    easy(
      Remark,
      t.object({ id, comment: count.alias("remark") }),
      { id: 1, remark: n },
      { id: 1, comment: n },
    ),
  (n) => pair(Remark, Plain, { id: 1, remark: n }, LOST),
  () => easy(Remark, Plain, { id: 1 }),
  () => easy(Plain, Remark, { id: 1 }),
  (n) => easy(Plain, t.object({ id, rank: t.uint().default(n) }), { id: 1 }, { id: 1, rank: n }),
  (n) => easy(t.u32(), t.int(), n),
  (n) => easy(t.u32(), t.number(), n),
  () => easy(t.enum("a", "b"), t.enum("c", "b", "a"), "b"),
  () => easy(t.enum("a", "b"), t.string(), "b"),
  (n) => easy(t.uint(), t.union(t.string(), t.uint()), n),
  (n) => easy(t.timestamp(), t.timestamp().named("Due"), n),
  (n) => pair(t.timestamp(), t.uint(), n, n),
  (n) => pair(t.uint(), t.timestamp(), n, n),
  (n) => pair(t.timestamp(), t.number().named("Timestamp"), n, n),
  () => pair(t.bytes(), t.string(), Uint8Array.of(104, 105), "hi"),
  () => pair(t.string(), t.bytes(), "aGk=", LOST),
  (n) => pair(t.tuple(t.uint(), t.timestamp()), t.tuple(t.timestamp(), t.uint()), [n, 1], [n, 1]),
  (n) => pair(t.record(t.uint()), t.object({ ann: count }), { ann: 1, bob: n }, LOST),
  (n) => pair(t.json(), Plain, { id: 1, remark: n }, LOST),
  (n) =>
    pair(
      t.union(t.object({ kind: a, remark: count }), t.object({ kind: b })),
      t.union(t.object({ kind: a }), t.object({ kind: b, remark: count })),
      { kind: "a", remark: n },
      LOST,
    ),
];

type Layer = [type: (inner: AnyType) => AnyType, value: (inner: unknown) => unknown];

const LAYERS: Layer[] = [
  [(inner) => t.object({ name: t.string(), inner }), (inner) => ({ name: "ann", inner })],
  [(inner) => t.object({ inner: inner.optional() }), (inner) => ({ inner })],
  [(inner) => t.array(inner), (inner) => [inner, inner]],
  [(inner) => t.record(inner), (inner) => ({ ann: inner })],
  [(inner) => t.tuple(t.uuid(), inner), (inner) => ["00000000-0000-0000-0000-000000000000", inner]],
  [(inner) => t.union(a, t.object({ other: Remark }), t.object({ full: inner })), (full) => ({ full })],
  [
    (inner) => t.union(t.object({ kind: a, inner: t.uint() }), t.object({ kind: b, inner })),
    (inner) => ({ kind: "b", inner }),
  ],
];

const KEYS: Change[] = [
  easy(t.u32(), t.u32(), 7),
  easy(t.enum("a", "b"), t.string(), "a"),
  easy(t.tuple(t.uint(), t.string()), t.tuple(t.uint({ max: 9 }), t.string()), [7, "a"]),
  pair(t.u32(), t.i32(), 7, 7),
  pair(t.string(), t.bytes(), "a", "a"),
  pair(t.uint(), t.timestamp(), 7, 7),
  pair(t.tuple(t.u32(), t.i32()), t.tuple(t.i32(), t.u32()), [1, 2], [2, 1]),
];

function draw(seed: number) {
  // The generator splitmix32.
  let state = seed;
  const below = (bound: number) => {
    state = (state + 0x9e37_79b9) | 0;
    let bits = Math.imul(state ^ (state >>> 16), 0x21f0_aaad);
    bits = Math.imul(bits ^ (bits >>> 15), 0x735a_2d97);
    return ((bits ^ (bits >>> 15)) >>> 0) % bound;
  };
  const pick = <T>(items: T[]) => items[below(items.length)] as T;
  let row = pick(CHANGES)(pick([0, 1, 7, 70_000]));
  for (let layers = below(4); layers > 0; layers--) {
    const [type, value] = pick(LAYERS);
    row = pair(type(row.types[0]), type(row.types[1]), value(row.value), value(row.expected), row.isEasy);
  }
  const key = pick(below(5) === 0 ? KEYS : KEYS.slice(0, 3));
  return {
    name: `seed-${seed}`,
    key,
    row,
    isEasy: key.isEasy && row.isEasy,
    isAsBefore: (entry: unknown) => inspect(entry, 99) === inspect([key.expected, row.expected], 99),
  };
}

export const cases = Array.from({ length: CASES }, (_, at) => draw(FIRST_SEED + at));
