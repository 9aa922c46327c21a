// Decodes the JSON of a command or query, checks its arguments and its sender, and runs it.
//
// The node passes the call to the module as bytes, the *input*. It gets back an *outcome*: one byte for success or
// refusal, and then the response or the error. The JSON of a call depends on the `form` of its function:
//
// - "none", without arguments: `"name"`
// - "fields", with named arguments: `{"name":{"field":5}}`
// - "value", with a single argument: `{"name":5}`
//
// The runtime's C code has fast paths to decode a call (`inputCall`) and to encode a value (`toJsonAs`). Both return
// `undefined` for anything unusual or wrong, and this file then does the work and explains the mistake. For that it
// uses the `read` and `write` of a type, which return `BAD` for a wrong value.

import { type ReadContext, synchronous } from "./context.ts";
import { malformedPayload, Refusal, refused } from "./errors.ts";
import { isOpenToUsers, type ModuleFunction } from "./functions.ts";
import { handleWithKey } from "./ids.ts";
import { inputJson } from "./payloads.ts";
import { checkOwned, partitioning, relyOnPlace, storedPlace } from "./place.ts";
import { type Bytes, host, isInModule, plan } from "./runtime.ts";
import { ownHashOfId } from "./split/forwards.ts";
import { BAD, inside, reason, wrongType } from "./types/mismatch.ts";
import { isObject, kebabCase } from "./types/object.ts";
import type { Shape } from "./types/shape.ts";
import { encodeJson, Type } from "./types/type.ts";
import { refusingUnknown } from "./types/unknown-fields.ts";

const { fromJsonAs, inputCall, toJsonAs } = host;

/** The first byte of the outcome of a success. */
const SUCCESS = "\0";
const END_OF_CALL = "}";
const NO_FIELDS = Object.freeze({});

/** A marker for the `returns` of a library function whose handler returns JSON that is already encoded. */
export const ENCODED = new Type<Bytes>({ read: () => BAD, write: () => BAD, schema: () => ({}) });

export interface NamedFunction extends ModuleFunction {
  /** The name for clients. */
  readonly name: string;
  /** The first bytes that `Calls.normalized` returns for this function: the byte for a success, and `{"name":`. */
  readonly start: Bytes;
  /** True for a command whose name does not begin with `quorate.`, as those of the library do. */
  readonly isAuthorsCommand: boolean;
  readonly handler: (cx: ReadContext, args: unknown) => unknown;
}

export type Call = readonly [callee: NamedFunction, args: unknown];

/** The commands of a module, or its queries. */
export class Calls {
  readonly kind: "command" | "query";
  /** By their keys in `defineModule`. */
  readonly functions = new Map<string, NamedFunction>();
  /** The only function, if clients send its argument without a name. */
  readonly unnamed: NamedFunction | undefined;
  /**
   * All functions, even those of the library, by their names and aliases. `inputCall` looks up a call here, and decodes
   * its arguments by their `Shape`. If `hasFields` is true, it accepts `"name"` as short for `{"name":{}}`.
   */
  private readonly byName: Record<
    string,
    [callee: NamedFunction, args: Shape, hasFields: boolean] | undefined
  > = Object.create(null);

  constructor(kind: "command" | "query", functions: Record<string, ModuleFunction> = {}) {
    this.kind = kind;
    for (const [key, declared] of Object.entries(functions)) {
      if (declared?.kind !== kind) throw new TypeError(`${key} must be the result of ${kind}({ ... })`);
      const { name = kebabCase(key), aliases = [], unnamed, handler } = declared.definition;
      const named = {
        ...declared,
        name,
        start: isInModule ? `${SUCCESS}{${host.toJson(name)}:` : "",
        isAuthorsCommand: kind === "command" && !name.startsWith("quorate."),
        handler: handler as NamedFunction["handler"],
      };
      // A handler gets this object as `this`, and must not change it.
      Object.freeze(named);
      planTypesOf(named);
      this.functions.set(key, named);
      if (unnamed) this.unnamed = named;
      for (const taken of [name, ...aliases]) {
        if (this.byName[taken]) throw new TypeError(`more than one ${kind} has the name ${taken}`);
        this.byName[taken] = [named, named.args.shape, named.form !== "value"];
      }
    }
    if (this.unnamed && this.functions.size > 1)
      throw new TypeError(`only a module's only ${kind} can be unnamed`);
  }

  /** Adds a function of the library, named `quorate.*`, such as one for workers. The schema does not list it. */
  reserve(name: string, declared: ModuleFunction): void {
    if (this.unnamed)
      throw new TypeError(`a module with typed jobs, keys or messages cannot have an unnamed ${this.kind}`);
    if (this.byName[name]) throw new TypeError(`the name ${name} is reserved`);
    const handler = declared.definition.handler as NamedFunction["handler"];
    planTypesOf(declared);
    this.byName[name] = [
      { ...declared, name, start: `${SUCCESS}{"${name}":`, isAuthorsCommand: false, handler },
      declared.args.shape,
      false,
    ];
  }

  get isOpenToUsers(): boolean {
    return [...this.functions.values()].some(isOpenToUsers);
  }

  /** Returns the JSON that calls a function. */
  encode([callee, args]: Call): unknown {
    if (callee.form === "none") return callee === this.unnamed ? null : callee.name;
    const content = callee.args.write(args);
    if (content === BAD) throw wrongType(`the argument of ${callee.name}`);
    if (callee === this.unnamed) return content ?? null;
    return content === undefined ? callee.name : { [callee.name]: content };
  }

  /**
   * Converts the call in the input to its canonical JSON, without running it, and returns that as an outcome. An alias
   * becomes the function's name, the fields are put in order, and defaults are filled in.
   */
  normalized(): Bytes {
    const call = (this.unnamed ? unnamedCall(this.unnamed, 0) : inputCall(this.byName, 0)) ?? this.decode(0);
    const callee = call[0];
    if (callee.form !== "none" && !this.unnamed) {
      // The fast encoder appends the arguments to `callee.start`, so only the closing brace is missing.
      const unclosed = toJsonAs(callee.args.shape, call[1], callee.start);
      if (unclosed !== undefined) return unclosed + END_OF_CALL;
    }
    return SUCCESS + host.toJson(this.encode(call));
  }

  /** Decodes a call for which the runtime's fast path has given up, or throws a refusal that explains the mistake. */
  decode(offset: number): Call {
    const json = inputJson(this.kind, offset);
    if (this.unnamed) return [this.unnamed, this.decodeArguments(this.unnamed, json)];
    const name = calledName(json);
    if (name === undefined) throw malformedPayload(this.kind, 'expected "name" or {"name":{...}}');
    const callee = this.byName[name]?.[0];
    if (callee === undefined) {
      const known = [...this.functions.values()].map((declared) => declared.name);
      // The HTTP API looks for the words "unknown variant".
      throw malformedPayload(this.kind, `unknown variant \`${name}\`, ${expected(known)}`);
    }
    const content = isObject(json) ? json[name] : undefined;
    return [callee, this.decodeArguments(callee, content)];
  }

  /** `content` is the JSON of the arguments. It is `undefined` for a call that is only a name. */
  private decodeArguments(callee: NamedFunction, content: unknown): unknown {
    const isValue = callee.form === "value";
    const given = isValue ? content : (content ?? NO_FIELDS);
    // A newer worker or relay may add fields to the calls of the library.
    const args = callee.name.startsWith("quorate.")
      ? callee.args.read(given)
      : refusingUnknown(callee.args.read, given);
    // Look for an unknown name first. A misspelt field is also a missing one, but the misspelling is the better hint.
    if (!isValue && isObject(content)) {
      const names = Object.keys(content);
      // A valid call that has only its required fields cannot have an unknown one.
      if (args === BAD || names.length > callee.requiredFields) this.refuseUnknownFields(callee, names);
    }
    if (args === BAD) {
      // The value is inside `{"name":...}`, so the field path in the error begins with that name.
      if (isValue && callee !== this.unnamed) inside(callee.name);
      throw malformedPayload(this.kind, reason());
    }
    return args;
  }

  /**
   * Runs the call that begins at `offset` in the input, and returns its outcome.
   *
   * Every call passes through here, so the usual one calls no other function of the library. It also destructures no
   * array, which is slow in QuickJS.
   */
  run(cx: ReadContext, offset: number): Bytes {
    try {
      const call =
        (this.unnamed ? unnamedCall(this.unnamed, offset) : inputCall(this.byName, offset)) ??
        this.decode(offset);
      const callee = call[0];
      const args = call[1];
      const key = partitioning.isUsed ? this.ownedKey(callee, args, cx) : undefined;
      if (cx.user || cx.isVisitor || callee.definition.usersOnly) checkSender(callee, args, cx);
      // The ids that the handler generates must belong to the same partition as `key` (ids.ts).
      const result = key === undefined ? callee.handler(cx, args) : handleWithKey(key, callee, cx, args);
      return toJsonAs(callee.returns.shape, result, SUCCESS) ?? SUCCESS + encodeResult(callee, result);
    } catch (error) {
      // With `true`, the error is for a client, and so keeps its name and fields.
      return refused(error, true);
    }
  }

  /** Returns the partition key of a call or its hash, if it has one. Refuses a key that belongs to another partition. */
  private ownedKey(callee: NamedFunction, args: unknown, cx: ReadContext): string | number | undefined {
    // A function that is keyed by the user's id has no key if the sender is no user. `checkSender` then refuses the
    // call.
    const key = callee.isKeyedByUser ? cx.user?.id : callee.key?.of(args);
    // The *place* says which partition this cluster is. A cluster without a place can still get any, until a command
    // has written data. `relyOnPlace` records that this has happened, so every command of the module's author calls it,
    // even one without a key.
    const { isAuthorsCommand } = callee;
    partitioning.isAlone = false;
    if (key === undefined && !isAuthorsCommand) return undefined;
    const place = isAuthorsCommand ? relyOnPlace() : storedPlace();
    partitioning.isAlone = place === undefined || place.count === 1;
    if (key === undefined) return undefined;
    // With `idOf`, the key is the id of a row. A split may have moved that row, so the id's own hash may not tell its
    // partition (split/forwards.ts).
    if (callee.idOf) return ownHashOfId(place, callee.idOf, key);
    if (place !== undefined) checkOwned(place, key);
    return key;
  }

  private refuseUnknownFields(callee: NamedFunction, names: string[]): void {
    const known = callee.args.fieldPositions as object;
    for (const name of names) {
      if (!Object.hasOwn(known, name))
        throw malformedPayload(this.kind, `unknown field \`${name}\`, ${expected(Object.keys(known))}`);
    }
  }
}

/** As `inputCall`, for the only function of its kind. Its JSON is just the argument, or `null` for no fields. */
function unnamedCall(callee: NamedFunction, offset: number): Call | undefined {
  const json = host.input(offset);
  const args = fromJsonAs(callee.args.shape, json === "null" && callee.form !== "value" ? "{}" : json, BAD);
  return args === BAD ? undefined : [callee, args];
}

function planTypesOf({ args, returns }: ModuleFunction): void {
  plan(args.shape);
  plan(returns.shape);
}

/** Returns the name in `"name"` or `{"name":...}`, and `undefined` for any other JSON. */
function calledName(json: unknown): string | undefined {
  if (typeof json === "string") return json;
  if (!isObject(json)) return undefined;
  const names = Object.keys(json);
  return names.length === 1 ? names[0] : undefined;
}

function encodeResult(callee: NamedFunction, result: unknown): Bytes {
  if (callee.returns === ENCODED) return result as Bytes;
  return encodeJson(callee.returns, synchronous(result), `the result of ${callee.name}`);
}

/**
 * Refuses a sender who may not call the function:
 *
 * - A *user* has signed in. The function must be `public`, or its `allow` must return true.
 * - A *visitor* has not signed in. The function must be `public`.
 * - Any other sender is a *client*. The function must not be `usersOnly`.
 */
function checkSender(callee: NamedFunction, args: unknown, cx: ReadContext): void {
  const { definition } = callee;
  if (cx.user !== undefined) {
    const isAllowed = definition.allow ? definition.allow(cx.user, args as never, cx) : definition.public;
    if (synchronous(isAllowed) !== true) throw new Refusal(Refusal.FORBIDDEN, "permission denied");
    return;
  }
  const needsUser = cx.isVisitor ? !definition.public : definition.usersOnly;
  if (needsUser) throw new Refusal(Refusal.FORBIDDEN, "only a user can do this");
}

function expected(names: string[]): string {
  const list = names.map((name) => `\`${name}\``).join(", ");
  return names.length === 0 ? "there are none" : `expected ${names.length === 1 ? "" : "one of "}${list}`;
}
