// Tests the search for several words. guest-sdk/tests/collections/search.rs has the same tests with the same checksums,
// so both libraries store the same bytes, and return the same pages.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import type { Page } from "quorate";
import { simulate } from "quorate/test";
import { indexedWords } from "../sdk/store/search/spellings.ts";
import { checksumOf, drawer } from "./checksums.ts";
import { assertFuel } from "./fuel.ts";
import module from "./modules/search.ts";

type Row = [key: string, note: { owner: string; text: string }];
type Notes = Awaited<ReturnType<typeof start>>;

const VOCABULARY = ["cot", "cotton", "scarf", "scarfs", "shirt", "silk"];
/** "n" and "n1" have too many completions, and "n12" has not. No row is both even and odd. */
const TEXTS = [
  "even odd",
  "odd even n",
  "even n1",
  "odd n12",
  "all n44",
  "all odd n4321",
  "s",
  "n49",
  "cot cot cot",
];

const note = (key: string, text: string): Row => [key, { owner: "ann", text }];

async function start(rows: Row[]) {
  const sim = await simulate(module, { module: "search" });
  for (let at = 0; at < rows.length; at += 250) await sim.call.add({ rows: rows.slice(at, at + 250) });
  return sim;
}

async function pages(
  sim: Notes,
  text: string,
  limit = 20,
  owner: string | null = null,
): Promise<Page<string>[]> {
  const all: Page<string>[] = [];
  let after: string | null = null;
  do {
    const page: Page<string> = await sim.query.search({ owner, text, after, limit, until: null });
    assert.ok(page.items.length <= limit && (page.next === null || page.next !== after));
    assertFuel(sim.fuel < 250e6, `a page has used ${sim.fuel} fuel`);
    all.push(page);
    after = page.next;
  } while (after);
  return all;
}

const found = async (sim: Notes, text: string) => (await pages(sim, text)).flatMap(({ items }) => items);

/** Returns the keys that a search must find, in order. */
function scan(rows: Row[], text: string, owner: string | null): string[] {
  const complete = text.split(" ");
  const last = complete.pop() as string;
  const matches = rows.flatMap(([key, row]) => {
    const words = row.text.split(" ").sort();
    const completion = words.find((word) => word.startsWith(last));
    const isMatch = completion !== undefined && complete.every((word) => words.includes(word));
    if (!isMatch || (owner !== null && owner !== row.owner)) return [];
    return [`${complete.length === 0 ? completion : ""} ${key}`];
  });
  return matches.sort().map((match) => match.split(" ")[1] as string);
}

test("a search equals a scan, and its pages are those of Rust", async () => {
  const randomBelow = drawer(1);
  const randomWords = (count: number) => Array.from({ length: count }, () => VOCABULARY[randomBelow(6)]);
  const rows = Array.from({ length: 4500 }, (_, id): Row => {
    const words = ["all", id % 2 ? "odd" : "even", `n${id}`, ...randomWords(id % 16 === 0 ? 3 : 0)];
    return [`${id}`.padStart(4, "0"), { owner: id % 3 ? "ann" : "bob", text: words.join(" ") }];
  });
  const sim = await start(rows);
  let checksum = 0;
  for (const [key, value] of await sim.data()) checksum = checksumOf(key + value, checksum);
  assert.equal(checksum, 2_963_056_186);

  const randomTexts = Array.from({ length: 20 }, (_, at) => randomWords(1 + (at % 4)).join(" "));
  for (const [at, text] of [...TEXTS, ...randomTexts].entries()) {
    const owner = at % 3 === 2 ? "bob" : null;
    const all = await pages(sim, text, 20 + randomBelow(80), owner);
    assert.deepEqual(
      all.flatMap(({ items }) => items),
      scan(rows, text, owner),
      text,
    );
    for (const { items, next } of all) checksum = checksumOf(items.join(",") + (next ?? "."), checksum);
  }
  assert.equal(checksum, 3_796_786_753);
  // The limit of work ends a page, but a rare word skips all other rows.
  assert.equal((await pages(sim, "even odd")).length, 2);
  assert.equal((await pages(sim, "even odd n4321")).length, 1);
});

test("spellings that differ only by the keyboard find each other", async () => {
  const sim = await start([]);
  for (const { stored, typed, finds } of JSON.parse(readFileSync("tests/spellings.json", "utf8"))) {
    await sim.call.add({ rows: [note("a", stored)] });
    assert.deepEqual(await found(sim, typed), finds ? ["a"] : [], `${stored} and ${typed}`);
  }
});

test("the indexed words for each character are frozen, and the same as in Rust", () => {
  let checksum = 0;
  for (let first = 0; first < 0x1_0000; first += 64) {
    const isSurrogate = first >= 0xd800 && first <= 0xdfff;
    if (isSurrogate) continue;
    const texts = Array.from({ length: 64 }, (_, offset) => `a${String.fromCodePoint(first + offset)}a`);
    const distinct = [...new Set(indexedWords(texts.join(" ")))];
    // An index sorts its words by their UTF-8.
    distinct.sort((one, other) => Buffer.compare(Buffer.from(one), Buffer.from(other)));
    checksum = checksumOf(distinct.join(" "), checksum);
  }
  assert.equal(checksum, 3_387_139_276);
});

test("no text makes a search trap", async () => {
  const longWord = "𠮷".repeat(64);
  // An entry with the long word and the long key would be too long for the store.
  const longKey = "k".repeat(900);
  const sim = await start([note(longKey, "a b"), note("z", `a ${longWord}`), note("b", `b ${longWord}`)]);
  for (const text of ["", " -- ’ ", "\0", "ﷺ".repeat(100_000), "x".repeat(500_000)]) {
    assert.deepEqual(await found(sim, text), []);
  }
  assert.deepEqual(await found(sim, Array.from({ length: 50_000 }, (_, at) => `w${at}`).join(" ")), []);
  assert.deepEqual(await found(sim, `${"a b ".repeat(100_000)}c`), [longKey]);
  assert.deepEqual(await found(sim, `a ${longWord.repeat(1000)}`), ["z"]);
  assert.deepEqual(await found(sim, `${longWord} a`), ["z"]);
  for (const text of ["a", "a b"]) {
    assert.deepEqual(await pages(sim, text, 20, "o".repeat(2000)), [{ items: [], next: null }]);
  }
});

test("the work ends a page even if each row matches", async () => {
  const text = Array.from({ length: 200 }, (_, at) => 100 + at).join(" ");
  const sim = await start([]);
  for (let key = 10; key < 40; key++) await sim.call.add({ rows: [note(`${key}`, text)] });
  const lengths = (await pages(sim, text, 100)).map(({ items }) => items.length);
  assert.deepEqual(lengths, [20, 10]);
});

test("a live page of a search keeps its end", async () => {
  const sim = await start(["b", "d", "f"].map((key) => note(key, "cotton scarf")));
  const args = { owner: null, text: "cotton sc", after: null, limit: 2 };
  const { next } = await sim.query.search({ ...args, until: null });
  await sim.call.add({ rows: [note("a", "scarfs of cotton"), note("c", "cotton shirt")] });
  assert.deepEqual(await sim.query.search({ ...args, until: next }), { items: ["a", "b", "d"], next });
});
