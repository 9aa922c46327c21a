// Finds a field of a message that its handler would not see.

import { host } from "../runtime.ts";
import { BAD } from "../types/mismatch.ts";
import { isObject } from "../types/object.ts";
import type { AnyType } from "../types/type.ts";

/** No type reads this without an effect. */
const PROBE = [{ "": [0.5] }];

/** Returns the path of a field of `sent` that is not `null`, and that `type` ignores. It has read `value` from `sent`. */
export function droppedField(type: AnyType, sent: unknown, value: unknown): string | undefined {
  const kept = type.write(value);
  const probed = new Set<string>();
  const isIgnored = (holder: Record<string, unknown>, name: string) => {
    const given = holder[name];
    probed.add(name);
    holder[name] = PROBE;
    const other = type.read(sent);
    const isSame = other !== BAD && host.toJson(type.write(other)) === host.toJson(kept);
    holder[name] = given;
    return isSame;
  };
  const search = (given: unknown, counterpart: unknown): string | undefined => {
    if (typeof given !== "object" || given === null || given === counterpart) return undefined;
    const others = Object(counterpart) as Record<string, unknown>;
    for (const [name, part] of Object.entries(given)) {
      const other = Object.hasOwn(others, name) ? others[name] : undefined;
      // A known field is missing too if it has an alias.
      const isMissing = other === undefined && part !== null && !probed.has(name);
      if (isMissing && isObject(given) && isIgnored(given, name)) return name;
      const inner = search(part, other);
      if (inner !== undefined) return `${name}.${inner}`;
    }
    return undefined;
  };
  return search(sent, kept);
}
