// Lets a command or timer ask whether it should leave the rest of its work to a timer.

import type { Context } from "./context.ts";
import { registry } from "./registry.ts";
import { host } from "./runtime.ts";

function declareYielding(): (cx: Context) => boolean {
  registry.yields = true;
  return () => host.isStepSpent();
}

// Older nodes must refuse only the modules that use this function. The annotation lets esbuild drop the call from all others.
/**
 * Returns true once this operation has done its share of work, and should leave the rest to a timer. Ask before each
 * unit of work, such as a row. The first answer is always false, and all nodes get the same answers.
 */
export const shouldYield: (cx: Context) => boolean = /* @__PURE__ */ declareYielding();
