// Tests that mistakes in the top-level code of a module end its build. That code runs during the build, where it
// declares collections, errors and schedules.

import assert from "node:assert/strict";
import { rmSync, symlinkSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { test } from "node:test";
import { quorate } from "./cli.ts";

const project = resolve("target/declarations/mistakes");

test("a mistake in top-level code ends the build, and is named", () => {
  rmSync(project, { recursive: true, force: true });
  quorate("new", project, "--language", "ts");
  symlinkSync(resolve("node_modules"), join(project, "node_modules"));
  rmSync(join(project, "tests"), { recursive: true });
  // Each case has a line of code, in which `q` is the library, and the expected error.
  const cases: [string, RegExp][] = [
    ["Date.now();", /only in handlers|top-level/],
    [
      'q.set("a-by-b", q.t.u8()); q.table("a", q.t.u8(), q.t.u8()).index("byB", q.t.u8(), (b) => b);',
      /have the name a-by-b/,
    ],
    ['for (const name of "ab") q.defineError(name, { code: 1, message: "" });', /two errors have the code 1/],
    ['q.schedule("digest", "0 0 30 2 *", () => {});', /digest cannot run at "0 0 30 2 \*": none of these/],
    ["q.requests(q.t.u8()); q.requests(q.t.string());", /give each the option `variant`/],
    ["q.query({ public: true, allow: () => false, handler() {} });", /opens a query to everybody/],
    ["q.query({ usersOnly: true, handler() {} });", /`usersOnly` needs `allow`/],
  ];
  for (const [code, message] of cases) {
    writeFileSync(
      join(project, "src/module.ts"),
      `import * as q from "quorate"; ${code} export default q.defineModule({});`,
    );
    assert.throws(() => quorate("module", "build", project), message);
  }
});
