// Code that must give the same answers in a module as in Node.js, and code that a module must refuse.
// ../node.test.ts runs it on both sides.

import { command, defineModule, t } from "quorate";

/** Returns the result, or the name of the exception. */
function attempt(code: () => unknown): unknown {
  try {
    return code();
  } catch (error) {
    return `throws ${(error as Error).name}`;
  }
}

/** Returns random strings of up to six pieces. They are the same in each run. */
function texts(count: number, pieces: string[]): string[] {
  // The Park-Miller generator, with a fixed seed.
  let state = 1;
  const below = (limit: number) => {
    state = (state * 48271) % 2147483647;
    return state % limit;
  };
  const text = () => Array.from({ length: below(7) }, () => pieces[below(pieces.length)]).join("");
  return Array.from({ length: count }, text);
}

const bytesOf = (text: string) => Uint8Array.from(text, (character) => character.charCodeAt(0));

function parts(url: URL) {
  return [url.href, url.origin, url.username, url.host, url.pathname, url.hash, [...url.searchParams]];
}

const URLS = [
  "HTTP://Ann:p@ss@Shop.Example:80/a/../b%2e/é?q=a+b&r=%zz#é",
  "http://0x7f.1",
  "http://[::ffff:1.2.3.4]:8",
  "http://Bücher.example",
  "http://faß.example",
  "http://ＡＢ。example",
  "http://xn--a.example",
  "http://a%20b",
  "mailto:ann@shop.example",
  "file:///C|/a",
  "data:,é",
  "http://a:65536",
  "http://1.2.3.256",
  "http://",
  "a",
];

const DATES = [
  "2026",
  "2026-03",
  "2026-03-01T23:30",
  "2026-03-01 23:30:00",
  "2026-03-01T24:00Z",
  "2026-02-30",
  "2026-13-01",
  "2026-03-01T23:30:00.123456+09:00",
  "2026-03-01T23:30+0900",
  "2026/03/01",
  "3/1/2026",
  "2026-3-1",
  "soon",
  "",
  "Sun, 01 Mar 2026 23:30:00 GMT",
  "March 1, 2026 11:30 PM EST",
  "1 Mar 2026",
];

/** Each function must return the same JSON in a module and in Node.js. */
export const same: Record<string, () => unknown> = {
  urls: () => URLS.map((text) => attempt(() => parts(new URL(text)))),
  invalidUrl() {
    try {
      return new URL("/a", "b");
    } catch (error) {
      return [error instanceof TypeError, (error as { code: string }).code];
    }
  },
  relativeUrls: () =>
    texts(150, [..."/\\?#:@. %éA1", "..", "//", "%2E", "ws:"]).map((text) =>
      attempt(() => parts(new URL(text, "https://shop.example/a/b?c"))),
    ),
  changedUrl() {
    const url = new URL("https://shop.example/?b=1");
    Object.assign(url, { port: "8443", pathname: "a b", hash: "x", hostname: "É.example" });
    url.searchParams.append("a", "1 & 2 😀");
    url.searchParams.sort();
    return [url, `${url}`, url instanceof URL, url.constructor === URL, URL.canParse("a"), URL.name];
  },
  searchParams: () =>
    texts(150, [..."?&=+ aé", "%C3%A9", "%20"]).map((text) => {
      const query = new URLSearchParams(text);
      return [`${query}`, query.size, query.getAll("a")];
    }),
  encoder: () =>
    texts(150, ["a", "é", "€", "\ud83d", "\ude00", "\0"]).map((text) => [
      [...new TextEncoder().encode(text)],
      new TextEncoder().encodeInto(text, new Uint8Array(8)),
    ]),
  decoder: () =>
    texts(150, [..."a\x80\xa0\xc3\xa9\xe2\xed\xf0\x9f\xff", "\xef\xbb\xbf", "\xf0\x9f\x98\x80"]).map(
      (text) => {
        const bytes = bytesOf(text);
        // Against the standard, Node.js can drop a later byte order mark if the first character is split.
        const stream = new TextDecoder("utf8", { ignoreBOM: text.includes("\xef\xbb\xbf", 1) });
        return [
          new TextDecoder().decode(bytes),
          attempt(() => new TextDecoder("utf8", { fatal: true, ignoreBOM: true }).decode(bytes)),
          stream.decode(bytes.subarray(0, 2), { stream: true }) + stream.decode(bytes.subarray(2)),
        ];
      },
    ),
  otherEncodings: () =>
    ["utf-16le", "utf-16be", "latin1", "koi8-r", "none"].map((name) =>
      attempt(() => new TextDecoder(name).decode(bytesOf("a\xe9\xc1\x20"))),
    ),
  base64: () =>
    texts(150, ["YQ", "Y", "w6k", "=", "é", "€"]).map((text) => [
      attempt(() => btoa(text)),
      attempt(() => atob(btoa(text))),
      attempt(() => atob(text)),
    ]),
  clone() {
    const bytes = Uint8Array.of(1, 2, 3);
    const holes = Object.assign(new Array(3), { 1: -0, name: "a" });
    const point = new (class {
      x = 1;
    })();
    const map = new Map<unknown, unknown>([[point, new Set([1n])]]);
    const value = { bytes, tail: bytes.subarray(1), holes, point, map, at: new Date(5), rule: /a/gi };
    map.set("all", value);
    const copy = structuredClone(value);
    copy.bytes[1] = 9;
    const error = structuredClone(new RangeError("far", { cause: 1 }));
    const uncloneable = [() => 1, Symbol(), new WeakMap(), { a: [Math.abs] }];
    return {
      sharedBuffer: [copy.tail[0], bytes[1]],
      holes: [Object.entries(copy.holes), copy.holes.length, Object.is(copy.holes[1], -0)],
      isMap: copy.map instanceof Map,
      keepsCycle: copy.map.get("all") === copy,
      set: `${[...(copy.map.get(copy.point) as Set<bigint>)]}`,
      className: copy.point.constructor.name,
      date: copy.at,
      rule: `${copy.rule}`,
      error: [error instanceof RangeError, `${error}`, error.cause],
      uncloneable: uncloneable.map((thing) => attempt(() => structuredClone(thing))),
    };
  },
  order() {
    const ascii = Array.from({ length: 95 }, (_, at) => String.fromCharCode(32 + at));
    const characters = [...ascii, ..."\t\n\v\f\r"];
    const words = texts(200, [..."aAbB1_- "]);
    return [characters, words].map((list) => list.sort((a, b) => a.localeCompare(b)));
  },
  letterCase: () => ["Iİßǅ".toLocaleLowerCase(), "iıßǅ".toLocaleUpperCase("en-US")],
  dates: () =>
    [0, -1e14, 1772407800123, Number.NaN].map((time) => {
      const date = new Date(time);
      return [
        `${date}`,
        date.toTimeString(),
        date.toDateString(),
        date.toUTCString(),
        date.getTimezoneOffset(),
      ];
    }),
  parsedDates: () => [...DATES, `${new Date(1e12)}`].map(Date.parse),
  numbers: () =>
    [0.1 + 0.2, 1e21, 1.005, -1e-7, 2.5].map((number) => [
      `${number}`,
      number.toFixed(2),
      number.toPrecision(1),
      Math.round(number),
    ]),
  functionText: () => [/^class\b/.test(`${class {}}`), `${(a: number) => a + 1}`, `${new Function("a", "")}`],
  recursion() {
    const depth = (left: number): number => left && depth(left - 1) + 1;
    return [depth(800), attempt(() => depth(1e6))];
  },
};

/**
 * Each function must trap, which aborts the whole command, and its key must be part of the message. A mere exception
 * would fail the test, because `answer` catches it.
 */
export const refused: Record<string, () => unknown> = {
  toLocaleDateString: () => new Date(0).toLocaleDateString("en-CA", { timeZone: "Asia/Tokyo" }),
  toLocaleTimeString: () => new Date(0).toLocaleTimeString(),
  "toLocaleString is missing": () => [1234.5].toLocaleString(),
  // This key is only a shorter part of the same message, because two keys cannot be equal.
  "toLocaleString is": () => 1234n.toLocaleString(),
  toLocaleUpperCase: () => "i".toLocaleUpperCase("tr"),
  localeCompare: () => "é".localeCompare("z"),
  "no options": () => "a2".localeCompare("a10", "en", { numeric: true }),
  Intl: () => new Intl.DateTimeFormat("en", { timeZone: "Asia/Tokyo" }),
  "RegExp.$1": () => /(a)/.test("a") && RegExp.$1,
};

export default defineModule({
  commands: {
    answer: command({
      args: t.string(),
      returns: t.string(),
      handler: (_, name) => JSON.stringify(same[name]?.() ?? attempt(() => refused[name]?.())),
    }),
  },
});
