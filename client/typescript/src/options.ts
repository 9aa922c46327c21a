// Checks the options that a program passes, because plain JavaScript can pass anything.
//
// Each entry point checks its options before it starts any work. Otherwise a wrong value would be ignored, or
// would throw later in a timer or in a batch, where it ends the process or fails other calls.

import type { QuorateClientOptions, QuorateLiveOptions, QuorateStreamOptions } from "./client.ts";
import type { LinkOptions } from "./client-call.ts";
import type { QuorateFeedOptions } from "./feeds.ts";
import type { QuorateStoreOptions } from "./store-owner.ts";
import type { QuorateWorkOptions } from "./work.ts";

/** The types of options, by the words with which an error describes them. */
type OptionType =
  | "any value"
  | "a boolean"
  | "a number"
  | "a string"
  | "a string or null"
  | "a function"
  | "a string or a function"
  | "an AbortSignal"
  | "the content of a certificate file";

const OPTION_TYPES: Record<OptionType, (value: unknown) => boolean> = {
  "any value": () => true,
  "a boolean": (value) => typeof value === "boolean",
  "a number": (value) => typeof value === "number" && !Number.isNaN(value),
  "a string": (value) => typeof value === "string",
  "a string or null": (value) => typeof value === "string" || value === null,
  "a function": (value) => typeof value === "function",
  "a string or a function": (value) => ["string", "function"].includes(typeof value),
  // A signal may come from a polyfill or from a different realm, so `instanceof` would not do.
  "an AbortSignal": (value) => {
    const { aborted, addEventListener, removeEventListener } = Object(value);
    const methods = [addEventListener, removeEventListener];
    return typeof aborted === "boolean" && methods.every((method) => typeof method === "function");
  },
  // `node:https` takes bytes and lists too.
  "the content of a certificate file": (value) =>
    [value].flat().every((part) => typeof part === "string" || ArrayBuffer.isView(part)),
};

/** The compiler demands an entry for each option of `O`. */
type OptionTypes<O> = Record<keyof O, OptionType>;

const CLIENT_OPTIONS: OptionTypes<QuorateClientOptions> = {
  token: "a string or a function",
  ordered: "a boolean",
  ca: "the content of a certificate file",
  serverName: "a string",
  fetch: "a function",
  partitionUrls: "a function",
};
const CALL_OPTIONS: OptionTypes<LinkOptions> = {
  key: "a string",
  timeout: "a number",
  signal: "an AbortSignal",
  ordered: "a boolean",
  onIndex: "a function",
  $onPartition: "a function",
};
const STREAM_OPTIONS: OptionTypes<QuorateStreamOptions> = {
  timeout: "a number",
  signal: "an AbortSignal",
  onSkipped: "a function",
};
const LIVE_OPTIONS: OptionTypes<QuorateLiveOptions> = {
  signal: "an AbortSignal",
  onError: "a function",
  onConnection: "a function",
  timeout: "a number",
};
const FEED_OPTIONS: OptionTypes<QuorateFeedOptions> = {
  signal: "an AbortSignal",
  onConnection: "a function",
  timeout: "a number",
};
const WORK_OPTIONS: OptionTypes<QuorateWorkOptions> = {
  concurrency: "a number",
  timeLimit: "a number",
  signal: "an AbortSignal",
  onError: "a function",
};
const STORE_OPTIONS: OptionTypes<QuorateStoreOptions> = {
  userId: "a string or null",
  user: "a string or null",
};

/** Throws a `TypeError` for an option that is unknown or has the wrong type. `undefined` counts as absent. */
function checkOptions(options: unknown, types: Record<string, OptionType>): void {
  checkObject("the options", options);
  const known = Object.keys(types);
  for (const name of Object.keys(options)) {
    if (options[name] === undefined || known.includes(name)) continue;
    const names = known.filter((option) => !option.startsWith("$")).join(", ");
    throw new TypeError(`unknown option \`${name}\`; the options here are ${names}`);
  }
  for (const name of known) {
    const value = options[name];
    if (value !== undefined) checkType(`the option \`${name}\``, value, types[name] as OptionType);
  }
}

/** Throws a `TypeError` unless `value` has the type. `subject` names the value in that error. */
function checkType(subject: string, value: unknown, type: OptionType): void {
  if (OPTION_TYPES[type](value)) return;
  throw new TypeError(`${subject} must be ${type}, not ${typeNameOf(value)}`);
}

/** Refuses built-in objects too, such as a `Map` or a `Promise`, whose content would be ignored. */
function checkObject(subject: string, value: unknown): asserts value is Record<string, unknown> {
  const name = typeNameOf(value);
  if (name !== "Object") throw new TypeError(`${subject} must be a plain object, not ${name}`);
}

/** Errors name only the type of a value, because the value may be a secret. */
function typeNameOf(value: unknown): string {
  if (value === null || Number.isNaN(value)) return String(value);
  if (typeof value !== "object") return typeof value;
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}

export {
  CALL_OPTIONS,
  CLIENT_OPTIONS,
  checkObject,
  checkOptions,
  checkType,
  FEED_OPTIONS,
  LIVE_OPTIONS,
  STORE_OPTIONS,
  STREAM_OPTIONS,
  WORK_OPTIONS,
};
