// For random types and changes of them, the deployment is refused, or every old value reads as before.

import assert from "node:assert/strict";
import { test } from "node:test";
import { simulate } from "quorate/test";
import { cases } from "./changes/cases.ts";
import before from "./modules/changes-1.ts";
import after from "./modules/changes-2.ts";

test("a deployment names each collection that would not read as before, and no harmless change", async () => {
  const old = await simulate(before, { module: "changes-1" });
  await old.call.fill();
  const refusal = await old.upgrade(after, { module: "changes-2" }).then(() => "", String);
  const accept = [...refusal.matchAll(/^ {2}(seed-\S+):/gm)].map((match) => match[1] as string);
  const refused = new Set(accept.map((place) => place.split(".")[0]));
  const sim = await old.upgrade(after, { module: "changes-2", accept });

  const silent = (await sim.query.changed()).filter((name) => !refused.has(name));
  assert.deepEqual(silent, []);
  const hindered = cases.filter(({ name, isEasy }) => isEasy && refused.has(name)).map(({ name }) => name);
  assert.deepEqual(hindered, []);
});
