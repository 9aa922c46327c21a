// The type `t.union()`: a value of one of several types, its *variants*.
//
// JSON does not name the variant, and several variants may accept a value. So a union tries them, and takes the one
// that changes the value least. A write fails if the value would not read back the same.
//
// Each conversion adds up a *distance* in `fit.distance` (fit.ts). It is 0 for an exact fit, a little more for an
// inexact value, and at least `DROPPED` if the variant drops a field that it does not know.
//
// A *tag* is a field with a literal value, such as `kind: "circle"`. A *mismatch* records why a variant has refused a
// value, and at which field path. The path is empty if the value has the wrong type as a whole. A conversion that
// refuses a value returns `BAD`.

import { DROPPED, fit } from "./fit.ts";
import { BAD, type Bad, lastMismatch, type Mismatch, mismatch, NO_SUCH_FIELD, restore } from "./mismatch.ts";
import { hasFields } from "./object.ts";
import { OTHER, unionShape } from "./shape.ts";
import { type AnyType, type Infer, reparsed, Type } from "./type.ts";

/** A variant that accepts a value, with the result of its conversion. */
interface Choice {
  variant: AnyType;
  converted: unknown;
  distance: number;
}

export function union<D extends AnyType[]>(variants: D): Type<Infer<D[number]>> {
  const shape = unionShape(variants.map((variant) => variant.shape));
  // A *shape* lets the runtime's C code convert values faster (shape.ts). A union has one only if no two variants
  // accept the same value. Otherwise it gets `OTHER`, and only this library converts it.
  const mayOverlap = shape === OTHER;

  /** Returns the closest variant. If there is none, records a mismatch. */
  const choose = (direction: "read" | "write", value: unknown): Choice | undefined => {
    // This union may be inside another one, which is comparing its own variants.
    const { isComparing: wasComparing, distance: outerDistance } = fit;
    const mismatches = [];
    let best: Choice | undefined;
    fit.isComparing = true;
    try {
      for (const variant of hasFields(value) ? inOrderOfFit(variants, value) : variants) {
        fit.distance = 0;
        const converted = variant[direction](value);
        if (converted === BAD) mismatches.push(lastMismatch());
        else if (!best || fit.distance < best.distance) best = { variant, converted, distance: fit.distance };
        if (best?.distance === 0) break;
      }
    } finally {
      fit.isComparing = wasComparing;
      fit.distance = outerDistance + (best?.distance ?? 0);
    }
    if (!best) {
      explain(mismatches, value);
      return undefined;
    }
    const losesStoredField = best.distance >= DROPPED && fit.isStoring && direction === "write";
    return losesStoredField && !mayDropField(mismatches, value) ? undefined : best;
  };

  /** Returns true if the variant that drops a field is surely the intended one. Otherwise records a mismatch. */
  const mayDropField = (mismatches: Mismatch[], value: unknown): boolean => {
    // Another variant may have failed only at one wrong field that is not a tag. The author probably meant that
    // variant, so report its mistake instead of storing less.
    const intended = mayOverlap ? mismatches.find(({ path, isTag }) => path !== "" && !isTag) : undefined;
    if (intended) {
      restore(intended);
      return false;
    }
    const isOnlyMatch = mismatches.length === variants.length - 1;
    if (!isOnlyMatch) mismatch("the fields of one variant", value);
    return isOnlyMatch;
  };

  const read = (json: unknown) => {
    const choice = choose("read", json);
    return choice ? (choice.converted as Infer<D[number]>) : BAD;
  };

  /**
   * Returns true if the union reads the written JSON back as the chosen variant does. For example, `t.bytes()` writes
   * base64, which a variant `t.string()` could read back as a string.
   */
  const readsBack = ({ variant, converted }: Choice) => {
    const json = reparsed(converted);
    // These reads are only a trial, and must not count.
    const distance = fit.distance;
    const isAlone = variants.every((other) => other === variant || other.read(json) === BAD);
    const result = isAlone || isSame(read(json), variant.read(json));
    fit.distance = distance;
    return result;
  };

  return new Type({
    read,
    write(value) {
      const choice = choose("write", value);
      if (!choice) return BAD;
      if (!mayOverlap || readsBack(choice)) return choice.converted;
      return mismatch(
        "a value that no other variant of the union reads differently (give each a tag)",
        value,
      );
    },
    schema: (definitions) => ({ anyOf: variants.map((variant) => variant.schema(definitions)) }),
    shape,
    hasNull: variants.some((variant) => variant.hasNull),
    hasUndefined: variants.some((variant) => variant.hasUndefined),
  });
}

/** Compares two values that were read from the same JSON. */
function isSame(one: unknown, other: unknown): boolean {
  if (typeof one !== "object" || typeof other !== "object" || !one || !other) return one === other;
  // Two byte arrays from the same base64 have the same content.
  if (one instanceof Uint8Array) return other instanceof Uint8Array;
  const names = Object.keys({ ...one, ...other });
  return names.every((name) => isSame(Reflect.get(one, name), Reflect.get(other, name)));
}

/** Sorts the variants so that object types which know all fields of `value` come first, and win against a record. */
function inOrderOfFit(variants: AnyType[], value: object): AnyType[] {
  const names = Object.keys(value);
  const fitting = [];
  const others = [];
  for (const variant of variants) {
    // Finds the first field that the variant does not know.
    const known = variant.fieldNames;
    let at = 0;
    while (at < names.length && known?.has(names[at] as string)) at++;
    if (at === names.length) fitting.push(variant);
    else others.push(variant);
  }
  return fitting.concat(others);
}

/** Reports the mismatch inside the variant that was probably meant, or else what all variants expect. */
function explain(mismatches: Mismatch[], value: unknown): Bad {
  const inner = mismatches.filter(({ path }) => path !== "");
  const candidates = inner.filter(({ isTag }) => !isTag);
  if (candidates.length > 0) return explainCandidates(candidates, value);
  // No tag has matched, or the value has the wrong type as a whole.
  const first = inner[0];
  const alike = mismatches.filter(({ path }) => path === (first?.path ?? ""));
  const expected = [...new Set(alike.map((failure) => failure.expected))].join(" or ");
  return first ? restore({ ...first, expected }) : mismatch(expected, value);
}

/**
 * Reports the first mismatch. But if it says that a field is unknown, another variant may know that field:
 *
 * - If that variant has refused the field's value, its mismatch is reported.
 * - If it calls a different field unknown, the value mixes the fields of two variants.
 */
function explainCandidates(candidates: Mismatch[], value: unknown): Bad {
  const first = candidates[0] as Mismatch;
  if (first.expected !== NO_SUCH_FIELD) return restore(first);
  const ofKnownField = candidates.find(
    ({ path, expected }) => path === first.path && expected !== NO_SUCH_FIELD,
  );
  if (ofKnownField) return restore(ofKnownField);
  const mixesVariants = candidates.some(
    ({ path, expected }) => path !== first.path && expected === NO_SUCH_FIELD,
  );
  return mixesVariants ? mismatch("the fields of one variant", value) : restore(first);
}
