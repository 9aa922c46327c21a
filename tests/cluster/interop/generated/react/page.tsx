// Checks the hooks in a browser, against module.ts. react.js calls `check`.

import { type ComponentType, lazy, StrictMode, Suspense, useLayoutEffect } from "react";
import { flushSync } from "react-dom";
import { createRoot, hydrateRoot } from "react-dom/client";
import { renderToString } from "react-dom/server";
import Shop, { QuorateProvider, QuorateStore, skip, useCommand, useConnection, useLive, usePages } from "./client";

function same(actual: unknown, expected: unknown): void {
  const [left, right] = [JSON.stringify(actual), JSON.stringify(expected)];
  if (left !== right) throw new Error(`${left} is not ${right}`);
}

const typeOf = (call: Promise<unknown>) => call.then(String, (error) => error.type);

function useAll(shop: Shop) {
  return {
    all: useLive(shop.live.all),
    again: useLive(shop.live.all),
    skipped: useLive(shop.live.time, skip),
    invalid: useLive(shop.live.time, { millis: Number.NaN }),
    pages: usePages(shop.live.notes),
    change: useCommand(shop.change),
    wrapped: useCommand((id: number) => shop.change({ add: [id], remove: [] })),
    closed: useCommand(shop.closed),
    connection: useConnection(),
  };
}

/** The results of the hooks in each render that has reached the page. */
const renders: ReturnType<typeof useAll>[] = [];
const shown = () => renders[renders.length - 1];

function Probe({ shop }: { shop: Shop }) {
  const results = useAll(shop);
  useLayoutEffect(() => void renders.push(results));
  return null;
}

async function until(condition: () => unknown): Promise<void> {
  for (const end = Date.now() + 60_000; !condition(); ) {
    if (Date.now() > end) throw new Error(`waited in vain for ${condition}: ${JSON.stringify(shown())}`);
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
}

async function checkDates(shop: Shop): Promise<void> {
  const time = await shop.query.time({ millis: 1500.25 });
  same([time.getTime(), time.microseconds, await shop.query.millis({ time })], [1500, 250, 1500.25]);
  time.setTime(2000);
  same(await shop.query.millis({ time }), 2000);
  const event = { name: "a", times: [new Date(5), null] };
  same(await shop.echo(event), event);
  for (const wrong of [Date.now(), BigInt(Date.now()), new Date(Number.NaN), new Date(-1)]) {
    same(await typeOf(shop.query.millis({ time: wrong as Date })), "invalid-payload");
  }
  same(await typeOf(shop.query.time({ millis: 8.7e15 })), "large-number");
}

/** Changes random notes, beside a model. In every render, the list must be the start of an answer of `all`. */
async function checkPages(seed: number): Promise<void> {
  let state = (seed % 2147483646) + 1;
  const below = (limit: number) => {
    state = (state * 48271) % 2147483647;
    return state % limit;
  };
  const some = () => Array.from({ length: below(12) }, () => below(50));
  const model = new Set(shown().all.data);
  const first = renders.length;
  for (let step = 0; step < 30; step++) {
    const [add, remove] = [some(), step % 10 === 9 ? [...model].slice(3) : some()];
    for (const id of add) model.add(id);
    for (const id of remove) model.delete(id);
    const last = shown().pages.items.at(-1) ?? -1;
    if (below(3) === 0) shown().pages.loadMore();
    await shown().change[0]({ add, remove });
    const sorted = [...model].sort((a, b) => a - b);
    const { items } = shown().pages;
    same([shown().all.data, items], [sorted, sorted.slice(0, items.length)]);
    // The end of the list stays in place.
    same((sorted[items.length] ?? Infinity) > last, true);
  }
  await until(() => shown().pages.loadMore() ?? shown().pages.isDone);
  same(shown().pages.items, shown().all.data);
  const answers = renders.map(({ all }) => `${all.data},`);
  for (const { all, again, pages } of renders.slice(first)) {
    same(all === again, true);
    same(pages.items.length === 0 || answers.some((it) => it.startsWith(`${pages.items},`)), true);
  }
}

/** A part of the page is hydrated after the live answers have come. */
async function checkHydration(url: string): Promise<void> {
  const shop = new Shop(url, { token: "dev:carl" });
  await shop.change({ add: [1], remove: [] });
  const [all, page] = [await shop.query.all(), await shop.query.notes({ after: null, until: null })];
  await shop.change({ add: [2], remove: [] });
  function Notes() {
    const { data } = useLive(shop.live.all, undefined, { initial: all });
    const { items } = usePages(shop.live.notes, undefined, { initial: page });
    const plain = useLive(shop.live.all).data;
    return `[${data} ${items} ${plain} ${useConnection().isConnected}]`;
  }
  const app = (Late: ComponentType) => (
    <StrictMode>
      <QuorateProvider client={shop}>
        <Notes />
        <Suspense>
          <Late />
        </Suspense>
      </QuorateProvider>
    </StrictMode>
  );
  const element = document.createElement("div");
  element.innerHTML = renderToString(app(Notes));
  same(element.textContent, "[1 1 undefined undefined]".repeat(2));
  const live = "[1,2 1,2 1,2 true]";
  const Late = lazy(() => until(() => element.textContent?.startsWith(live)).then(() => ({ default: Notes })));
  const errors: string[] = [];
  const root = hydrateRoot(element, app(Late), { onRecoverableError: (error) => errors.push(`${error}`) });
  await until(() => element.textContent === live.repeat(2));
  same(errors, []);
  root.unmount();
}

/** The token of a command comes only after another user has signed in. */
async function checkLateToken(url: string): Promise<void> {
  let token = Promise.resolve("dev:dora");
  const shop = new Shop(url, { token: () => token });
  const store = new QuorateStore(shop);
  const add = (id: number) => store.run(shop.change, { add: [id], remove: [] });
  await add(1);
  token = new Promise((resolve) => setTimeout(resolve, 10, "dev:emil"));
  const late = typeOf(add(2));
  store.close();
  same([await late, await typeOf(add(3)), await shop.query.all()], ["other-user", "other-user", []]);
  await new QuorateStore(shop).run(shop.change, { add: [4], remove: [] });
  same(await shop.query.all(), [4]);
}

async function check([url, seed]: [string, number]): Promise<void> {
  let user = "ann";
  const shop = new Shop(url, { token: () => `dev:${user}` });
  const root = createRoot(document.body.appendChild(document.createElement("div")));
  const render = () =>
    flushSync(() =>
      root.render(
        <StrictMode>
          <QuorateProvider client={shop} user={user}>
            <Probe shop={shop} />
          </QuorateProvider>
        </StrictMode>,
      ),
    );
  await checkDates(shop);
  await checkHydration(url);
  await checkLateToken(url);
  render();
  await until(() => shown().pages.isDone && shown().connection.isConnected);
  same([shown().all.data, shown().skipped.data, shown().invalid.error?.type], [[], null, "invalid-payload"]);

  await shown().wrapped[0](7);
  same([shown().all.data, shown().pages.items], [[7], [7]]);
  // This command changes no answer.
  const call = shown().wrapped[0](7);
  await until(() => shown().wrapped[1].isPending);
  await call;
  await until(() => !shown().wrapped[1].isPending);
  same(await typeOf(shown().closed[0]()), "forbidden");
  await until(() => shown().closed[1].error);
  await checkPages(seed);
  await shown().wrapped[0](7);

  const first = renders.length;
  user = "bob";
  render();
  await until(() => shown().pages.isDone);
  for (const { all, pages, closed } of renders.slice(first)) {
    same([all.data ?? [], pages.items, closed[1].error], [[], [], null]);
  }

  // Without a live query, a command has nothing to wait for.
  const [change] = shown().change;
  root.unmount();
  await change({ add: [1], remove: [] });
}

Object.assign(globalThis, { check });
