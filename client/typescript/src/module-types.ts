// The part of a client that depends on its module, as far as the runtime needs it.
//
// The generated code sets this on the client's class. So the clients of several modules can share a runtime.

import type { QuorateError } from "./errors.ts";
import type { JsonShape } from "./shapes.ts";

interface ModuleTypes {
  /** The shapes of the module, by keys such as `command/set`. */
  readonly shapes: Record<string, JsonShape>;
  /**
   * Says where each function has its partition key. `"command/pay": ["order", "id"]` means the argument
   * `order.id`, and "user" means the id of the user.
   */
  readonly keyPaths: Record<string, string[] | "user">;
  /**
   * The kinds of requests, under the name of the field that has the kind. That name is empty for the forms
   * `"kind"` and `{ kind: content }`. There is no entry unless requests are an enum.
   */
  readonly requestKinds: Record<string, unknown[]>;
  /** The classes of the module's named errors, by code. */
  readonly errors: Record<number, typeof QuorateError>;
}

/** Serves for values that belong to no module. */
const NO_TYPES: ModuleTypes = {
  shapes: {},
  keyPaths: {},
  requestKinds: {},
  errors: {},
};

export { type ModuleTypes, NO_TYPES };
