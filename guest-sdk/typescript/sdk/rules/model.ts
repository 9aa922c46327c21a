// Encodes the model of a rule, which the simulator keeps between steps.
//
// The result is JSON. Strings, booleans, null and finite numbers stand for themselves, and any other value is
// `[kind, content]`.

import { type Bytes, host } from "../runtime.ts";

export const packModel = (model: object): Bytes => host.toUtf8(JSON.stringify(pack(model)));
export const unpackModel = (packed: Bytes) => unpack(JSON.parse(host.fromUtf8(packed))) as object;

function pack(value: unknown): unknown {
  if (value === null || typeof value === "string" || typeof value === "boolean") return value;
  if (typeof value === "number") return Number.isFinite(value) ? value : ["number", `${value}`];
  if (typeof value === "bigint") return ["bigint", `${value}`];
  if (value === undefined) return ["undefined"];
  if (Array.isArray(value)) return ["array", Array.from(value, pack)];
  if (value instanceof Map) return ["map", pack([...value])];
  if (value instanceof Set) return ["set", pack([...value])];
  if (value instanceof Uint8Array) return ["bytes", [...value]];
  const prototype = Object.getPrototypeOf(value);
  if (prototype === null || prototype === Object.prototype) {
    return [prototype === null ? "record" : "object", pack(Object.entries(value))];
  }
  throw new TypeError(`a model holds only plain data, and no ${prototype.constructor?.name}`);
}

function unpack(json: unknown): unknown {
  if (!Array.isArray(json)) return json;
  const [kind, content] = json;
  const items = () => unpack(content) as [string, unknown][];
  switch (kind) {
    case "number":
      return Number(content);
    case "bigint":
      return BigInt(content);
    case "array":
      return content.map(unpack);
    case "map":
      return new Map(items());
    case "set":
      return new Set(items());
    case "bytes":
      return Uint8Array.from(content);
    case "object":
      return Object.fromEntries(items());
    case "record":
      return Object.setPrototypeOf(Object.fromEntries(items()), null);
    default:
      return undefined;
  }
}
