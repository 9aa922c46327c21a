// Tests feeds as a consumer reads them, page by page. `guest-sdk/tests/collections/feeds.rs` does the same.
//
// modules/feeds.ts has three feeds: `archive` keeps all posts, `posts` the last two, and `recent` those of a minute.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { type FeedPage, Refusal } from "quorate";
import { Services, simulate } from "quorate/test";
import board from "./modules/feeds.ts";
import nextBoard from "./modules/feeds-2.ts";

const MODULE = { module: "feeds" };
const TRIMMED = { code: Refusal.FEED_TRIMMED };
const OTHER_HISTORY = { code: Refusal.FEED_OTHER_HISTORY };

const events = async <E>(page: Promise<FeedPage<E>>) => (await page).events.map(({ event }) => event);
const next = async (page: Promise<FeedPage<unknown>>) => (await page).next;

/** Starts the board, and returns the calls for one of its feeds. */
async function start(feed: "archive" | "posts" | "recent") {
  const sim = await simulate(board, MODULE);
  return {
    sim,
    post: (keys: string[], first: number, last = first) => sim.call.post({ feed, keys, first, last }),
    all: (after?: string) => sim.query.all({ feed, after }),
    of: (name: string, after?: string) => sim.query.of({ feed, name, after }),
  };
}

test("pages have each event once and in order", async () => {
  const { post, all } = await start("archive");
  let after = await next(all());
  for (const first of [1, 1001, 2001]) await post([], first, first + 999);
  const pages = [];
  for (let page = await all(after); page.next !== after; page = await all(after)) {
    pages.push(page.events.map(({ event }) => event));
    after = page.next;
  }
  assert.equal(pages.length, 3);
  assert.ok(pages.flat().every((event, at) => event === at + 1));
  assert.deepEqual([pages.flat().length, await next(all("now"))], [3000, after]);
  for (const malformed of ["", "7", "7-", "a-b", "1-18446744073709551616"]) {
    await assert.rejects(all(malformed), { code: Refusal.MALFORMED_PAYLOAD });
  }
});

test("a key has only its own events", async () => {
  const { post, of } = await start("archive");
  const before = await next(of("ann", "now"));
  await post(["ann"], 1);
  await post(["anna", "bob"], 2);
  await post(["bob", "ann", "ann"], 3);
  assert.deepEqual(await events(of("ann", before)), [1, 3]);
  assert.deepEqual(await events(of("bob")), [2, 3]);
  await assert.rejects(of("ann", await next(of("anna", "now"))), OTHER_HISTORY);
});

test("a position is refused once a later event is trimmed, or if the feed has never had it", async () => {
  const { post, all } = await start("posts");
  const origin = await next(all());
  await post([], 1);
  const first = await next(all());
  await post([], 2, 3);
  await assert.rejects(all(origin), TRIMMED);
  assert.deepEqual(await events(all(first)), [2, 3]);
  await post([], 4);
  await assert.rejects(all(first), TRIMMED);
  for (const foreign of ["2-5", "4-5", "5-5"]) await assert.rejects(all(foreign), OTHER_HISTORY);
});

test("the consumer of a quiet key outlasts the retention", async () => {
  const { post, of } = await start("posts");
  const origin = await next(of("ann"));
  await post(["ann"], 1);
  const first = await next(of("ann"));
  await post(["bob"], 2, 100);
  await post(["ann", "carol"], 101);
  assert.deepEqual(await events(of("ann", first)), [101]);
  assert.deepEqual(await events(of("carol", origin)), [101]);
  await assert.rejects(of("ann", origin), TRIMMED);
  await post(["bob"], 102, 200);
  await assert.rejects(of("ann", first), TRIMMED);
  assert.deepEqual(await events(of("ann")), []);
});

test("old events are trimmed without further appends", async () => {
  const { sim, post, all } = await start("recent");
  await post(["ann"], 1, 700);
  await sim.advance(30_000);
  await post(["ann"], 701);
  await sim.advance(32_000);
  assert.deepEqual(await events(all()), [701]);
  await sim.advance(30_000);
  assert.deepEqual([await events(all()), await sim.timers()], [[], []]);
});

test("positions outlast an upgrade and a rename, and a shorter retention applies at once", async () => {
  const { sim } = await start("archive");
  const firsts = [];
  for (const feed of ["archive", "recent", "posts"] as const) {
    await sim.call.post({ feed, keys: ["ann"], first: 1, last: 2 });
    firsts.push((await sim.query.all({ feed })).events[0]?.position);
  }
  const upgraded = await sim.upgrade(nextBoard, { module: "feeds-2" });
  assert.deepEqual(await events(upgraded.query.history({ name: "ann", after: firsts[0] })), [2]);
  assert.deepEqual(await events(upgraded.query.recent({ after: firsts[1] })), [{ number: 2 }]);
  await upgraded.advance(1000);
  assert.equal((await upgraded.data()).filter(([key]) => key.startsWith("posts\0")).length, 1);
});

test("a split stops every consumer, and says where to continue", async () => {
  // Of two partitions, the first has alice, and the second carol.
  const services = new Services(1);
  const service = await services.add("board", board, MODULE);
  const feed = "archive";
  const of = (name: string, after?: string) => service.query.of({ feed, name, after });
  const origin = await next(of("carol"));
  await service.call.post({ feed, keys: ["alice", "carol"], first: 1, last: 1 });
  const first = await next(of("carol"));
  await services.split(service);
  await service.partition(1).call.post({ feed, keys: ["alice"], first: 2, last: 2 });
  await service.partition(2).call.post({ feed, keys: ["carol"], first: 3, last: 4 });
  const continued = `${first}-2`;
  await assert.rejects(of("alice", first), new RegExp(continued));
  assert.deepEqual(await events(of("alice", continued)), [2]);
  for (const after of [origin, first, continued]) await assert.rejects(of("carol", after), OTHER_HISTORY);
  assert.deepEqual(await events(of("carol")), [3, 4]);
});

test("the stored records are those of the shared list", async () => {
  const { sim, post, all } = await start("posts");
  const toBytes = (part: string) => Buffer.from(BigInt(part).toString(16).padStart(16, "0"), "hex");
  const positions: string[] = [];
  for (const [at, keys] of [["a"], ["a", "b"], ["a"], []].entries()) {
    await post(keys, at + 1);
    positions.push(Buffer.concat((await next(all("now"))).split("-").map(toBytes)).toString("latin1"));
  }
  // The list has `<2>` in place of the stored position of the second post.
  const masked = (bytes: string) =>
    positions.reduce((text, position, at) => text.replace(position, `<${at + 1}>`), bytes);
  const stored = (await sim.data()).filter(([key]) => /^(posts|quorate\.feeds)\0/.test(key));
  assert.deepEqual(
    stored.map((entry) => entry.map(masked)),
    JSON.parse(readFileSync("tests/feeds.json", "utf8")),
  );
});
