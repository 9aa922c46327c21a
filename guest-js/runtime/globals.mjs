// Finds the globals of Node.js that a module's code uses. The build supplies some, and warns of the others.

import { readFileSync } from "node:fs";
import { SourceMap } from "node:module";
import { runInNewContext } from "node:vm";
import { originOf, packageOf, warn } from "./project.mjs";

/** The files with the globals that a module gets if it uses them. */
const SUPPLIED = {
  "vendor/text.js": ["TextEncoder", "TextDecoder", "URL", "URLSearchParams"],
  "vendor/url.js": ["URL", "URLSearchParams"],
  "vendor/clone.js": ["structuredClone"],
};
const IN_ENGINE = ["atob", "btoa", "DOMException", "queueMicrotask"];
const IN_LANGUAGE = runInNewContext("Object.getOwnPropertyNames(globalThis)");
/** The globals that the engine lacks: those of Node.js, some of the language, and some of browsers. */
const ABSENT = [
  ...Object.getOwnPropertyNames(globalThis).filter((name) => ![...IN_LANGUAGE, ...IN_ENGINE].includes(name)),
  ..."Atomics FinalizationRegistry Intl Temporal WeakRef WebAssembly __dirname __filename".split(" "),
  ..."document localStorage navigator self window".split(" "),
];

const NO_LOCALES = "it has no locales or time zones; the package moment-timezone formats a time in a zone";
/** @type {[names: RegExp, advice: string][]} */
const ADVICE = [
  [/^(fetch|WebSocket)$/, "it has no network; submit a job"],
  [/^set(Timeout|Interval|Immediate)$/, "it cannot wait; declare `timers`"],
  [/^crypto$/, "its random numbers are not secret; use `cx.uuid()` for an id, and let a client make secrets"],
  [/^Buffer$/, "use Uint8Array, TextEncoder, atob and btoa"],
  [/^(Intl|toLocale.*)$/, NO_LOCALES],
  [/^localeCompare$/, "it compares only ASCII, and traps for other text; `<` compares any text"],
];

const MARK = "quorate$global$";

/** Makes esbuild mark each use of an absent global, which it can tell from a variable with the same name. */
export const MARKS = Object.fromEntries(ABSENT.map((name) => [name, MARK + name]));

/** Sends uses of `Intl` and `crypto` to prelude.mjs. A test with `typeof` still finds neither. */
export const REDIRECTS = Object.fromEntries(
  Object.entries({
    Intl: "Collator DateTimeFormat DisplayNames ListFormat Locale NumberFormat PluralRules RelativeTimeFormat \
      Segmenter getCanonicalLocales supportedValuesOf",
    crypto: "getRandomValues randomUUID subtle",
  }).flatMap(([name, members]) =>
    members.split(/ +/).map((it) => [`${name}.${it}`, `quorate$${name}.${it}`]),
  ),
);

/**
 * Resolves the imports of `preludeOf`. Their names do not depend on the directory of this file.
 *
 * @type {import("esbuild").Plugin}
 */
export const runtimeFiles = {
  name: "globals",
  setup(build) {
    const namespace = "<runtime>";
    build.onResolve({ filter: /^<runtime>:/ }, ({ path }) => ({ path: path.split(":")[1], namespace }));
    build.onLoad({ filter: /./, namespace }, ({ path }) => ({
      contents: readFileSync(new URL(path, import.meta.url)),
    }));
  },
};

/** Returns the imports that come before the author's code. @param {string} code A bundle with `MARKS`. */
export function preludeOf(code) {
  /** @type {(name: string) => boolean} */
  const isUsed = (name) =>
    new RegExp(`(\\$global\\$|\\b(globalThis|global|self|window|root)\\??\\.)${name}\\b`).test(code) ||
    new RegExp(`\\b${name}\\b[^{};]{0,200}} = globalThis\\b`).test(code);
  const files = Object.entries(SUPPLIED).flatMap(([file, names]) => (names.some(isUsed) ? [file] : []));
  return ["prelude.mjs", ...files].map((file) => `import "<runtime>:${file}";`).join("");
}

/**
 * Warns of each use of something that a module lacks, unless its file tests for it. This is no error, because
 * the code may never run.
 *
 * @param {string} code A bundle with `MARKS`.
 * @param {string} map Its source map.
 */
export function warnOfMissing(code, map) {
  const uses = findUses(code, map);
  const tested = new Set(uses.filter((use) => use.isTest).map(({ file, name }) => `${file} ${name}`));
  /** @type {Map<string, Set<string>>} */
  const byPlace = new Map();
  for (const { file, line, name, isGlobal } of uses) {
    const origin = originOf(file);
    // Packages look for the global object by these names.
    if (origin === "package" && /^(self|window|global)$/.test(name)) continue;
    if (origin === "library" || (origin === "package" && !isGlobal) || tested.has(`${file} ${name}`))
      continue;
    const place = origin === "package" ? `a part of the package ${packageOf(file)}` : `${file}:${line}`;
    byPlace.set(place, (byPlace.get(place) ?? new Set()).add(name));
  }
  for (const [place, names] of byPlace) {
    const advice = ADVICE.find(([pattern]) => [...names].some((name) => pattern.test(name)))?.[1];
    warn(`${place} uses ${[...names].join(", ")}, which a module lacks${advice ? `: ${advice}` : ""}`);
  }
}

/**
 * @param {string} code
 * @param {string} map
 */
function findUses(code, map) {
  const supplied = Object.values(SUPPLIED).flat();
  const patterns = [
    String.raw`(?<typeOf>typeof )?quorate\$global\$(?<bare>\w+)`,
    String.raw`\bglobalThis\.(?<property>${ABSENT.join("|")})\b(?<access>[.(])?`,
    String.raw`(?<=\.)(toLocale\w*String|localeCompare)(?=\()`,
    String.raw`\bconsole\.(?!(log|info|warn|error|debug|trace)\b)\w+(?=\()`,
    String.raw`\bRegExp\.\$\d`,
  ];
  const pattern = new RegExp(patterns.join("|"), "g");
  const lines = code.split("\n");
  const uses = [];
  let positions;
  for (const [row, text] of lines.entries()) {
    for (const match of text.matchAll(pattern)) {
      const { typeOf, bare, property, access } = match.groups ?? {};
      const name = bare ?? property ?? match[0];
      positions ??= new SourceMap(JSON.parse(map));
      const entry = positions.findEntry(row, match.index);
      if (supplied.includes(name) || !("originalSource" in entry)) continue;
      const file = entry.originalSource;
      const isTried = originOf(file) === "package" && /\btry \{$/.test(lines[row - 1] ?? "");
      const isTest = Boolean(typeOf || (property && !access) || isTried);
      uses.push({ file, line: entry.originalLine + 1, name, isGlobal: Boolean(bare ?? property), isTest });
    }
  }
  return uses;
}
