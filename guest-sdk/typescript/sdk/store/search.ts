// Finds the rows that have all words of a text (specified in guest-sdk/src/store/search.rs).
//
// The entries of one word are sorted by the keys of their rows. So a search intersects several words without reading
// rows: it takes a row of the first word, and asks each other word for its next row from there on.

import { type ReadContext, synchronous } from "../context.ts";
import { phase } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import type { Page } from "../types/t.ts";
import type { Keys, Values } from "./collection.ts";
import { type Entry, KEYS_ONLY } from "./cursor.ts";
import { requireBuilt } from "./migration.ts";
import { PAUSE, Range, type Span } from "./range.ts";
import { indexedAndJoinedWords, joined, searchedCompounds } from "./search/compounds.ts";
import { indexedWords } from "./search/spellings.ts";
import { after, KEY_BYTES_MAX, past } from "./store.ts";
import type { StoredIndex } from "./table/table-index.ts";

/** The rest of a search text is ignored. */
const TEXT_CHARS_MAX = 1000;
/** If more words than this begin with the last word of the text, the search looks for it in the rows. */
const COMPLETIONS_MAX = 128;
/** A page ends after this much work. The unit is one scan. */
const WORK_MAX = 4096;
/** To look for a word in a row counts as one scan for each of its words, and one for this many of its bytes. */
const ROW_BYTES_PER_SCAN = 256;

/** A text, or a pair of a scope and a text. */
export type TextField = string | readonly [scope: unknown, text: string];

/** The function of an index that `search` can read. */
export interface Searchable<V, F> {
  (row: V): F[];
  /** For the library. Only this property refers to the search, so other modules do not contain its code. */
  readonly methods: typeof searchMethods;
}

/** The rows that a search finds. */
export interface Matches<T> {
  map<U>(convert: (item: T) => U): Matches<U>;
  /**
   * As `page` of a range. The work for a page is limited, so it can be short or empty although `next` is set. That
   * cursor may then contain the key of a row that has only the first word.
   */
  page(previous: string | null | undefined, limit: number, until?: string | null): Page<T>;
}

/** The method that an index gets from `searchable`. */
export interface SearchMethods<F, K, V> {
  /**
   * Finds the rows that have each word of a text. The last word may be incomplete. Only the first 1,000 characters
   * count, and a text without words finds nothing.
   */
  search(cx: ReadContext, text: F): Matches<[K, V]>;
}

/**
 * Makes the function for an index of words, which then has the method `search`. Case, accents and the keyboard do not
 * matter. With `[scope, text]` as the field, a search finds only the rows of one scope, such as their owner.
 *
 * With `joinedWords`, the index also stores the words that have punctuation inside without it, so that "wifi" finds
 * "Wi-Fi". A deployment that changes this option rebuilds the index.
 *
 * ```ts
 * const goods = table("goods", t.uint(), Good).indexEach("byWord", t.string(), searchable((good) => good.title));
 * goods.byWord.search(cx, "cotton sca").page(after, 20);
 * ```
 */
export function searchable<V, F extends TextField>(
  textOf: (row: V) => NoInfer<F> | null | undefined,
  options?: { readonly joinedWords?: boolean },
): Searchable<V, F> {
  const wordsOf = options?.joinedWords ? indexedAndJoinedWords : indexedWords;
  const fieldsOf = (row: V) => {
    const field = synchronous(textOf(row));
    if (field === undefined || field === null) return [];
    const words = wordsOf(textIn(field));
    return (typeof field === "string" ? words : words.map((word) => [field[0], word])) as unknown[] as F[];
  };
  return Object.assign(fieldsOf, { methods: searchMethods });
}

function textIn(field: TextField): string {
  if (typeof field === "string") return field;
  const isPair = Array.isArray(field) && field.length === 2 && typeof field[1] === "string";
  if (!isPair) throw new TypeError("a search needs a string, or [scope, string]");
  return field[1];
}

function firstCharacters(text: string): string {
  if (text.length <= TEXT_CHARS_MAX) return text;
  // A character has one or two code units.
  return [...text.slice(0, 2 * TEXT_CHARS_MAX)].slice(0, TEXT_CHARS_MAX).join("");
}

/**
 * A word of a search text. A row has it if one of its entries begins with one of these starts. Only a part of a
 * compound has a second one, for the joined word. That word is always complete.
 */
type SoughtWord = [start: Bytes, ...joined: Bytes[]];

/** Returns the distinct words of a search text. */
function soughtWords<K, V>({ prefix, fields }: StoredIndex<unknown, K, V>, text: TextField): SoughtWord[] {
  const startOf = (word: string) =>
    prefix + fields.codec.encode(typeof text === "string" ? word : [text[0], word]);
  const words: SoughtWord[] = [];
  for (const parts of searchedCompounds(firstCharacters(textIn(text)))) {
    const joinedStart = parts.length > 1 ? startOf(joined(parts)) : undefined;
    for (const part of parts) words.push(joinedStart ? [startOf(part), joinedStart] : [startOf(part)]);
  }
  const incomplete = words.at(-1);
  // Without the two bytes that end a string, the last word matches all words that begin with it.
  if (incomplete) incomplete[0] = incomplete[0].slice(0, -2);
  const distinct = new Map<Bytes, SoughtWord>();
  for (const word of words) distinct.set(word[0] + (word[1] ?? ""), word);
  return [...distinct.values()];
}

/** The index and the table that a search reads. */
interface Searched<K, V> {
  readonly index: StoredIndex<unknown, K, V>;
  readonly rowKeys: Keys<K>;
  readonly rowValues: Values<V>;
}

function searchMethods<K, V>(searched: Searched<K, V>): SearchMethods<TextField, K, V> {
  const { index, rowKeys, rowValues } = searched;
  const decode = (key: Bytes, value: Bytes): [K, V] => [rowKeys.decode(key), rowValues.decode(value)];
  return {
    search(_cx, text) {
      if (phase.current === "migrating") requireBuilt(index);
      const span = spanOfSearch(searched, text);
      return matchesOf(new Range(span, KEYS_ONLY, { decode, rowOf: (entry) => rowOf(index, entry) }));
    },
  };
}

/** Hides the other methods of a range. Their work would be unlimited, and a filter could trap. */
function matchesOf<T>(range: Range<T>): Matches<T> {
  return {
    map: (convert) => matchesOf(range.map(convert)),
    page: (previous, limit, until) => range.page(previous, limit, until),
  };
}

/** Returns the stored key and value of an entry's row. */
function rowOf<K, V>(index: StoredIndex<unknown, K, V>, entry: Bytes): Entry {
  const key = index.rowKeyOf(entry) ?? index.throwStaleEntry();
  return [key, host.get(key) ?? index.throwStaleEntry()];
}

/** Returns the entries that a search for this text goes through. */
function spanOfSearch<K, V>(searched: Searched<K, V>, text: TextField): Span {
  const { prefix } = searched.index;
  const [firstWord, ...others] = soughtWords(searched.index, text);
  if (firstWord === undefined) return { prefix, start: prefix, end: prefix };
  const [first] = firstWord;
  if (others.length === 0) {
    const isRepeat = (entry: Bytes, value: Bytes) =>
      searched.index.isRepeat(entry, first, searched.rowValues.decode(value));
    return { prefix, start: storable(first), end: storable(past(first)), isRepeat };
  }
  const scan = (start: Bytes, end: Bytes) => {
    const intersection = new Intersection(searched, firstWord, others, start, end);
    return () => intersection.next();
  };
  return { prefix, start: storable(first), end: storable(past(first)), keyEnd: first.length, scan };
}

/** Returns the smallest key from `key` on that the store accepts. */
function storable(key: Bytes): Bytes {
  return key.length <= KEY_BYTES_MAX ? key : past(key.slice(0, KEY_BYTES_MAX));
}

/** The position of a search in the entries of one word. */
interface WordCursor {
  /** The start of the word's entries. */
  readonly word: Bytes;
  /** The encoded key of the current row. */
  readonly row: Bytes;
}

/** The words that match one word of the text. The cursor with the smallest row comes last. */
type Term = WordCursor[];

function insertSorted(term: Term, cursor: WordCursor): void {
  let low = 0;
  let high = term.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((term[middle] as WordCursor).row > cursor.row) low = middle + 1;
    else high = middle;
  }
  term.splice(low, 0, cursor);
}

/** Returns those entries of the first word whose rows also have the other words. */
class Intersection<K, V> {
  private readonly searched: Searched<K, V>;
  private readonly first: Bytes;
  /** The joined word, if the first word is a part of a compound. */
  private readonly firstJoined: Term;
  private readonly terms: Term[] = [];
  /** The last word, if it has too many completions for a term. */
  private readonly soughtInRows: SoughtWord | undefined;
  /** The entries of the first word that are left. */
  private start: Bytes;
  private readonly end: Bytes;
  private work = 0;
  /** The match at which the work was used up, until the page has ended there. */
  private lastMatch: Bytes | undefined;

  constructor(
    searched: Searched<K, V>,
    [first, ...firstJoined]: SoughtWord,
    others: SoughtWord[],
    start: Bytes,
    end: Bytes,
  ) {
    this.searched = searched;
    this.first = first;
    this.start = start;
    this.end = end;
    this.firstJoined = this.termOf(firstJoined) ?? [];
    for (const word of others) {
      const term = this.termOf(word);
      if (term) this.terms.push(term);
      else this.soughtInRows = word;
    }
  }

  /** Returns the next match. Once the work is used up, it returns the entry that it has reached with the value `PAUSE`. */
  next(): Entry | undefined {
    const { lastMatch } = this;
    this.lastMatch = undefined;
    if (lastMatch !== undefined) return [lastMatch, PAUSE];
    for (;;) {
      const entry = this.nextOfFirstWord();
      if (entry === undefined) return undefined;
      const row = entry.slice(this.first.length);
      let candidate: Bytes | undefined = row;
      for (const term of this.terms) {
        candidate = this.advance(term, candidate);
        if (candidate === undefined) return undefined;
      }
      this.start = candidate === row ? after(entry) : this.first + candidate;
      if (candidate === row && this.hasSoughtWord(entry)) {
        if (this.work >= WORK_MAX) this.lastMatch = entry;
        return [entry, ""];
      }
      if (this.work >= WORK_MAX) return [entry, PAUSE];
    }
  }

  /**
   * Returns the next entry of the first word. A row with the joined word counts as if it had such an entry too, so all
   * cursors of a search lie in one range.
   */
  private nextOfFirstWord(): Bytes | undefined {
    const { first, firstJoined, start, end } = this;
    const stored = this.firstEntry(start, end);
    if (firstJoined.length === 0 || !start.startsWith(first)) return stored;
    const row = this.advance(firstJoined, start.slice(first.length));
    return row !== undefined && first + row < (stored ?? end) ? first + row : stored;
  }

  /** Returns the words whose entries begin with one of `starts`, unless there are too many. */
  private termOf(starts: Bytes[]): Term | undefined {
    const { index, rowKeys } = this.searched;
    const term: Term = [];
    for (const start of starts) {
      const end = past(start);
      for (let entry = this.firstEntry(start, end); entry !== undefined;) {
        if (term.length === COMPLETIONS_MAX) return undefined;
        const row = (index.rowKeyOf(entry) ?? index.throwStaleEntry()).slice(rowKeys.prefix.length);
        const word = entry.slice(0, entry.length - row.length);
        insertSorted(term, { word, row });
        entry = this.firstEntry(past(word), end);
      }
    }
    return term;
  }

  /** Returns the first row from `from` on that has a word of the term. */
  private advance(term: Term, from: Bytes): Bytes | undefined {
    for (;;) {
      const smallest = term[term.length - 1];
      if (smallest === undefined || smallest.row >= from) return smallest?.row;
      term.pop();
      const { word } = smallest;
      const entry = this.firstEntry(word + from, past(word));
      if (entry !== undefined) insertSorted(term, { word, row: entry.slice(word.length) });
    }
  }

  private hasSoughtWord(entry: Bytes): boolean {
    const { soughtInRows } = this;
    if (soughtInRows === undefined) return true;
    const { index, rowValues } = this.searched;
    const [key, value] = rowOf(index, entry);
    const entries = index.entriesOf(key, rowValues.decode(value));
    this.work += entries.length + Math.ceil(value.length / ROW_BYTES_PER_SCAN);
    return soughtInRows.some((start) => entries.some((other) => other.startsWith(start)));
  }

  private firstEntry(start: Bytes, end: Bytes): Bytes | undefined {
    this.work++;
    const from = storable(start);
    const to = storable(end);
    return from < to ? host.scan(from, to, KEYS_ONLY, 1)[0] : undefined;
  }
}
