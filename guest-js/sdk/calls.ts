// The JSON of calls: finds the command or query, checks its arguments, and runs it.

import { type ReadContext, synchronous } from "./context.ts";
import { malformedPayload, Refusal } from "./errors.ts";
import { isOpenToUsers, type ModuleFunction } from "./functions.ts";
import { inputJson } from "./payloads.ts";
import { checkOwned, partitioning, relyOnPlace, storedPlace } from "./place.ts";
import { type Bytes, host, isInModule } from "./runtime.ts";
import { BAD, inside, reason, wrongType } from "./types/mismatch.ts";
import { isObject, kebabCase } from "./types/object.ts";
import type { Shape } from "./types/shape.ts";
import { encodeJson, Type } from "./types/type.ts";
import { convertWhole } from "./types/unknown-fields.ts";

const { inputCall, toJsonAs } = host;

const NO_FIELDS = Object.freeze({});

/** The result of a reserved function that writes its JSON itself. */
export const ENCODED = new Type<Bytes>({ read: () => BAD, write: () => BAD, schema: () => ({}) });

export interface NamedFunction extends ModuleFunction {
  /** The name for clients. */
  readonly name: string;
  /** The JSON of a call, up to its arguments. */
  readonly start: Bytes;
  readonly handler: (cx: ReadContext, args: unknown) => unknown;
}

export type Call = readonly [callee: NamedFunction, args: unknown];

/** The commands of a module, or its queries. */
export class Calls {
  readonly kind: "command" | "query";
  /** By their keys in `defineModule`. */
  readonly functions = new Map<string, NamedFunction>();
  readonly unnamed: NamedFunction | undefined;
  private readonly byName: Record<string, [NamedFunction, Shape, hasFields: boolean] | undefined> =
    Object.create(null);

  constructor(kind: "command" | "query", functions: Record<string, ModuleFunction> = {}) {
    this.kind = kind;
    for (const [key, declared] of Object.entries(functions)) {
      if (declared?.kind !== kind) throw new TypeError(`${key} must be the result of ${kind}({ ... })`);
      const { name = kebabCase(key), aliases = [], unnamed, handler } = declared.definition;
      const named = {
        ...declared,
        name,
        start: isInModule ? `{${host.toJson(name)}:` : "",
        handler: handler as NamedFunction["handler"],
      };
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

  /** Adds a function of the library. The schema does not list it. */
  reserve(name: string, declared: ModuleFunction): void {
    if (this.unnamed)
      throw new TypeError(`a module with typed jobs, keys or messages cannot have an unnamed ${this.kind}`);
    if (this.byName[name]) throw new TypeError(`the name ${name} is reserved`);
    const handler = declared.definition.handler as NamedFunction["handler"];
    this.byName[name] = [{ ...declared, name, start: `{"${name}":`, handler }, declared.args.shape, false];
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

  /** Reads the call in the input, from `offset` on. */
  read(offset: number): Call {
    return (
      (this.unnamed ? undefined : inputCall(this.byName, offset)) ?? this.decode(inputJson(this.kind, offset))
    );
  }

  /** Returns the call in the input with the module's own name, order of fields, and defaults. */
  normalized(): Bytes {
    const call = this.read(0);
    const callee = call[0];
    const start =
      callee.form === "none" || this.unnamed ? undefined : toJsonAs(callee.args.shape, call[1], callee.start);
    return start === undefined ? host.toJson(this.encode(call)) : `${start}}`;
  }

  private decode(json: unknown): Call {
    let callee = this.unnamed;
    let content = json;
    if (callee === undefined) {
      const names = typeof json === "string" ? [json] : isObject(json) ? Object.keys(json) : [];
      if (names.length !== 1) throw malformedPayload(this.kind, 'expected "name" or {"name":{...}}');
      const name = names[0] as string;
      callee = this.byName[name]?.[0];
      if (callee === undefined) {
        const known = [...this.functions.values()].map((it) => it.name);
        // The HTTP API looks for the words "unknown variant".
        throw malformedPayload(this.kind, `unknown variant \`${name}\`, ${expected(known)}`);
      }
      content = name === json ? undefined : (json as Record<string, unknown>)[name];
    }
    const isValue = callee.form === "value";
    const given = isValue ? content : (content ?? NO_FIELDS);
    // A newer worker or relay may add fields to the calls of the library.
    const args = callee.name.startsWith("quorate.")
      ? callee.args.read(given)
      : convertWhole(callee.args.read, given, `a call of ${callee.name}`);
    // A misspelt field is also a missing one, and its name is the better hint.
    if (!isValue && isObject(content)) {
      const names = Object.keys(content);
      if (args === BAD || names.length > callee.requiredFields) this.checkNames(callee, names);
    }
    if (args === BAD) {
      if (isValue && callee !== this.unnamed) inside(callee.name);
      throw malformedPayload(this.kind, reason());
    }
    return [callee, args];
  }

  /** Runs the call in the input, and returns the outcome of its success. */
  run(cx: ReadContext, offset: number): Bytes {
    const call = this.read(offset);
    const callee = call[0];
    const args = call[1];
    // A command without a key may write what belongs to any key.
    const writes = partitioning.isUsed && this.kind === "command" && !callee.name.startsWith("quorate.");
    const place = writes ? relyOnPlace() : callee.key && storedPlace();
    if (callee.key) checkOwned(place, callee.key.of(args));
    checkSender(callee, args, cx);
    const result = callee.handler(cx, args);
    return (
      toJsonAs(callee.returns.shape, result, "\0") ??
      `\0${callee.returns === ENCODED ? result : encodeJson(callee.returns, synchronous(result), `the result of ${callee.name}`)}`
    );
  }

  private checkNames(callee: NamedFunction, names: string[]): void {
    const known = callee.args.fieldNames as ReadonlySet<string>;
    for (const name of names) {
      if (!known.has(name))
        throw malformedPayload(this.kind, `unknown field \`${name}\`, ${expected([...known])}`);
    }
  }
}

function checkSender(callee: NamedFunction, args: unknown, cx: ReadContext): void {
  const { definition } = callee;
  if (cx.user !== undefined) {
    const isAllowed = definition.allow ? definition.allow(cx.user, args as never, cx) : isOpenToUsers(callee);
    if (synchronous(isAllowed) !== true) throw new Refusal(Refusal.FORBIDDEN, "this user may not do this");
  } else if (cx.isVisitor ? !definition.public : definition.usersOnly) {
    throw new Refusal(Refusal.FORBIDDEN, "only a user can do this");
  }
}

function expected(names: string[]): string {
  const list = names.map((name) => `\`${name}\``).join(", ");
  return names.length === 0 ? "there are none" : `expected ${names.length === 1 ? "" : "one of "}${list}`;
}
