// Runs programs that tests in Rust write (tests/src/probe.rs). One module serves all their types, because each
// build takes seconds.

import * as library from "quorate";
import { fromHex } from "quorate/bytes";
import { phase } from "quorate/registry";
import { host } from "quorate/runtime";
import * as checks from "./checks.ts";
import { examples } from "./examples.ts";
import * as readers from "./readers.ts";

const { command, defineModule, query, t } = library;
const scope = { ...library, ...checks, ...readers, examples, fromHex };

export default defineModule({
  commands: {
    run: command({
      description: "Deletes all data, and runs the body of a function.",
      args: t.string(),
      returns: t.json().optional(),
      handler(cx, program) {
        host.deleteRange("", "\xff", 10_000);
        // As in a migration, the program may declare collections.
        phase.current = "migrating";
        return new Function("cx", ...Object.keys(scope), program)(cx, ...Object.values(scope));
      },
    }),
  },
  // The fuzz target sends any payload to these.
  queries: {
    none: query({ handler() {} }),
    value: query({ args: t.array(t.u8()), handler() {} }),
    fields: query({ args: { a: t.u8().optional(), b: t.string().default("") }, handler() {} }),
  },
});
