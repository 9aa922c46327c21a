// Behaviour of types and collections that random cases do not reach. Each function is a test, which runs inside the
// probe module (module.ts), on an empty store. `host` has the raw functions of the runtime:
// `host.scan("", "", 0, limit)` returns the first entries of the whole store.
//
// `throughStore` stores a value, and returns what is read back. `record` creates an object without a prototype, which
// is how `t.record` reads one.

import { type Context, item, type Json, jobs, map, type Type, t, table } from "quorate";
import { host } from "quorate/runtime";
import { BAD } from "quorate/types/mismatch";
import type { AnyType } from "quorate/types/type";
import { expect, expectError, record, throughStore } from "./checks.ts";
import { compareRanges } from "./ranges.ts";

/** Parses JSON as a value of this type. Returns `BAD` if it does not match. */
const read = (type: AnyType, json: string) => type.read(host.fromJson(json));
/** Returns arrays that are nested this deep. */
const nested = (levels: number) => host.fromJson("[".repeat(levels) + "]".repeat(levels)) as Json;

const Guest = t.object({ customer: t.object({ mail: t.string() }) });
const Member = t.object({ customer: t.object({ mail: t.string(), account: t.uint() }) });
/** A field for which null and absence mean different things. */
const Patch = t.string().nullable().optional();

/** Returns a table with this many rows, whose ids and ranks count from 0. */
function notes(cx: Context, count: number, text = "") {
  const rows = table("notes", t.uint(), t.object({ rank: t.uint(), text: t.string() })).index(
    "byRank",
    t.uint(),
    (note) => note.rank,
  );
  for (let id = 0; id < count; id++) rows.set(cx, id, { rank: id, text });
  return rows;
}

export const examples: Record<string, (cx: Context) => void> = {
  "the runtime reads ranges as the library does": (cx) => compareRanges(cx, 1),

  "a value that cannot be kept is refused"(cx) {
    const Optional = t.object({ a: t.u8().optional() });
    const cases: [type: AnyType, values: unknown[], message: RegExp][] = [
      [t.number(), [Number.NaN, 1 / 0, 1n], /a finite number/],
      [t.json(), [Number.NaN, [undefined], Array(1), new Date(0), new Map(), new (class {})()], /wrong type/],
      [t.json(), ["\ud800", { "\udc00": 1 }], /surrogate/],
      // A bigint this small would read back as a `number`.
      [t.json(), [5n], /a bigint only beyond/],
      [t.json(), [10n ** 310n], /too long/],
      [t.json(), [nested(101), [nested(127)]], /more than 100 levels/],
      [Optional, [new Map([["a", 1]]), new Date(0), Uint8Array.of(), Promise.resolve({})], /an object/],
      // Outside a field of an object, `undefined` would read back as `null`.
      [Patch, [undefined], /only a field/],
      [t.array(Patch), [[undefined]], /only a field/],
      // Bytes are stored as a string in base64, so they would read back as a string.
      [t.union(t.string(), t.bytes()), [Uint8Array.of(1)], /no other variant/],
      [t.union(t.int(), t.i64(), t.timestamp()), [5n, 1.5], /no other variant/],
      [t.union(Guest, Member), [{ customer: { mail: "a", account: -1 } }], /`customer.account`/],
      [t.union(Guest, Member), [{ customer: { mail: "a", account: 1, tier: 2 } }], /fields of one variant/],
    ];
    for (const [type, values, message] of cases) {
      for (const value of values) expectError(() => throughStore(cx, type, value), message);
    }
    expect(host.scan("", "", 0, 1), []);
  },

  "a union takes the variant that keeps the value"(cx) {
    const Either = t.union(t.object({ a: t.u8(), b: t.u8().nullable() }), t.object({ a: t.u8() }));
    const cases: [type: AnyType, value: unknown][] = [
      [Either, { a: 1 }],
      [t.union(t.timestamp(), t.number()), 5.0004],
      [t.union(t.int(), t.i64()), 2n ** 60n],
      [t.union(t.object({ a: t.u8() }), t.record(t.u8())), record({ a: 1, b: 2 })],
    ];
    for (const [type, value] of cases) expect(throughStore(cx, type, value), value);
    const Tagged = t.union(t.object({ kind: t.literal("a") }), t.object({ kind: t.literal("b"), x: t.u8() }));
    expectError(() => throughStore(cx, Tagged, { kind: "a", x: 1 }), /unknown field `x`/);
  },

  "numbers are read as their writer meant them"(cx) {
    expect(read(t.array(t.number()), `[${2 ** 60},-0,1${"0".repeat(50)}]`), [2 ** 60, -0, 1e50]);
    // This is 2^53 + 1, which a `number` cannot hold exactly.
    expect(read(t.number(), "9007199254740993"), BAD);
    expect(throughStore(cx, t.json(), [10n ** 300n + 1n, -0, 2 ** 53]), [10n ** 300n + 1n, -0, 2 ** 53]);
  },

  "a field can be null or absent"() {
    type Link = { next?: Link | undefined } | null;
    const Chain = t.recursive<Link>(
      "Link",
      (self) => t.object({ next: self.optional() }).nullable() as never,
    );
    expect(read(Chain, '{"next":{"next":null}}'), { next: { next: null } });
    for (const a of [
      Patch,
      t.u8().optional().nullable(),
      t.json().optional(),
      t.union(t.null()).optional(),
    ]) {
      expect([read(t.object({ a }), '{"a":null}'), read(t.object({ a }), "{}")], [{ a: null }, {}]);
    }
  },

  "a default is read as a stored value is"() {
    const given = { list: [1] };
    const Room = t.object({ admins: t.record(t.array(t.u8())).default(given) });
    // Neither a change of the original nor a change of a read value may reach the default.
    given.list.push(2);
    (read(Room, "{}") as { admins: typeof given }).admins.list.push(3);
    expect(read(Room, "{}"), { admins: record({ list: [1] }) });
  },

  "the deepest value fits into a page"(cx) {
    const Deep: Type<Json> = t.recursive<Json>("Deep", (self) => t.union(t.u8(), t.array(self.nullable())));
    for (const type of [t.json(), Deep]) {
      const deep = map("deep", t.u8(), type);
      deep.set(cx, 1, nested(100));
      const json = host.toJson(t.page(type).write(deep.values(cx).page(null, 1)));
      expect(json, `{"items":[${host.toJson(nested(100))}],"next":null}`);
    }
  },

  "a row of an earlier type is read with its aliases and defaults"(cx) {
    const Earlier = t.object({ label: t.string(), removed: t.array(t.u8()) });
    const Row = t.object({ title: t.string().alias("label"), tags: t.array(t.string()).default(["new"]) });
    const rows = map("rows", t.u8(), Row);
    map("rows", t.u8(), Earlier).set(cx, 1, { label: "a", removed: [1] });
    rows.get(cx, 1)?.tags.push("changed");
    expect(rows.get(cx, 1), { title: "a", tags: ["new"] });
    map("rows", t.u8(), t.json()).set(cx, 1, { label: "a", title: "b" });
    expectError(() => rows.get(cx, 1), /only one of `title` and `label`/);
  },

  "a getter may use the store while its row is written"(cx) {
    const names = map("names", t.u8(), t.string());
    const rows = map("rows", t.u8(), t.object({ first: t.string(), inner: t.object({ name: t.string() }) }));
    names.set(cx, 7, "ann");
    const inner = Object.defineProperty({ name: "" }, "name", { get: () => names.get(cx, 7) });
    rows.set(cx, 1, { first: "a", inner });
    expect(rows.entries(cx).toArray(), [[1, { first: "a", inner: { name: "ann" } }]]);
  },

  "the 29th of February exists only in leap years"(cx) {
    for (const year of ["0000", "2000", "2028"])
      expect(throughStore(cx, t.date(), `${year}-02-29`), `${year}-02-29`);
    for (const year of ["1900", "2027"])
      expectError(() => throughStore(cx, t.date(), `${year}-02-29`), /a date/);
  },

  "bytes can fill a value"(cx) {
    const picture = item("picture", t.bytes());
    // In base64, this is just below the limit of 1 MiB for a value.
    picture.set(cx, new Uint8Array(786_000).fill(7));
    expect([picture.get(cx)?.length, picture.get(cx)?.at(-1)], [786_000, 7]);
    // These lack their padding, have stray bits, or have a character that is not base64.
    for (const text of ['"AA"', '"AB=="', '"A A=="', '"A?=="']) expect(read(t.bytes(), text), BAD);
  },

  "a setting that is undefined leaves that of the jobs"(cx) {
    const payouts = jobs("payouts", t.null(), { capability: "bank=v1", attempts: 1, leaseSeconds: 9 });
    const unset = { capability: undefined, attempts: undefined, leaseSeconds: undefined };
    const job = payouts.get(cx, payouts.submit(cx, null, unset));
    expect([job?.capability, job?.attemptsLeft, job?.leaseSeconds], ["bank=v1", 1, 9]);
  },

  "a deletion that fails half way has deleted nothing"(cx) {
    const rows = notes(cx, 3);
    // A map with the name of the table has the same keys. So this replaces the last row with an unreadable value.
    map("notes", t.uint(), t.null()).set(cx, 2, null);
    const before = host.scan("", "", 0, 99);
    expectError(() => rows.deleteRange(cx, {}, 9), /malformed state/);
    expect(host.scan("", "", 0, 99), before);
  },

  "a table without indexes overwrites and deletes a row without reading it"(cx) {
    const rows = table("rows", t.u8(), t.string());
    for (const key of [1, 2]) map("rows", t.u8(), t.null()).set(cx, key, null);
    rows.set(cx, 1, "a");
    rows.delete(cx, 2);
    expect(rows.entries(cx).toArray(), [[1, "a"]]);
  },

  "a prefix selects the tuples that begin with it"(cx) {
    // The runtime encodes the first two items, and leaves bytes to the library.
    const rows = map("rows", t.tuple(t.string(), t.i8(), t.bytes()), t.u8());
    const blob = Uint8Array.of(0);
    rows.set(cx, ["a", -1, blob], 1);
    rows.set(cx, ["a", 1, blob], 2);
    rows.set(cx, ["ab", 1, blob], 3);
    const under = (...prefix: unknown[]) => rows.values(cx, { prefix: prefix as never }).toArray();
    expect([under(), under("a"), under("a", -1), under("ab", 1, blob)], [[1, 2, 3], [1, 2], [1], [3]]);
    expectError(() => under("a", 128), /the key has the wrong type/);
    expectError(() => under("a", 1, blob, 1), /up to 3 items/);
    expectError(() => under("a".repeat(1024)), /at most 1024/);
  },

  "an async callback is refused"(cx) {
    const rows = notes(cx, 1);
    const always = (async () => true) as never;
    expectError(() => rows.values(cx).filter(always).first(), /remove `async`/);
    expectError(() => rows.update(cx, 0, always), /remove `async`/);
    expectError(() => rows.index("byAsync", t.boolean(), always).delete(cx, 0), /remove `async`/);
  },

  "a loop meets a row once, although it moves the row ahead"(cx) {
    const rows = notes(cx, 3);
    const raise = (id: number) => rows.update(cx, id, (note) => ({ ...note, rank: note.rank + 10 }));
    // Each of the three ways to read the range must raise each rank exactly once, by 10.
    for (const id of rows.byRank.keys(cx)) raise(id);
    rows.byRank.keys(cx).map(raise).toArray();
    rows.byRank.keys(cx).map(raise).page(null, 99);
    expect(
      rows
        .values(cx)
        .map((note) => note.rank)
        .toArray(),
      [30, 31, 32],
    );
  },

  "a cursor is that of the last item, however much a filter skips"(cx) {
    const rows = notes(cx, 200, "x".repeat(2000));
    // Returns the range of the rows that have one of these ranks. Its filter skips all other rows.
    const among = (...ranks: number[]) =>
      rows.byRank
        .values(cx)
        .filter((note) => ranks.includes(note.rank))
        .map((note) => note.rank);
    const afterFirst = rows.byRank.keys(cx).page(null, 1).next;
    expect(among().page(null, 5), { items: [], next: null });
    expect(among(0).page(null, 0), { items: [], next: "" });
    expect(among(0).page(afterFirst, 0), { items: [], next: afterFirst });
    expect(among(0).page("", 1), { items: [0], next: null });
    expect(among(0).page(null, 1), { items: [0], next: null });
    expect(among(0, 199).page(null, 1), { items: [0], next: afterFirst });
    expect(among(0, 199).page(afterFirst, 1), { items: [199], next: null });
  },

  "a page that would skip too much ends at its last item, or fails"(cx) {
    const texts = map("texts", t.u8(), t.string());
    // The 19 texts of 256 KiB are more than the 4 MiB that a filter may skip. "00" is the cursor of the id 0.
    for (let id = 0; id < 20; id++) texts.set(cx, id, id === 0 ? "" : "x".repeat(1 << 18));
    const empty = texts.values(cx).filter((text) => text === "");
    expect(empty.page(null, 5), { items: [""], next: "00" });
    expectError(() => empty.page("00", 5), /the filter of a page of texts skips too many rows/);
  },
};
