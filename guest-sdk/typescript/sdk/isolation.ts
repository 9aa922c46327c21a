// Keeps the author's functions apart when the library runs several in one call (runtime/src/isolation.c).
//
// A node resets the memory after each call. One call may still serve several messages, jobs or rows. So the library
// runs the author's code for each of them in a *region*, after which the memory is rewound to where the region began.
//
// A region keeps its writes and effects, the random numbers that it has used up, and a copy of its result. Any other
// change is lost, also to the library's own objects, so pass results out only by returning them.

import { FunctionFailed, NamedRefusal, Refusal } from "./errors.ts";
import { registry } from "./registry.ts";
import { type Bytes, host, isInModule } from "./runtime.ts";

/** A node allows four nested regions. The innermost one is reserved for the function of a row, which opens no other. */
const HANDLER_DEPTH_MAX = 3;

/** The classes that an exception keeps beyond a region, beside those of `defineError`. A subclass comes before its base. */
const ERROR_CLASSES = [
  FunctionFailed,
  Refusal,
  TypeError,
  RangeError,
  SyntaxError,
  ReferenceError,
  URIError,
  Error,
];

/** An exception, as plain data. */
type Thrown =
  | { readonly value: unknown }
  | {
      /** The position in `ERROR_CLASSES`. */
      readonly classAt: number;
      readonly properties: { name: string; message: string; code?: number };
      readonly named: Named | undefined;
    };

/** The further parts of a `NamedRefusal`. */
interface Named {
  /** The position in `registry.errors`, or -1 for an error of the library. */
  readonly definedAt: number;
  readonly fields: Bytes;
}

/** Returns true for a primitive other than a symbol. A region can always return such a value. */
export function isPrimitive(value: unknown): boolean {
  return value === null || !["object", "function", "symbol"].includes(typeof value);
}

function describe(error: unknown): Thrown {
  if (!(error instanceof Error)) return { value: isPrimitive(error) ? error : String(error) };
  const own = Object.fromEntries(Object.entries(error).filter(([, value]) => isPrimitive(value)));
  const properties = { ...own, name: `${error.name}`, message: `${error.message}`, stack: `${error.stack}` };
  const classAt = ERROR_CLASSES.findIndex((Class) => error instanceof Class);
  return { classAt, properties, named: error instanceof NamedRefusal ? describeNamed(error) : undefined };
}

function describeNamed(error: NamedRefusal<unknown>): Named {
  const fields = host.toJson(error.payload().fields);
  return { definedAt: registry.errors.findIndex((Defined) => error instanceof Defined), fields };
}

/** Makes a copy of the described exception. It runs outside the region, so it must not call the author's code. */
function revive(thrown: Thrown): unknown {
  if ("value" in thrown) return thrown.value;
  const { classAt, properties, named } = thrown;
  if (!named) {
    return Object.assign(
      Object.setPrototypeOf(new Error(), ERROR_CLASSES[classAt]?.prototype ?? null),
      properties,
    );
  }
  const Defined = registry.errors[named.definedAt];
  const type = Defined?.definition.fields;
  const parsed = host.fromJson(named.fields);
  const fields = type ? type.read(parsed) : parsed;
  const { name, code, message } = properties;
  // The constructor of `Defined` would call the author's function for the message.
  const parts = [name, code, message, fields, type ? type.write(fields) : parsed];
  return Object.assign(Reflect.construct(NamedRefusal, parts, Defined ?? NamedRefusal), properties);
}

/**
 * Returns `work(first, second)`, which runs in a region. The result must be plain data. If `work` throws, this throws a
 * copy of the exception. Tests in Node.js have no regions.
 */
export const isolated: QuorateIsolated = isInModule
  ? host.isolator(describe, revive)
  : (work, first, second) => work(first as never, second as never);

/** The functions of rows, each with a byte that the build sets if it is a *formula* (runtime/formulas.mjs). */
export const formulaRequests: [tag: "formula", ofRow: unknown, answer: Uint8Array][] = [];

/**
 * Returns `work` in a form that leaves no trace of the author's function `ofRow`. `work` must run no other code of the
 * author, and pass only a decoded row. A formula then needs no region, because it cannot change anything.
 */
export function isolating<Work extends (first: never, second: never) => unknown>(
  ofRow: (row: never) => unknown,
  work: Work,
): Work {
  const isFormula = new Uint8Array(1);
  formulaRequests.push(["formula", ofRow, isFormula]);
  return ((first, second) => (isFormula[0] ? work(first, second) : isolated(work, first, second))) as Work;
}

/** The number of open regions for handlers. Only the rewind lowers it. */
let handlerDepth = 0;

/**
 * As `isolated`, for a handler. Handlers nest only if `onFailed` fails another job. From the fourth level on, a handler
 * counts as a part of the one that has caused it.
 */
export function isolatedHandler<T>(handler: () => T): T {
  if (handlerDepth === HANDLER_DEPTH_MAX) return handler();
  return isolated(() => {
    handlerDepth++;
    return handler();
  });
}
