// Tests which row upgrades tsc accepts. Nothing calls these functions.

import { type Infer, type Json, sequence, type Table, type Type, t, table } from "quorate";

declare global {
  interface QuorateChecks {
    upgrades: true;
  }
}

const Old = t.object({ name: t.string(), euros: t.uint() });
const Middle = t.object({ name: t.string(), amount: t.string() });
const Row = t
  .object({
    name: t.string(),
    price: t.uint(),
    state: t.enum("open", "sold").default("open"),
    size: t.tuple(t.uint(), t.string()).optional(),
    lines: t.array(t.object({ count: t.uint(), note: t.string().default("") })).nullable(),
  })
  .named("Row");
type Row = Infer<typeof Row>;

const rows = () => table("rows", sequence("ids"), Row).index("byName", t.string(), (row) => row.name);
const halfway = () => rows().upgrade(2, Old, ({ name, euros }) => ({ name, amount: `${euros}` }));
const fromMiddle = ({ name, amount }: Infer<typeof Middle>) => ({ name, price: Number(amount) });

export function wrongUpgrades() {
  return [
    // @ts-expect-error: a field is misspelt.
    rows().upgrade(2, Old, ({ name }) => ({ name, prize: 1 })).get,
    // @ts-expect-error: a field is missing.
    rows().upgrade(2, Old, (old) => old).byName,
    // @ts-expect-error: a field has the wrong type.
    rows().upgrade(2, Old, ({ name }) => ({ name, price: "1" })).get,
    // @ts-expect-error: so has a nested field.
    rows().upgrade(2, Old, ({ name }) => ({ name, price: 1, lines: [{ count: 1n }] })).get,
    // @ts-expect-error: the function returns nothing.
    rows().upgrade(2, Old, () => {}).get,
    // @ts-expect-error: the chain ends too early.
    halfway().index("byPrice", t.uint(), (row) => row.price).get,
    // @ts-expect-error: the next upgrade reads a different type.
    halfway().upgrade(3, Old, ({ name }) => ({ name, price: 1 })).get,
    // @ts-expect-error: a row need not be an object.
    table("names", t.uint(), t.string()).upgrade(2, t.uint(), (old) => old).get,
  ];
}

export function rightUpgrades(): Table<number, Row>[] {
  const inSteps = rows();
  inSteps.upgrade(2, Old, ({ name }) => ({ name, amount: "1" }));
  inSteps.upgrade(3, Middle, fromMiddle);
  return [
    inSteps,
    // tsc lets a spread leave an old field in the row. Only the write refuses that.
    rows().upgrade(2, Old, (old) => ({ ...old, price: old.euros }), { back: (row) => row }),
    rows().upgrade(2, Old, ({ name }) => ({
      name,
      price: 1,
      state: "sold",
      size: [1, "m"],
      lines: [{ count: 1 }],
    })),
    rows().upgrade(
      2,
      Old,
      ({ name }) => ({ name, price: 1, state: undefined, size: null, lines: [] }) as const,
    ),
    rows().upgrade(2, Old, (old) => Object.fromEntries(Object.entries(old))),
    rows().upgrade(2, t.string(), (text) => JSON.parse(text)),
    rows().upgrade(2, t.string(), (text): unknown => JSON.parse(text)),
    rows().upgrade(2, t.json(), (json): Json => json),
    table<number, Row>("rows", t.uint(), Row).upgrade(2, Middle, fromMiddle),
    halfway().rowsPerStep(1).upgrade(3, Middle, fromMiddle),
  ];
}

export function indexesSurviveAChain() {
  const chained = halfway()
    .indexEach("byLetter", t.string(), (row) => [...row.name], { totals: true })
    .upgrade(3, Middle, fromMiddle);
  return [chained.byName.find, chained.byLetter.count, chained satisfies Pick<Table<number, Row>, "get">];
}

export function genericTable<V>(type: Type<V>, toNew: (old: string) => V): Table<number, V> {
  return table("rows", t.uint(), type).upgrade(2, t.string(), toNew);
}

export function genericChain<V, M>(type: Type<V>, middle: Type<M>, first: () => M, second: (old: M) => V) {
  return table("rows", t.uint(), type).upgrade(2, t.string(), first).upgrade(3, middle, second).get;
}

export function genericField<V>(value: Type<V>) {
  return table("rows", t.uint(), t.object({ value, count: t.uint().default(0) })).upgrade(
    2,
    value,
    (old) => ({ value: old }),
  ).get;
}
