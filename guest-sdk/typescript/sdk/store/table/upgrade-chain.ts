// The types with which tsc checks the results of a table's row upgrades.
//
// A result must fit the next upgrade, or the table if there is none. A call of `upgrade` cannot know whether another
// one follows. So if its result does not fit the table, it returns a type that can only continue the declaration.

import type { RequiredBy, RequiredFields } from "../../types/object.ts";
import type { AnyType, Callback, Exact, KeyType } from "../../types/type.ts";
import type { Searchable, SearchMethods, TextField } from "../search.ts";
import type { IndexOptions, UpgradeOptions } from "../table.ts";
import type { TotalsMethods, TotalsOption } from "./index-totals.ts";
import type { Index } from "./table-index.ts";

/**
 * Includes `true` if a value of the type `A` may be written as a `B`. This allows more than an assignment: a field with
 * a default may be absent, and tsc widens `"open"` to `string`. `Depth` ends the check of a recursive type.
 */
type Overlaps<A, B, Depth extends unknown[] = []> = Depth["length"] extends 5
  ? true
  : [A] extends [B | null | undefined]
    ? true
    : B extends A
      ? true
      : A extends readonly (infer Item)[]
        ? B extends (infer Wanted)[]
          ? Overlaps<Item, Wanted, [...Depth, 0]>
          : false
        : A extends B
          ? true
          : [A, B, Conflicts<A, B, [...Depth, 0]>] extends [object, object, never]
            ? true
            : false;

/** The names of the fields whose types in `A` and `B` exclude each other. */
type Conflicts<
  A,
  B,
  Depth extends unknown[],
  Name = string extends keyof A ? never : keyof A,
> = Name extends keyof A & keyof B ? (true extends Overlaps<A[Name], B[Name], Depth> ? never : Name) : never;

type FieldsOf<Row> = unknown extends Row ? string : Row extends unknown ? keyof Row : never;

/**
 * `Then` if `Result` may be written as a `Row` with the fields `Required`. In generic code, tsc cannot decide that. It
 * then takes `string` for the verdict, and so `Then`, where a plain conditional type would become a useless union.
 */
type IfFits<Result, Row, Required, Then, Else> = (Record<string, Then> & { wrong: Else })[Verdict<
  Result,
  Row,
  Required
>];

type Verdict<Result, Row, Required> = [true, Required] extends [Overlaps<Result, Row>, FieldsOf<Result>]
  ? string
  : "wrong";

declare global {
  /** The check needs all upgrades in one chain of calls, which older projects may lack. So a project opts in. */
  interface QuorateChecks {}
}

/** The table `Rows`, after an upgrade that returns `Result`. */
export type Upgraded<Result, Rows, K, V> = QuorateChecks extends { upgrades: true }
  ? IfFits<Result, V, RequiredBy<Rows>, Rows, UpgradeReturnsWrongRow<Result, Rows, K, V>>
  : Rows;

/** A table whose last upgrade returns `Result` instead of its row `V`. Correct that upgrade, or add the next one. */
export interface UpgradeReturnsWrongRow<Result, Rows, K, V> {
  upgrade<Old, New, Required = never>(
    version: number,
    old: AnyType<Old> & RequiredFields<Required>,
    toNew: (old: Old) => New,
    options?: UpgradeOptions<Old, New>,
  ): IfFits<Result, Old, Required, Upgraded<New, Rows, K, V>, this>;
  index: AddIndex<Result, Rows, K, V, "one">;
  indexEach: AddSearchableIndex<Result, Rows, K, V> & AddIndex<Result, Rows, K, V, "each">;
  rowsPerStep(rows: number): this;
}

/** `Table.index` and `Table.indexEach`, between two upgrades. */
type AddIndex<Result, Rows, K, V, Count extends "one" | "each"> = <
  Name extends string,
  F extends Exact,
  const T extends TotalsOption<V> | undefined = TotalsOption<V> | undefined,
>(
  property: Name,
  type: KeyType<F>,
  field: Callback<(row: V) => { one: NoInfer<F>; each: readonly NoInfer<F>[] }[Count] | null | undefined>,
  options?: IndexOptions & { totals?: T },
) => UpgradeReturnsWrongRow<
  Result,
  Rows & { readonly [_ in Name]: Index<F, K, V> & TotalsMethods<F, T> },
  K,
  V
>;

/** As `AddIndex`, for a function from `searchable`. */
type AddSearchableIndex<Result, Rows, K, V> = <
  Name extends string,
  F extends TextField,
  const T extends TotalsOption<V> | undefined = TotalsOption<V> | undefined,
>(
  property: Name,
  type: KeyType<F>,
  fields: Searchable<V, NoInfer<F>>,
  options?: IndexOptions & { totals?: T },
) => UpgradeReturnsWrongRow<
  Result,
  Rows & { readonly [_ in Name]: Index<F, K, V> & TotalsMethods<F, T> & SearchMethods<F, K, V> },
  K,
  V
>;
