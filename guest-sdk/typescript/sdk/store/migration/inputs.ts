// Lists the *inputs* of a migration: the collections that it converts, with the types that it expects there (specified
// in host/upgrade/src/description.rs). The host makes up such rows, to see whether a migration has changed.

import { type Bytes, host } from "../../runtime.ts";
import type { AnyType, KeyType } from "../../types/type.ts";
import { keyFields, storedValue } from "./stored-type.ts";

/** A collection that is only renamed or deleted has no types. */
type Input = { name: string } | { name: string; key: KeyType<unknown>; value: AnyType; version?: number };

/** Is defined only while the host asks. */
let inputs: Input[] | undefined;

export function noteInput(input: Input): void {
  inputs?.push(input);
}

/** Runs the first step of a migration, and returns the JSON of its inputs. */
export function describeInputs(runStep: () => unknown): Bytes {
  const noted: Input[] = [];
  inputs = noted;
  try {
    runStep();
  } catch {
    // The data is empty, so the function may well fail after its conversions.
  }
  inputs = undefined;
  return host.toUtf8(JSON.stringify(noted.map(describe)));
}

function describe(input: Input): object {
  if (!("value" in input)) return { name: input.name, kind: "unread" };
  const { name, key, value, version } = input;
  return { name, kind: "map", codec: "json", key: keyFields(key), version, ...storedValue(value) };
}
