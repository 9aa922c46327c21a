// Tests which changes of a module change the fingerprints of its collections, and which collections have none. Also
// tests which functions the build takes for formulas.
// The tests need the packages of ../package.json. A build is slow, so one module has many cases.

import assert from "node:assert/strict";
import { appendFileSync, cpSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";
import { setFlagsFromString } from "node:v8";

// As in build.mjs.
setFlagsFromString("--no-wasm-tier-up --no-wasm-dynamic-tiering");

const guestJs = fileURLToPath(new URL("..", import.meta.url));
const directory = mkdtempSync(join(tmpdir(), "quorate-fingerprints-"));
after(() => rmSync(directory, { recursive: true }));
cpSync(join(guestJs, "templates/common"), directory, { recursive: true });
cpSync(join(guestJs, "sdk"), join(directory, "target/sdk"), { recursive: true });
symlinkSync(join(guestJs, "node_modules"), join(directory, "node_modules"));
// The build takes the project's directory when it is imported.
process.chdir(directory);
const { buildModule } = await import("./module.mjs");

const HEADER = { bytes: 62, tagAt: 53 };
const DESCRIBE_TYPES = 16;
const LIST_ENTRIES = 25;

/**
 * Builds a module with a file for each case. There, `N` is a name for the collection, `by(f)` declares an index with
 * this name, and `keep(f)` stands for a handler. Returns the module, and the fingerprint of each case.
 *
 * @param {string[]} cases
 */
async function build(cases, { definition = "", before = "", ...settings } = {}) {
  for (const [at, code] of cases.entries()) {
    const start = `import { item, jobs, map, outbox, searchable, set, t, table, words } from "quorate";
      const N = "case-${at}";
      const rows = (type = t.json()) => table("rows-${at}", t.uint(), type);
      const by = (field, options, of = rows()) => of.index("by", t.string(), field, { name: N, ...options });
      const keep = (handler) => { globalThis[N] = handler; };`;
    writeFileSync(`src/case-${at}.ts`, `${start}\n${code}`);
  }
  writeFileSync("src/before.ts", `import { t } from "quorate"; ${before}`);
  const imports = cases.map((_, at) => `import "./case-${at}.ts";`).join("");
  const main = "src/module.ts";
  writeFileSync(
    main,
    `import * as q from "quorate"; import "./before.ts"; ${imports} export default q.defineModule({${definition}});`,
  );
  const { code } = await buildModule(main, {
    name: "app",
    version: "1.0.0",
    main,
    clients: [],
    tests: [],
    ...settings,
  });
  const { collections } = describe(code);
  const fingerprints = cases.map(
    (text, at) =>
      (collections.find(({ name }) => name.startsWith(`case-${at}`)) ?? assert.fail(text)).fingerprint,
  );
  return { code, fingerprints };
}

/**
 * Asks a module for its description.
 *
 * @param {Buffer} code
 * @returns {{ collections: { name: string, fingerprint?: string }[], migrations: { fingerprint?: string }[] }}
 */
function describe(code) {
  const response = call(new WebAssembly.Module(new Uint8Array(code)), "quorate_apply", DESCRIBE_TYPES);
  return JSON.parse(response.subarray(1).toString());
}

/**
 * Calls a new instance, and returns its outcome. Throws if it calls the host.
 *
 * @param {WebAssembly.Module} module @param {string} name @param {number} tag
 */
function call(module, name, tag, body = Buffer.of()) {
  const quorate = new Proxy({}, { get: (_, name) => () => assert.fail(`the module calls ${String(name)}`) });
  const { exports } = new WebAssembly.Instance(module, { quorate });
  const functions = /** @type {Record<string, CallableFunction>} */ (exports);
  const memory = /** @type {WebAssembly.Memory} */ (exports.memory);
  const input = Buffer.concat([Buffer.alloc(HEADER.bytes), body]);
  input[HEADER.tagAt] = tag;
  const address = functions.quorate_alloc(input.length);
  new Uint8Array(memory.buffer).set(input, address);
  const result = functions[name](address, input.length);
  return Buffer.from(memory.buffer, Number(result >> 32n), Number(result & 0xffffffffn));
}

/** In a case, `«a¦b»` is `a` in the old module, and `b` in the new one. @type {(cases: string[], side: "$1" | "$2") => string[]} */
const sideOf = (cases, side) => cases.map((code) => code.replace(/«(.*?)¦(.*?)»/gs, side));

const CHANGED = [
  "map(N, t.uint(), t.u32(«¦{ max: 100 }»))",
  "set(N, t.tuple(t.string(), t.uint({ min: «1¦2» })))",
  "item(N, t.object({ a: t.number().default(«0¦-0») }))",
  "item(N, t.object({ a: t.bytes().default(Uint8Array.of(«1¦2»)) }))",
  "item(N, t.record(t.object({ a: t.u64().default(«1n¦2n») })))",
  "item(N, t.object({ a: t.date().alias('«b¦c»') }))",
  "item(N, t.record(t.uuid().«optional¦nullable»()))",
  "item(N, t.union(t.timestamp(), t.enum('a', '«b¦c»')))",
  "item(N, t.recursive('Tree', (tree) => t.object({ all: t.array(tree), n: t.«u8¦u16»() })))",
  "jobs(N, t.«u8¦u16»(), {})",
  "jobs(N, t.u8(), { returns: t.«u8¦u16»() })",
  "jobs(N, t.u8(), {«¦capability: 'a'»})",
  "outbox(N + '/a', t.«u8¦u16»(), { onRefused() {} })",
  "table(N, t.u8(), t.u8()).version(«2¦3»)",
  "table(N, t.u8(), t.u8()).upgrade(2, t.«u8¦u16»(), (old) => old)",
  "const NEW = { a: «1¦2» }; table(N, t.u8(), t.json()).upgrade(2, t.json(), (old) => ({ ...NEW, ...old }))",
  "by((row) => row.«a¦b»)",
  "by((row) => row, {}, rows(t.«u8¦u16»()))",
  "by((row) => row, { unique: «false¦true» })",
  "by((row) => row, { totals: { ranges: «false¦true» } })",
  "by((row) => row, { totals: { sum: (row) => row * «1.5¦2.5» } })",
  "rows().«index¦indexEach»('by', t.string(), (row) => row, { name: N })",
  "by((row) => words(row.title)[«0¦1»])",
  "rows().indexEach('by', t.string(), searchable((row) => row.«title¦text»), { name: N })",
  "rows().indexEach('by', t.string(), searchable((row) => row.title, { joinedWords: «true¦false» }), { name: N })",
  "by(«String¦Number»)",
  "const { «floor¦ceil»: round } = Math; by((row) => round(row))",
  "let rate = 1; by((row) => row * rate); rate = «2¦3»",
  "const A = «1¦2»; function f(n) { return n ? g(n - 1) : A; } const g = (n) => f(n); by((row) => row.map(g))",
  "const pick = (name) => (row) => row[name]; by(pick('«\\ud800¦\\ud801»'))",
  "by(({ a, b }) => () => «a¦b»)",
  "by(({ row }) => { if (row.a) «{ row.b++; row.c++; }¦row.b++; row.c++;» return row; })",
  "by((row) => /a/«¦i».test(row))",
  "by((row) => String.raw`«a¦b»`)",
  "const A = /a/«¦i»; by((row) => A.test(row))",
  "const A = /«a¦b»/g; by((row) => row.replace(A, ''))",
  "const A = new Set(['«a¦b»']); by((row) => words(row).filter((word) => !A.has(word))); keep((word) => A.has(word))",
  "const A = ['a']; A.push('«b¦c»'); by((row) => A.includes(row ? row.a : 'a') && [...A].length < A.length)",
  "const A = [«1¦2»]; by((row) => { for (const a of A) row += a; return A.findIndex((a) => row < a); })",
  "const A = { de: { vat: «19¦20» } }; by((row) => row.a in A && A[row.a ?? 'de'].vat + A.de.vat)",
  "const A = new Map([['a', «1¦2»]]); by((row) => A.get(row))",
  "const A = Object.freeze([Object.freeze({ a: «1¦2» })]); by(() => A); keep(() => A)",
  "const A = new Date(«1¦2»); by((row) => new Date(row - A.getTime()).toISOString())",
];

const UNCHANGED = [
  "rows().indexEach('by', t.string(), searchable((row) => row.title), { name: N }); keep(() => «1¦2»)",
  "by((row) => row.a, { staged: «true¦false» })",
  "table(N, t.u8(), t.u8())«¦.index('by', t.u8(), (row) => row)»",
  "by((row) => row.a, {}, rows().index('first', t.u8(), (row) => (row.a = «1¦2»)))",
  "item(N, t.object({ a: t.u8().describe('«a¦b»') }))",
  "jobs(N, t.u8(), { onDone: () => «1¦2» })",
  "const A = ['a']; by((«row¦order») => «row¦\n/* A comment. */ order» + A[0]); keep(() => A.includes(«1¦2»))",
];

const IN_DOUBT = [
  "let a = 1; by(() => a); keep(() => () => { a = 2; })",
  "let a = 1; by(() => a++)",
  "let a = 1; by(() => a); keep((b) => { [a] = b; })",
  "let a = 1; by(() => a); keep((b) => { for (a of b); })",
  "function* f() { let a = 1; yield () => a; a++; } const g = f(); by(g.next().value); keep(g)",
  "let a = 1; by(() => a); keep((function* () { a++; })())",
  ...[
    "A.push(2)",
    "A.sort()",
    "A[b] = 2",
    "A[b]++",
    "A[b] ??= 2",
    "A.length = 0",
    "A.length--",
    "delete A[0]",
    "[A[0]] = b",
    "b(A)",
    "A",
    "({ A })",
    "(b ? A : b).pop()",
    "(b ?? A).pop()",
    "A?.pop()",
    "A[b]()",
    "A.has = b",
    "A.has ||= b",
    "A.map(b)",
    "A.map((_, at, all) => all.pop())",
    "A.map((...all) => all[2].pop())",
    "Object.assign(A, b)",
  ].map((use) => `const A = [1]; by(() => A[0]); keep((b) => ${use})`),
  ...["A[0].a = 2", "A.at(0)", "A.at(0).a++", "[...A]", "A.slice()", "A.map((item) => item.a++)"].map(
    (use) => `const A = [{ a: 1 }]; by(() => A[0].a); keep(() => ${use})`,
  ),
  "const A = [1]; const B = A; by(() => A[0]); keep(() => B.pop())",
  "const B = [1]; const A = Object.freeze({ B }); by(() => A.B[0]); keep(() => B.pop())",
  "const A = Object.freeze(new Set()); by(() => A.size); keep(() => A.add(1))",
  "const A = { n: 1, get a() { return this.n++; } }; by(() => A.a)",
  "const A = new Proxy({}, {}); by(() => A.a)",
  "const A = /a/g; by((row) => A.test(row))",
  "const A = /a/y; by((row) => row.replace(A, ''))",
  "const f = () => f.a; by(f); keep(() => { f.a = 1; })",
  "class A { static #n = 0; static f() { return this.#n++; } } by(() => A.f())",
  "by(function () { return this.a; }.bind({ a: 1 }))",
  "const A = { a: 1 }; by({ __proto__: A, f() { return super.a; } }.f); keep(() => A.a++)",
  "by(Function('\\n'.repeat(50) + 'return () => rate')())",
  "globalThis.rate = 1; by(() => rate)",
  "by(() => globalThis.rate)",
  "by(() => Function('return rate')())",
  "by(() => new Error().stack)",
  "let a = 1; by((row) => row, {}, rows().upgrade(2, t.u8(), () => a++))",
];

const ALL = [...CHANGED, ...UNCHANGED, ...IN_DOUBT];
const definition = "stateVersion: 3,";
const old = await build(sideOf(ALL, "$1"), { definition });

test("a collection has a fingerprint unless it reaches something that can change", () => {
  assert.deepEqual(
    ALL.filter((_, at) => !old.fingerprints[at]),
    IN_DOUBT,
  );
});

test("a fingerprint changes with all that interprets the rows", async () => {
  const { fingerprints } = await build(sideOf(ALL, "$2"), { definition });
  assert.deepEqual(
    ALL.filter((_, at) => fingerprints[at] && fingerprints[at] !== old.fingerprints[at]),
    CHANGED,
  );
});

test("other code and the version change no fingerprint", async () => {
  const unrelated = {
    // The bundler renames the other variables with these names.
    before: `const [row, A, check, read, fit, mismatch] = "a".repeat(6).at(0).padEnd(6);
      globalThis.kept = () => [row, A, check, read, fit, mismatch, Math.max(...row), structuredClone(new TextEncoder())];
      t.union(t.u8(), t.object({ a: t.u8().nullable() })).default({});`,
    definition: `${definition} commands: { add: q.command({ description: "Adds.", handler() {} }) }`,
    version: "2.0.0",
  };
  const { fingerprints } = await build(sideOf(ALL, "$1"), unrelated);
  assert.deepEqual(
    ALL.filter((_, at) => fingerprints[at] !== old.fingerprints[at]),
    [],
  );
});

test("the fingerprint of a migration follows its own code, and not the types", async () => {
  const before = `import { map } from "quorate";
    «¦const [bonus, cx, fill] = [1, 2, 3].map(String); globalThis.kept = () => [bonus, cx, fill];»
    const cards = map("cards", t.uint(), t.object({ a: t.u8(), «¦b: t.u8().optional()» }));
    const others = map("others", t.uint(), t.json());
    const LIMIT = «1¦2»;
    const helper = (cx) => cards.set(cx, «1¦2», { a: 1 });
    globalThis.migrations = {
      1: (cx) => cards.migrate(cx, t.json(), (old) => ({ a: old.a + 0.5 })),
      2(cx) { cards.delete(cx, 1); «¦others.delete(cx, 1);» },
      3: (cx) => helper(cx),
      4: (cx) => cards.delete(cx, LIMIT),
      5: (cx) => «cards¦others».delete(cx, 1),
      6: (cx) => cards.migrate(cx, t.json(), (old) => ({ a: old.a + «0.5¦1.5» })),
    };`;
  const definition = "stateVersion: 7, migrateFrom: globalThis.migrations";
  /** @param {"$1" | "$2"} side */
  const outlines = async (side) => {
    const { code } = await build([], { before: sideOf([before], side)[0], definition });
    return describe(code).migrations.map(({ fingerprint }) => fingerprint ?? assert.fail("no fingerprint"));
  };
  const earlier = await outlines("$1");
  const hasChanged = (await outlines("$2")).map((fingerprint, at) => fingerprint !== earlier[at]);
  assert.deepEqual(hasChanged, [false, true, true, true, true, true]);
});

const FORMULAS = [
  "by((row) => row.a)",
  "by(({ a: name, b }) => (b > 0 && name.length ? name + b * 1.5 : undefined))",
  "by((row) => row.c?.d ?? [row.a, 'x'][row.b])",
  "by(function (row) { const { a } = { ...row, b: null }; return a; })",
  "by((row) => row.a, { totals: { sum: (row) => row.b } })",
  "by((row) => row.a, {}, rows().upgrade(2, t.json(), (old) => ({ ...old, c: 100 * old.b })))",
];

const OTHER_FUNCTIONS = [
  "let turns = 0; by((row) => row.a + ++turns)",
  "const counter = { get next() { return 'a'; } }; by(() => counter.next)",
  "by((row) => globalThis.last ?? row.a)",
  "by((row) => (row.a = 'x'))",
  "by((row) => row.a + row.b++)",
  "by((row) => (delete row.b, row.a))",
  "by((row) => row.a.trim())",
  "by((row) => row.a + { toString() { return ''; } })",
  "by(function (row) { return this?.a ?? row.a; })",
  "by(((row) => row.a).bind())",
  "let turns = 0; by((row) => row.a, { totals: { sum: () => ++turns } })",
  "let turns = 0; by((row) => row.a, {}, rows().upgrade(2, t.json(), (old) => ({ ...old, c: ++turns })))",
];

/** Asks for the index entries of one row of the case `at`. @param {WebAssembly.Module} module @param {number} at */
function listEntries(module, at) {
  const withLength = (/** @type {string} */ text) => `${String.fromCharCode(text.length)}\0\0\0${text}`;
  const fields = [`rows-${at}`, `rows-${at}\0${"\0".repeat(8)}`, '{"a":"ann","b":1}'];
  return call(module, "quorate_check_data", LIST_ENTRIES, Buffer.from(fields.map(withLength).join("")));
}

test("only a formula runs without a region", async () => {
  const cases = [...FORMULAS, ...OTHER_FUNCTIONS];
  const { code } = await build(cases, { definition: "stateVersion: 2" });
  const module = new WebAssembly.Module(new Uint8Array(code));
  for (const [at, text] of cases.entries()) {
    if (at < FORMULAS.length) assert.equal(listEntries(module, at)[0], 0, text);
    else assert.throws(() => listEntries(module, at), /the module calls checkpoint/, text);
  }
});

test("a formula keeps its region if a row inherits the author's code", async () => {
  for (const get of ["() => ++turns", "(() => ++turns).bind()"]) {
    const before = `let turns = 0; Object.defineProperty(String.prototype, "turn", { get: ${get} });`;
    const { code } = await build(["by((row) => row.a + row.a.turn)"], { before });
    const module = new WebAssembly.Module(new Uint8Array(code));
    assert.throws(() => listEntries(module, 0), /the module calls checkpoint/, get);
  }
});

test("settings, built-ins and the library change each fingerprint", async () => {
  const cases = ["item(N, t.u8())"];
  /** @param {object} options */
  const fingerprintWith = async (options) => (await build(cases, options)).fingerprints[0];
  const plain = await build(cases);
  assert.ok(plain.code.equals((await build(cases)).code), "a build is reproducible");
  for (const before of [
    "globalThis.kept = (f) => { String.prototype.trim = f; };",
    "globalThis.kept = (f) => { const text = String.prototype; f(); text.trim = f; };",
    "const math = Math; globalThis.kept = (f) => { math.round = f; };",
  ]) {
    assert.equal(await fingerprintWith({ before }), undefined, before);
  }
  const all = [
    plain.fingerprints[0],
    await fingerprintWith({ strictKeys: true }),
    await fingerprintWith({ before: "Object.getPrototypeOf([].values()).skip = Math.floor;" }),
  ];
  appendFileSync("target/sdk/store/table.ts", "// A change.");
  all.push(await fingerprintWith({}));
  assert.equal(new Set(all.filter(Boolean)).size, all.length);
});
