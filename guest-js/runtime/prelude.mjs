// Runs in every module, before its code. Where QuickJS would give another answer than Node.js, this gives that
// of Node.js, or ends the call.

const { lack } = /** @type {{ quorateHost: { lack(message: string): never } }} */ (
  /** @type {unknown} */ (globalThis)
).quorateHost;

const NO_LOCALES =
  "a module has no locales or time zones; the package moment-timezone formats a time in a zone";
/** ASCII in the order of the Unicode Collation Algorithm. It ignores the other control characters. */
const ORDER = "\t\n\v\f\r _-,;:!?.'\"()[]{}@*/\\&#%`^+<=>|~$0123456789abcdefghijklmnopqrstuvwxyz";
const OTHER_TEXT = /[^\t-\r -~]/;

/** @type {(locales: unknown) => boolean} */
const isEnglish = (locales) => locales === undefined || locales === "en" || locales === "en-US";

/** @type {(object: object, name: string, get: () => unknown) => void} */
const defineGetter = (object, name, get) => Object.defineProperty(object, name, { get, configurable: true });

/** @type {(object: object, name: string, value: unknown) => void} */
const replace = (object, name, value) =>
  Object.defineProperty(object, name, { value, writable: true, configurable: true });

for (const { prototype } of [Number, BigInt, Date]) {
  for (const name of ["toLocaleString", "toLocaleDateString", "toLocaleTimeString"]) {
    if (name in prototype) replace(prototype, name, () => lack(`${name} is missing: ${NO_LOCALES}`));
  }
}

const dateToString = Date.prototype.toString;
const timeToString = Date.prototype.toTimeString;
/** @param {string} text */
const withZone = (text) => (text === "Invalid Date" ? text : `${text} (Coordinated Universal Time)`);

Object.assign(Date.prototype, {
  toString() {
    return withZone(dateToString.call(this));
  },
  toTimeString() {
    return withZone(timeToString.call(this));
  },
});

Object.assign(String.prototype, {
  /** @this {string} @param {unknown} locales */
  toLocaleLowerCase(locales) {
    return isEnglish(locales) ? this.toLowerCase() : lack(`toLocaleLowerCase takes only "en": ${NO_LOCALES}`);
  },
  /** @this {string} @param {unknown} locales */
  toLocaleUpperCase(locales) {
    return isEnglish(locales) ? this.toUpperCase() : lack(`toLocaleUpperCase takes only "en": ${NO_LOCALES}`);
  },
  /** @this {string} @param {unknown} other @param {unknown} locales @param {unknown} options */
  localeCompare(other, locales, options) {
    const [left, right] = [`${this}`, `${other}`];
    if (!isEnglish(locales) || options !== undefined || OTHER_TEXT.test(left + right)) {
      lack(
        'localeCompare takes only ASCII, "en" and no options: a module has no locales; `<` compares any text',
      );
    }
    const [a, b] = [left.toLowerCase(), right.toLowerCase()];
    // Case decides only between equal words, and small letters come first.
    if (a === b) return left === right ? 0 : left > right ? -1 : 1;
    let at = 0;
    while (a[at] === b[at]) at++;
    return Math.sign(ORDER.indexOf(a[at] ?? "\0") - ORDER.indexOf(b[at] ?? "\0"));
  },
});

for (const name of "$1 $2 $3 $4 $5 $6 $7 $8 $9 $_ $& $+ $` $' input lastMatch lastParen leftContext rightContext".split(
  " ",
)) {
  defineGetter(RegExp, name, () => lack(`RegExp.${name} is missing: use the result of \`exec\``));
}

// See `REDIRECTS` in globals.mjs. An author may bring a package that defines these globals.
defineGetter(globalThis, "quorate$Intl", () => globalThis.Intl ?? lack(`Intl is missing: ${NO_LOCALES}`));
defineGetter(globalThis, "quorate$crypto", () => {
  if (globalThis.crypto) return globalThis.crypto;
  throw new ReferenceError(
    "crypto is missing: the random numbers of a module are not secret; use `cx.uuid()` for an id, and let a client make secrets",
  );
});
