// The type with which tsc checks the result of a conversion in a migration.
//
// A finished migration stays in the source while the types of its collections gain fields. So its result may leave out
// fields with a default, like that of a row upgrade. tsc knows the required fields only at the top of a declared object.
// If any other one is missing, the write fails, and with it the trial of the migration.

import type { RequiredBy } from "../../types/object.ts";

/** A new value for `Collection`, whose values have the type `V`. */
export type Converted<V, Collection> = V | Sparse<V, RequiredBy<Collection>>;

/** `V`, whose objects may lack each field except `Required`. */
type Sparse<V, Required = never> = V extends Uint8Array
  ? V
  : V extends (infer Item)[]
    ? Item[] extends V
      ? Sparse<Item>[]
      : { [At in keyof V]: Sparse<V[At]> }
    : V extends object
      ? { [Name in keyof V]?: Sparse<V[Name]> } & { [Name in keyof V & Required]: Sparse<V[Name]> }
      : V;
