// Follows a feed of the module: yields each event once and in order.
//
// The events come from ordinary queries, one page at a time, so a slow loop costs no memory. A live query for the
// position `now` says when there are new ones. That query never changes, so it shares the client's live stream.

import type { Options, QuorateLiveOptions } from "./client.ts";
import { beforeReturn } from "./platform.ts";
import { TIMEOUT } from "./retries.ts";

/** Options of a feed. They mean the same as for a live query. */
type QuorateFeedOptions = Omit<QuorateLiveOptions, "onError">;

interface QuorateFeedPage<T> {
  events: T[];
  next: string;
}

/** The query of a feed, with all arguments but the position. */
interface QuorateFeedQuery<T> {
  ask(after: unknown, options: Options): Promise<QuorateFeedPage<T>>;
  live(after: unknown, options: QuorateLiveOptions): AsyncIterable<QuorateFeedPage<T>>;
}

function followFeed<T>(
  query: QuorateFeedQuery<T>,
  start: unknown,
  options: QuorateFeedOptions,
): AsyncGenerator<T, void, void> {
  const abort = new AbortController();
  const { signal } = abort;
  const stop = () => abort.abort();
  const timeout = options.timeout ?? (options.onConnection ? Infinity : TIMEOUT);
  const newestPositions = query.live("now", { ...options, signal });

  async function* events(): AsyncGenerator<T, void, void> {
    if (options.signal?.aborted) return;
    options.signal?.addEventListener("abort", stop);
    let position = start;
    try {
      for await (const { next: newest } of newestPositions) {
        while (position !== newest) {
          const page = await query.ask(position, { timeout, signal });
          for (const event of page.events) {
            if (signal.aborted) return;
            yield event;
          }
          // The pages have overtaken the live query.
          if (page.next === position) break;
          position = page.next;
        }
      }
    } catch (error) {
      if (!signal.aborted) throw error;
    } finally {
      options.signal?.removeEventListener("abort", stop);
    }
  }

  return beforeReturn(events(), stop);
}

export { followFeed, type QuorateFeedOptions, type QuorateFeedQuery };
