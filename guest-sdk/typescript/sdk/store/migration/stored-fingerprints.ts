// Lists the parts that decide how each collection and index interprets its rows. The build hashes them, with all that
// they reach, to a *fingerprint* (runtime/fingerprints.mjs). A deployment skips the rows if it has not changed.
//
// A migration or a row upgrade has an *outline*: a fingerprint of only its own code (host/upgrade/src/unrun.rs).

import { formulaRequests } from "../../isolation.ts";
import { registry } from "../../registry.ts";
import { fit } from "../../types/fit.ts";
import { mismatch } from "../../types/mismatch.ts";
import type { AnyType } from "../../types/type.ts";
import type { Stored } from "./stored.ts";

const FINGERPRINT_BYTES = 16;

/** The build writes the fingerprints here, in the order of `registry.stored`, and then of `outlined`. Zeros stand for none. */
let fingerprints = new Uint8Array();
/** The functions of the migrations and row upgrades. */
let outlined: unknown[] = [];

/** Returns the field `fingerprints` of the registration. */
export function requestFingerprints(migrations: { migrate: unknown }[]): [Uint8Array, ...unknown[]] {
  // All types reach this state, in which top-level code has left traces of unrelated conversions.
  fit.distance = 0;
  mismatch("", undefined);

  // An index also covers its table, which decodes the rows for it.
  const partsByName = new Map<string, unknown>();
  const subjects: unknown[] = registry.stored.map((stored) => {
    const { name, kind, index } = stored;
    const parts = [partsOf(stored), index && partsByName.get(index.table)];
    if (kind !== "timers") partsByName.set(name, parts);
    return parts;
  });
  const upgrades = registry.stored.flatMap(({ versions }) => versions?.upgrades ?? []);
  outlined = [...migrations.map(({ migrate }) => migrate), ...upgrades.map(({ forward }) => forward)];
  subjects.push(...outlined.map((conversion) => ["outline", conversion]), ...formulaRequests);
  fingerprints = new Uint8Array(subjects.length * FINGERPRINT_BYTES);
  return [fingerprints, ...subjects];
}

/** Returns the fingerprint at this position, if there is one. */
export function fingerprintAt(position: number): string | undefined {
  const bytes = fingerprints.subarray(position * FINGERPRINT_BYTES, (position + 1) * FINGERPRINT_BYTES);
  // The runtime has `toHex`, but ES2024 does not.
  const hex = (bytes as unknown as { toHex(): string }).toHex();
  return /[^0]/.test(hex) ? hex : undefined;
}

export function outlineOf(conversion: unknown): string | undefined {
  return fingerprintAt(registry.stored.length + outlined.indexOf(conversion));
}

function partsOf({ name, kind, key, value, result, versions, index, entryRules }: Stored): unknown[] {
  const upgrades = versions?.upgrades.map(({ version, oldType, forward }) => [
    version,
    codecOf(oldType),
    forward,
  ]);
  const types = [key.key, key.shape, codecOf(value), codecOf(result)];
  return [name, kind, types, versions?.oldest, upgrades, index?.unique, entryRules];
}

/** Leaves out the schema, so that a description of the type can change. */
function codecOf(type: AnyType | undefined): unknown {
  return type && [type.read, type.write, type.shape, type.hasNull, type.hasUndefined];
}
