// Tests which results of a migration's conversion tsc accepts. Nothing calls these functions.

import { type Context, item, jobs, map, type Table, type Type, t, table } from "quorate";

const Old = t.object({ name: t.string() });
const Row = t.object({
  name: t.string(),
  price: t.uint(),
  state: t.enum("open", "sold").default("open"),
  size: t.tuple(t.uint(), t.string()).optional(),
  extra: t.json().default(null),
  lines: t.array(t.object({ count: t.uint(), note: t.string().default("") })).nullable(),
});

const rows = () => table("rows", t.uint(), Row).index("byName", t.string(), (row) => row.name);

export function wrongResults(cx: Context) {
  // @ts-expect-error: a required field is missing.
  rows().migrate(cx, Old, (old) => old);
  // @ts-expect-error: also in a map.
  map("rows", t.uint(), Row).migrate(cx, Old, (old) => old);
  // @ts-expect-error: and in an item.
  item("row", Row).migrate(cx, Old, (old) => old);
  // @ts-expect-error: a required field is undefined.
  rows().migrate(cx, Old, (old) => ({ ...old, price: undefined }));
  // @ts-expect-error: a field has the wrong type.
  rows().migrate(cx, Old, (old) => ({ ...old, price: 1, state: "lost" }));
  // @ts-expect-error: so has a nested field.
  rows().migrate(cx, Old, (old) => ({ ...old, price: 1, lines: [{ count: 1n }] }));
  // @ts-expect-error: the function returns nothing.
  rows().migrate(cx, Old, () => {});
  // @ts-expect-error: a value need not be an object.
  item("fee", t.uint()).migrate(cx, Old, (old) => old);
}

export function fieldsWithDefaultsMayBeLeftOut(cx: Context) {
  rows().migrate(cx, Old, ({ name }, id) => ({ name, price: id }));
  rows().migrate(cx, Old, (old) => ({ ...old, price: 1, state: "sold", size: [1, "m"], extra: [{ a: 1 }] }));
  rows().migrate(cx, Old, (old) => ({ ...old, price: 1, lines: [{ count: 1 }] }));
  map("rows", t.uint(), Row).migrate(cx, Old, (old) => ({ ...old, price: 1 }));
  map("lists", t.uint(), t.array(Row)).migrate(cx, Old, (old) => [{ ...old, price: 1 }]);
  item("row", Row).migrate(cx, Old, (old) => ({ ...old, price: 1 }));
  item("any", t.json()).migrate(cx, Old, (old) => old);
  jobs("mails", Row, { capability: "mailer=v1" }).migrate(cx, Old, (old) => ({ ...old, price: 1 }));
}

export function genericTable<V>(cx: Context, type: Type<V>, toNew: (old: string) => V): Table<number, V> {
  const generic = table("rows", t.uint(), type);
  generic.migrate(cx, t.string(), toNew);
  return generic;
}
