// A list that is read one page at a time, with buttons for the previous and the next page.
//
// A node answers with the items of a page, and with a cursor from which the next page continues.

/** @import { Content } from "./elements.js" */
import { button, showError } from "./actions.js";
import { create, panel, placeholder, soft } from "./elements.js";

/** A node can return a page without items, although more pages follow. One click skips at most this many of them. */
const EMPTY_PAGES_MAX = 10;

/**
 * @template Item
 * @typedef {object} Listing Says how to read the pages of a list, and how to show their items.
 * @property {(cursor: string | undefined) => Promise<{ items: Item[], next?: string }>} read
 * @property {(items: Item[]) => Content} view Is also called for an empty list.
 */

export class Pager {
  #list = panel();
  #footer = create("div", { class: "buttons pages" });
  element = create("div", {}, this.#list, this.#footer);
  /** @type {Listing<any> | null} */
  #listing = null;
  /** @type {(string | undefined)[]} The cursors from the first page, which has none, to the page that is shown. */
  #cursors = [undefined];
  /** Numbers the reads, so that a slow read does not replace the result of a later one. */
  #latestRead = 0;

  /**
   * Shows the first page of a listing. An error appears in place of the items.
   * @template Item
   * @param {Listing<Item>} listing
   */
  show(listing) {
    this.#listing = listing;
    // The items of another listing must not stay while this one is read.
    this.#list.replaceChildren(placeholder("Reading …"));
    this.#footer.replaceChildren();
    return this.#showPage([undefined]);
  }

  /** Reads the current page again. */
  reload() {
    return this.#showPage(this.#cursors);
  }

  /**
   * Reads and shows the page at the last of these cursors.
   * @param {(string | undefined)[]} cursors
   */
  async #showPage(cursors) {
    const listing = this.#listing;
    if (!listing) return;
    this.#latestRead += 1;
    const thisRead = this.#latestRead;
    this.#cursors = cursors;
    /** @type {string | undefined} */
    let next;
    try {
      const page = await readItems(listing, cursors.at(-1));
      if (thisRead !== this.#latestRead) return;
      next = page.next;
      const isUnfinished = page.items.length === 0 && next !== undefined;
      const content = isUnfinished
        ? placeholder("Nothing was found so far. The next page may have something.")
        : listing.view(page.items);
      this.#list.replaceChildren(create("div", {}, content));
    } catch (error) {
      if (thisRead !== this.#latestRead) return;
      showError(this.#list, error);
    }
    this.#showFooter(next);
  }

  /** @param {string | undefined} next */
  #showFooter(next) {
    const cursors = this.#cursors;
    const isFirst = cursors.length === 1;
    const isLast = next === undefined;
    if (isFirst && isLast) return this.#footer.replaceChildren();
    // The second argument of `button` is the element in which an error of the click appears.
    const showPrevious = () => this.#showPage(cursors.slice(0, -1));
    const showNext = () => this.#showPage([...cursors, next]);
    this.#footer.replaceChildren(
      soft(`Page ${cursors.length}`),
      button("Previous page", this.#list, showPrevious, { disabled: isFirst }),
      button("Next page", this.#list, showNext, { disabled: isLast }),
    );
  }
}

/**
 * Reads the page at a cursor, and skips empty pages.
 * @template Item
 * @param {Listing<Item>} listing
 * @param {string | undefined} cursor
 */
async function readItems(listing, cursor) {
  let page = await listing.read(cursor);
  for (let skipped = 0; skipped < EMPTY_PAGES_MAX; skipped += 1) {
    if (page.items.length > 0 || page.next === undefined) break;
    page = await listing.read(page.next);
  }
  return page;
}
