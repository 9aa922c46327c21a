// A live list that consists of pages. Each page ends where the next one begins, so no row is lost or repeated.
//
// Each page is a live query. The list takes their answers only when all pages have one. If a page
// has outgrown its answer, it is split, and the list is *changing*: it shows its old items until the
// new pages have answered. An empty page joins the next one.

import type { QuorateLiveQuery } from "./client.ts";
import type { QuorateError } from "./errors.ts";
import type { LiveSubscription } from "./live.ts";

interface QuoratePagesState<T> {
  readonly items: readonly T[];
  readonly error: QuorateError | undefined;
  /** True if the connection is lost, so `items` may be out of date. */
  readonly isStale: boolean;
  /** True until the first page, or the one that `loadMore` has asked for, is in `items`. */
  readonly isLoading: boolean;
  /** True if `items` reaches the end of the list. */
  readonly isDone: boolean;
  /** Adds a page, unless the list is loading or done. */
  readonly loadMore: () => void;
}

type PageAnswer<T> = { items: T[]; next?: string | null };
type PageQuery<Args, T> = (args: Args) => QuorateLiveQuery<PageAnswer<T>>;
type PageFilter<Args> = Omit<NonNullable<Args>, "after" | "until">;
/** The arguments of a query without its cursors. */
type PageArguments<Args, Other = never> = "after" | "until" extends keyof NonNullable<Args>
  ? Record<never, never> extends PageFilter<Args>
    ? [args?: PageFilter<Args> | Other]
    : [args: PageFilter<Args> | Other]
  : [theQueryNeedsAfterAndUntil: never];

/** The rows behind `after`, up to `until`. Only the last page of a list may lack an end. */
interface LivePage {
  after: string | undefined;
  until: string | undefined;
  subscription: LiveSubscription;
}

/** A list with this many pages gets further ones at its end only through `loadMore`. */
const PAGES_UNASKED_MAX = 32;
const NO_PAGES: QuoratePagesState<never> = {
  items: [],
  error: undefined,
  isStale: false,
  isLoading: true,
  isDone: false,
  loadMore() {},
};

class LivePages<T> {
  /** True while `items` is older than the answers, because a page has none yet. */
  isChanging = true;
  private readonly follow: (after?: string, until?: string) => LiveSubscription;
  private readonly leave: (subscription: LiveSubscription) => void;
  private readonly onChange: () => void;
  private pages: LivePage[];
  private items: readonly T[] = NO_PAGES.items;
  private isLoading = true;
  private isDone = false;

  constructor(follow: LivePages<T>["follow"], leave: LivePages<T>["leave"], onChange: () => void) {
    this.follow = follow;
    this.leave = leave;
    this.onChange = onChange;
    this.pages = [this.open()];
  }

  /** Takes the newest answers, and adapts the pages to them. */
  read(): QuoratePagesState<T> {
    const subscriptions = this.pages.map((page) => page.subscription);
    const error = subscriptions.find((it) => it.error !== undefined)?.error;
    const isStale = subscriptions.some((it) => it.isConnected === false);
    const answers = subscriptions.map((it) => it.latest as PageAnswer<T> | undefined);
    this.isChanging = error === undefined;
    if (answers.every((answer) => answer !== undefined)) this.take(answers as PageAnswer<T>[]);
    // The module has refused a page. The user may have lost the right to see the others.
    else if (subscriptions.some((it) => it.error && it.isConnected)) this.items = NO_PAGES.items;
    const { items, isDone, loadMore } = this;
    return { items, error, isStale, isLoading: this.isLoading && !error, isDone, loadMore };
  }

  stop(): void {
    for (const page of this.pages.splice(0)) this.leave(page.subscription);
  }

  private readonly loadMore = (): void => {
    const end = this.pages[this.pages.length - 1]?.until;
    if (end === undefined) return;
    this.pages.push(this.open(end));
    this.isLoading = true;
    this.onChange();
  };

  private open(after?: string, until?: string): LivePage {
    return { after, until, subscription: this.follow(after, until) };
  }

  private take(answers: PageAnswer<T>[]): void {
    const old = this.pages;
    const ends: (string | undefined)[] = [];
    this.isChanging = false;
    for (const [at, { items, next }] of answers.entries()) {
      const [end, until] = [next ?? undefined, old[at]?.until];
      // An empty page joins the next one.
      if (items.length > 0 || at === answers.length - 1) ends.push(end);
      // A list that has reached its end keeps all its items.
      const staysDone = this.isDone && old.length < PAGES_UNASKED_MAX;
      if (end === until || (until === undefined && !staysDone)) continue;
      // The page has grown too large, and its answer has only the first part.
      ends.push(until);
      this.isChanging = true;
    }
    this.pages = ends.map((until, at) => {
      const after = ends[at - 1];
      return old.find((it) => it.after === after && it.until === until) ?? this.open(after, until);
    });
    for (const page of old) if (!this.pages.includes(page)) this.leave(page.subscription);
    if (this.isChanging) return;
    const items = answers.flatMap((answer) => answer.items);
    const isEqual =
      items.length === this.items.length && items.every((it, at) => it === this.items[at]);
    if (!isEqual) this.items = items;
    this.isLoading = false;
    this.isDone = ends[ends.length - 1] === undefined;
  }
}

export type { PageAnswer, PageArguments, PageQuery, QuoratePagesState };
export { LivePages, NO_PAGES };
