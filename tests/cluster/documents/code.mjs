// Checks the types of each block of TypeScript and Python in the manual, with one run of tsc and one of mypy.
// tests/doctests/contexts.md completes the blocks that are fragments.
//
//     node code.mjs QUORATE NODE_MODULES PYTHON EMPTY_DIRECTORY
//
// A block of docs/call/react.md that begins in line 38 becomes the file call/react/line_38.tsx.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { cpSync, globSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, extname, join } from "node:path";

const [binary, nodeModules, python, directory] = process.argv.slice(2);
const repository = join(import.meta.dirname, "../../..");
const project = join(directory, "manual");

const EXTENSIONS = { ts: "ts", tsx: "tsx", python: "py" };
/** guest-sdk/typescript/tests/manual.test.ts compiles and runs these files of the tutorial. */
const TUTORIAL = { page: "start/typescript.md", start: /^\/\/ (src|tests)\// };

/** The generated clients that the blocks import, by their module. */
const CLIENTS = {
  bank: ["call/partitions/bank.ts", "call/typed-clients/bank.ts"],
  counter: ["call/retries/counter.ts", "call/retries/counter.py"],
  jobs: ["build/jobs/client.ts", "build/jobs/client.py"],
  kv: ["build/sessions/kv.ts", "call/typed-clients/kv.ts", "call/typed-clients/kv.py"],
  ledger: ["start/web/ledger.ts"],
  shop: ["call/react/client.tsx"],
  tutorial: ["start/typescript/client.ts"],
  webhooks: ["build/webhooks/client.ts"],
  "work-queue": ["call/typed-clients/work-queue.ts"],
};
const PREBUILT = ["counter", "kv", "work-queue"];
const GENERATORS = { ".ts": "ts", ".tsx": "react", ".py": "py" };

/** The bank of the pages about clients. */
const BANK = `import { command, defineError, defineModule, query, t } from "quorate";
export const InsufficientFunds = defineError("insufficient-funds", {
  code: 1,
  fields: { available: t.u64() },
  message: "there is too little",
});
const change = command({ args: { account: t.string(), amount: t.u64() }, key: "account", handler() {} });
export default defineModule({
  commands: { deposit: change, withdraw: change },
  queries: { total: query({ returns: t.u64(), handler: () => 0n }) },
});`;

function run(program, ...args) {
  // A failed check prints its messages to standard output.
  execFileSync(program, args, { cwd: project, stdio: ["ignore", process.stderr, process.stderr] });
}

function write(path, text) {
  mkdirSync(dirname(join(project, path)), { recursive: true });
  writeFileSync(join(project, path), text);
}

/** Returns the blocks of TypeScript and Python in a Markdown file, each with the nearest heading. */
function blocksOf(path) {
  const text = readFileSync(join(repository, path), "utf8");
  const all = [...text.matchAll(/^ *```(\w*)[^\n]*\n(.*?)^ *```$/gms)].map(({ 1: language, 2: code, index }) => {
    const above = text.slice(0, index).split("\n");
    const heading = above.findLast((line) => line.startsWith("## "));
    return { extension: EXTENSIONS[language], code, line: above.length, heading };
  });
  return all.filter(({ extension }) => extension);
}

const pages = globSync("**/*.md", { cwd: join(repository, "docs") });
const blocks = pages.flatMap((page) => blocksOf(`docs/${page}`).map((block) => ({ page, ...block })));

/** Returns the module on a page whose code contains `word`. */
function moduleOf(page, word) {
  const isModule = ({ code }) => code.includes("export default defineModule") && code.includes(word);
  const block = blocks.find((block) => block.page === page && isModule(block));
  assert.ok(block, `${page} has no module with ${word}`);
  return block.code;
}

function buildModules() {
  const templates = join(repository, "guest-sdk/typescript/templates");
  cpSync(join(templates, "ledger/src"), join(project, "tests/modules/ledger"), { recursive: true });
  const isOfTutorial = ({ page, code }) => page === TUTORIAL.page && code.startsWith("// src/module.ts");
  const tutorial = blocks.filter(isOfTutorial).map(({ code }) => code);
  const modules = {
    bank: BANK,
    jobs: moduleOf("build/jobs.md", 'jobs("charges"'),
    ledger: 'export { default } from "./ledger/module.ts";',
    shop: readFileSync(join(templates, "shop/src/module.ts")),
    tutorial: tutorial.join(""),
    webhooks: moduleOf("build/webhooks.md", "credit"),
  };
  for (const [name, code] of Object.entries(modules)) write(`tests/modules/${name}.ts`, code);
  // The command builds all modules at once. It needs a test, but the template's would compile its module.
  rmSync(join(project, "tests/counter.test.ts"));
  write("tests/nothing.test.ts", "");
  run(binary, "module", "test");
}

function generateClients() {
  for (const [name, clients] of Object.entries(CLIENTS)) {
    const prebuilt = join(repository, `modules/prebuilt/${name}.wasm`);
    const module = PREBUILT.includes(name) ? prebuilt : `target/tests/${name}.wasm`;
    for (const client of clients) {
      mkdirSync(dirname(join(project, client)), { recursive: true });
      run(binary, "generate", GENERATORS[extname(client)], "--module", module, "--out", client);
    }
  }
}

/** Returns the paths of the files. */
function writeBlocks() {
  const contexts = new Set(blocksOf("tests/doctests/contexts.md"));
  const files = [];
  for (const { page, extension, code, line } of blocks) {
    if (page === TUTORIAL.page && TUTORIAL.start.test(code)) continue;
    const isOwn = ({ heading }) => heading.startsWith(`## ${page} `) && code.startsWith(heading.split("`")[1]);
    const context = contexts.values().find((context) => context.extension === extension && isOwn(context));
    contexts.delete(context);
    const file = `${page.replace(/\.md$/, "")}/line_${line}.${extension}`;
    write(file, context ? context.code.replace("BLOCK\n", () => code) : code);
    files.push(file);
  }
  const unused = [...contexts].map(({ heading }) => heading);
  assert.deepEqual(unused, [], "the manual has no block for these contexts");
  // The tests on these pages import a module.
  write("build/messages/module.ts", moduleOf("build/messages.md", "like"));
  write("build/partitions/module.ts", moduleOf("build/partitions.md", "place"));
  write("build/src/module.ts", 'export { default } from "../../src/module.ts";');
  return files;
}

execFileSync(binary, ["new", project, "--language", "ts"]);
symlinkSync(nodeModules, join(project, "node_modules"));
buildModules();
generateClients();
const { py, ts } = Object.groupBy(writeBlocks(), (file) => (file.endsWith(".py") ? "py" : "ts"));

const compilerOptions = { lib: ["es2024", "dom"], jsx: "react-jsx", moduleDetection: "force" };
write("blocks.json", JSON.stringify({ extends: "./tsconfig.json", compilerOptions, include: [], files: ts }));
run(process.execPath, join(nodeModules, "typescript/bin/tsc"), "--project", "blocks.json");
run(python, "-m", "mypy", "--strict", ...py);
