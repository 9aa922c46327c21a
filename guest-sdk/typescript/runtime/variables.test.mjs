// Tests that a call changes the listed variables of a module whenever it leaves something in memory, and only then.
// The tests need the packages of ../package.json. A build is slow, so one module has many cases.

import assert from "node:assert/strict";
import { cpSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";
import { setFlagsFromString } from "node:v8";

// As in build.mjs.
setFlagsFromString("--no-wasm-tier-up --no-wasm-dynamic-tiering");

const guestJs = fileURLToPath(new URL("..", import.meta.url));
const directory = mkdtempSync(join(tmpdir(), "quorate-variables-"));
after(() => rmSync(directory, { recursive: true }));
cpSync(join(guestJs, "templates/common"), directory, { recursive: true });
cpSync(join(guestJs, "sdk"), join(directory, "target/sdk"), { recursive: true });
symlinkSync(join(guestJs, "node_modules"), join(directory, "node_modules"));
// The build takes the project's directory when it is imported.
process.chdir(directory);
const { buildModule } = await import("./module.mjs");

const HEADER = { bytes: 62, tagAt: 53 };
const COMMAND = 1;
const LIBRARY = "command, defineError, item, jobs, map, searchable, sequence, set, t, table, timers";

/**
 * Builds a module with a command for each case, and runs each in a new instance. A case is top-level code, and behind
 * `=>>` the body of its handler. Returns the cases whose call has changed the variables.
 *
 * @param {string[]} cases
 */
async function changing(cases) {
  for (const [at, text] of cases.entries()) {
    const [topLevel, body] = text.split("=>>");
    const source = `import { ${LIBRARY} } from "quorate"; ${topLevel};
      export const run${at} = command({ name: "${at}", handler(cx) { ${body}; } });`;
    writeFileSync(`src/case-${at}.ts`, source);
  }
  const main = "src/module.ts";
  const imports = cases.map((_, at) => `import { run${at} } from "./case-${at}.ts";`).join("");
  const commands = cases.map((_, at) => `run${at}`).join();
  const definition = `export default defineModule({ commands: { ${commands} } });`;
  writeFileSync(main, `import { defineModule } from "quorate"; ${imports} ${definition}`);
  const { code } = await buildModule(main, { name: "app", version: "1.0.0", main, clients: [], tests: [] });
  const module = new WebAssembly.Module(new Uint8Array(code));
  return cases.filter((text, at) => changesVariables(module, `"${at}"`, text));
}

/** Compares the variables as a node does. @param {WebAssembly.Module} module @param {string} payload @param {string} text */
function changesVariables(module, payload, text) {
  /** @type {Record<string, CallableFunction>} */
  const imports = {
    store_get: () => -1n,
    store_put() {},
    store_delete() {},
    store_scan: () => 0n,
    emit() {},
    log() {},
    abort: (/** @type {number} */ at, /** @type {number} */ length) =>
      assert.fail(`${text}: ${Buffer.from(memory.buffer, at, length)}`),
  };
  for (const { name } of WebAssembly.Module.imports(module)) imports[name] ??= () => assert.fail(name);
  const { exports } = new WebAssembly.Instance(module, { quorate: imports });
  const { quorate_alloc, quorate_apply } = /** @type {Record<string, CallableFunction>} */ (exports);
  const memory = /** @type {WebAssembly.Memory} */ (exports.memory);
  const initial = Buffer.from(memory.buffer.slice(0));

  const input = Buffer.concat([Buffer.alloc(HEADER.bytes), Buffer.from(payload)]);
  input[HEADER.tagAt] = COMMAND;
  const pointer = quorate_alloc(input.length);
  new Uint8Array(memory.buffer).set(input, pointer);
  const outcome = quorate_apply(pointer, input.length);
  const current = Buffer.from(memory.buffer);
  assert.equal(current[Number(outcome >> 32n)], 0, text);

  const list = new Uint32Array(WebAssembly.Module.customSections(module, "quorate_variables")[0]);
  for (let at = 0; at < list.length; at += 2) {
    const end = list[at] + list[at + 1];
    if (end > initial.length || initial.compare(current, list[at], end, list[at], end) !== 0) return true;
  }
  return false;
}

const LEAVE_SOMETHING = [
  "let cached =>> cached ??= 'ann'",
  "var count = 0 =>> count++",
  "let text = 'a'.repeat(9) =>> text += 'b'",
  // Without care, the third string would get the address of the first.
  "let text = 'a'.repeat(9) =>> text = 'b'.repeat(9); text = 'c'.repeat(9)",
  "const cache = new Map() =>> cache.set('ann', 1)",
  "const cache = new Map([['ann', 1]]) =>> cache.set('ann', 2)",
  "const cache = new Map([['ann', { visits: 0 }]]) =>> cache.get('ann').visits++",
  "const seen = new Set(['ann']) =>> seen.delete('ann')",
  "const memo = new WeakMap() =>> memo.set(cx, 1)",
  "const state = {} =>> state.user = 'ann'",
  "const state = { user: '' } =>> Object.assign(state, { user: 'ann' })",
  "const state = { a: 1, b: 2 }; delete state.a =>> state.c = 3",
  "const state = Object.freeze({ inner: { list: [] } }) =>> state.inner.list.push(1)",
  "const state = {} =>> Object.setPrototypeOf(state, { user: 'ann' })",
  "const list = [2, 1] =>> list.sort()",
  "const list = [1, 2] =>> list.pop()",
  "const list = []; const add = (to) => to.push(1) =>> add(list)",
  "const next = (() => { let count = 0; return () => ++count; })() =>> next()",
  "class Ids { static last = 0; static next() { this.last++; } } =>> Ids.next()",
  "class Ids { static #last = 0; static next() { Ids.#last++; } } =>> Ids.next()",
  "class Box { #value; fill() { this.#value = 1; } } const box = new Box() =>> box.fill()",
  "let count = 0; class Ticket { number = ++count; } =>> new Ticket()",
  "class Box {} =>> Object.getPrototypeOf(new Box()).user = 'ann'",
  "function load() { load.cache = 1; } =>> load()",
  "const add = Array.prototype.push.bind([]) =>> add(1)",
  "const state = new Proxy({}, {}) =>> state.user = 'ann'",
  "const pattern = /a/g =>> pattern.test('aa')",
  "const day = new Date(0) =>> day.setTime(1)",
  "const bytes = new Uint8Array(8) =>> bytes[7] = 1",
  "const url = new URL('https://example.org') =>> url.searchParams.set('user', 'ann')",
  "const rows = map('rows', t.uint(), t.uint()) =>> rows.cache = 1",
  "globalThis.cache = new Map() =>> cache.set('ann', 1)",
  "const all = globalThis =>> all.user = 'ann'",
];

const LEAVE_NOTHING = [
  "const notes = map('notes', t.uint(), t.object({ a: t.string() })) =>> notes.set(cx, 1, { a: 'b' }); notes.get(cx, 1)",
  "const log = table('log', sequence('ids'), t.object({ a: t.string() })) =>> log.insert(cx, { a: 'b' }); log.values(cx).toArray()",
  `const sales = table('sales', t.uint(), t.object({ name: t.string(), cents: t.uint() }))
     .index('byName', t.string(), (sale) => sale.name, { totals: { sum: (sale) => sale.cents, ranges: true } })
     .indexEach('byWord', t.string(), searchable((sale) => sale.name))
   =>> sales.set(cx, 1, { name: 'a b', cents: 1 }); sales.delete(cx, 2); sales.byWord.search(cx, 'a').page(null, 9)`,
  "const tags = set('tags', t.string()); const last = item('last', t.uint()) =>> tags.add(cx, 'a'); last.set(cx, 1)",
  "const alarms = timers('alarms', t.uint(), () => {}) =>> alarms.set(cx, 1, 2 ** 51)",
  "const mails = jobs('mails', t.string()) =>> mails.submit(cx, 'a')",
  "let unused = 0; globalThis.change = () => unused++ =>> String(unused)",
  "const prices = new Map([['a', { cents: 1 }]]) =>> Array.from(prices, ([, price]) => price.cents)",
  "const rates = { de: [19, 7] } =>> JSON.stringify(rates); Object.entries(rates).map(([, all]) => [...all])",
  "const squares = Array.from({ length: 50_000 }, (_, n) => n * n) =>> String(squares[9])",
  "const pattern = /^a+$/ =>> pattern.test('aa'); 'aa'.replace(pattern, '')",
  "class Money { constructor(cents) { this.cents = cents; } twice() { return new Money(2 * this.cents); } } =>> new Money(1).twice()",
  "function Money() { this.cents = 1; } =>> new Money()",
  "const Late = defineError('late', { code: 1, message: 'late' }) =>> try { throw new Late(); } catch {}",
  "const encoder = new TextEncoder() =>> encoder.encode(new URL('https://example.org').href); structuredClone({})",
  " =>> const url = new URL('/a b?c=é#d', 'http://[::1]:8'); url.searchParams.sort(); [...url.searchParams]; url.port = 9",
  " =>> const url = new URL('mailto:ann?subject=a b'); url.search = 'é😀'.repeat(99); URL.parse('ws://a?' + url.search)",
  " =>> new URLSearchParams({ a: 'é' }).forEach(String); URL.canParse('a')",
  " =>> console.log(Math.max(1, Math.random()), new Date().toISOString())",
];

test("a call changes the variables if it leaves something in memory, and only then", async () => {
  assert.deepEqual(await changing([...LEAVE_SOMETHING, ...LEAVE_NOTHING]), LEAVE_SOMETHING);
});

test("a change of a built-in counts", async () => {
  const cases = [" =>> Math.user = 'ann'", " =>> Array.prototype.user = 'ann'", " =>> Date.user = 'ann'"];
  assert.deepEqual(await changing([...cases, " =>> [1].map(String)"]), cases);
});

test("each call counts as a change if the variables have a suspended generator", async () => {
  const cases = ["const ids = (function* () { yield 1; })() =>> ids.next()", " =>> 1"];
  assert.deepEqual(await changing(cases), cases);
});
