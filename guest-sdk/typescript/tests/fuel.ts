// Limits on fuel hold only for the runtime that ships. `cargo xtask js-runtime --checked` runs the tests on a slower one.

import assert from "node:assert/strict";

export function assertFuel(isWithinLimit: boolean, message: string): void {
  if (process.env.QUORATE_JS_RUNTIME === undefined) assert.ok(isWithinLimit, message);
}
