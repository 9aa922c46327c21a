// Commands and queries, as the author of a module declares them.
//
// There are three kinds of senders: a *client* is a program of the author, a *user* is a person who has signed in, and
// a *visitor* is a person who has not.

import type { Context, ReadContext, User } from "./context.ts";
import { type KeyField, keyField } from "./place.ts";
import { type IdOf, type IdOfOption, readIdOf } from "./split/forwards.ts";
import { mismatch } from "./types/mismatch.ts";
import { type Fields, type ObjectOf, object } from "./types/object.ts";
import { Kind, OTHER } from "./types/shape.ts";
import { type AnyType, type Callback, type Exact, type Infer, Type } from "./types/type.ts";

export type Args = Fields | AnyType;
type NoArgs = Record<never, never>;
// biome-ignore lint/suspicious/noConfusingVoidType: `void` alone would allow any result, even a promise.
export type NoResult = void | undefined;

/** The arguments as the handler gets them. */
export type Received<A extends Args> = A extends AnyType ? Infer<A> : A extends Fields ? ObjectOf<A> : never;
/** The arguments as a client sends them. */
type Sent<A extends Args> = A extends AnyType
  ? Infer<A>
  : A extends Fields
    ? ObjectOf<A, "optional" | "default">
    : never;

/** `C` is the context, `A` the arguments, `R` the result, and `U` the value of `usersOnly`. */
export interface FunctionDefinition<C, A extends Args, R, U extends boolean = boolean> {
  /** A comment for generated clients and the console. */
  description?: string;
  /** The fields of the argument. With a single type instead, clients send only its value: `{"add":5}`. */
  args?: A;
  /**
   * The string or integer that selects the partition: `"account"`, `"order.id"`, or `""` for the only value. With
   * `usersOnly`, it can also be `"cx.user.id"`.
   */
  key?: string;
  /**
   * Says that the partition key is the id of a row, as in `idOf: orders`. The call then still finds that row after a
   * split has moved it to another partition. `null` says that the partition key is not an id.
   */
  idOf?: IdOfOption;
  /** The type of the result. Without it, clients receive `null`. */
  returns?: AnyType<R>;
  /** Opens the function to the users for whom this returns true. Clients always pass. */
  allow?: (user: User, args: Received<A>, cx: ReadContext) => boolean;
  /** Refuses clients, so that `cx.user` is always there. This needs `allow`, which says which users may call. */
  usersOnly?: U;
  /** Opens a query to everybody: to all users, and to visitors, who have not signed in. */
  public?: boolean;
  /** The name for clients. By default, `payOut` is `pay-out`. */
  name?: string;
  /** Old names that still work, so that a rename breaks no client. */
  aliases?: readonly string[];
  /** Clients send just the argument (or `null`), without a name. The module may have no other function of this kind. */
  unnamed?: boolean;
  /** Runs the call. With `usersOnly: true`, the type of `cx` says that `cx.user` is always there. */
  handler: Callback<
    (cx: [U] extends [true] ? C & { readonly user: User } : C, args: Received<A>) => NoInfer<R>
  >;
}

/** A command or query that takes `I` and returns `R`. */
export interface ModuleFunction<Kind = string, I = unknown, R = unknown> {
  readonly kind: Kind;
  readonly args: AnyType<I>;
  readonly returns: AnyType<R>;
  /** The JSON of a call: `"name"`, `{"name":{"field":5}}` or `{"name":5}`. */
  readonly form: "none" | "fields" | "value";
  /** The number of fields that a client must send. */
  readonly requiredFields: number;
  /** The argument that selects the partition. */
  readonly key: KeyField | undefined;
  /** True if the user's id selects the partition. `key` is then undefined. */
  readonly isKeyedByUser: boolean;
  /** The name of the collection in the option `idOf`. It is `null` or undefined if the option is. */
  readonly idOf: IdOf;
  readonly definition: Omit<FunctionDefinition<never, never, unknown>, "args" | "returns">;
}

/** The option `key` of a function whose partition key is the user's id. */
const USER_KEY = "cx.user.id";

/** The result type of a function without `returns`. */
const noResult = new Type<undefined>({
  read: () => undefined,
  write: (value) => (value === undefined ? null : mismatch("no result, because `returns` is missing", value)),
  schema: () => ({ type: "null" }),
  // The shape describes this type to the runtime's C code, which converts JSON faster. It says: write `undefined` as
  // `null`, and leave any other value to `write`.
  shape: [Kind.maybe, OTHER, undefined],
});

/** Checks a definition, and builds the function. `command` and `query` share this. */
function declared<Kind, C, A extends Args, R, U extends boolean>(
  kind: Kind,
  definition: FunctionDefinition<C, A, R, U>,
) {
  if (definition.public && (kind !== "query" || definition.allow || definition.usersOnly)) {
    throw new TypeError(
      "`public` opens a query to everybody: it is not for commands, and excludes `allow` and `usersOnly`",
    );
  }
  if (definition.usersOnly && !definition.allow) {
    throw new TypeError(
      "`usersOnly` needs `allow`, which says which users may call; `allow: () => true` admits everybody who can sign in",
    );
  }
  const { args = {}, returns = noResult } = definition;
  const fields = args instanceof Type ? undefined : Object.values<AnyType>(args);
  const type = args instanceof Type ? args : object(args);
  // If an argument has the name `cx`, the key is an ordinary field path into that argument.
  const isKeyedByUser = definition.key === USER_KEY && !type.fields?.has("cx");
  if (isKeyedByUser && !definition.usersOnly) {
    throw new TypeError(`the key "${USER_KEY}" needs \`usersOnly: true\`, because a client has no such id`);
  }
  return {
    kind,
    args: type,
    key: isKeyedByUser ? undefined : keyField(type, definition.key),
    isKeyedByUser,
    idOf: readIdOf(definition.idOf, definition.key !== undefined && !isKeyedByUser),
    returns,
    form: formOf(fields),
    requiredFields: fields?.filter((field) => field.presence === "required").length ?? 0,
    definition,
  } as ModuleFunction<Kind, Sent<A>, R>;
}

/** `fields` is undefined if the argument is a single type. */
function formOf(fields: AnyType[] | undefined): ModuleFunction["form"] {
  if (fields === undefined) return "value";
  return fields.length === 0 ? "none" : "fields";
}

// `R extends Exact` excludes no type. It only keeps TypeScript from widening a result such as `"open"` to `string`.
/** Declares a command. It changes everything or nothing, and takes effect once. */
export function command<A extends Args = NoArgs, R extends Exact = NoResult, U extends boolean = false>(
  definition: FunctionDefinition<Context, A, R, U> & { public?: never },
): NoInfer<ModuleFunction<"command", Sent<A>, R>> {
  return declared("command" as const, definition);
}

/** Declares a query. It can only read, and clients can follow its answer live. */
export function query<A extends Args = NoArgs, R extends Exact = NoResult, U extends boolean = false>(
  definition: FunctionDefinition<ReadContext, A, R, U>,
): NoInfer<ModuleFunction<"query", Sent<A>, R>> {
  return declared("query" as const, definition);
}

export function isOpenToUsers({ definition }: ModuleFunction): boolean {
  return Boolean(definition.allow || definition.public);
}
