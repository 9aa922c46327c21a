// A value of one of several types. It belongs to the variant that keeps the most of it.

import { DROPPED, fit } from "./fit.ts";
import { BAD, type Bad, lastMismatch, type Mismatch, mismatch, restore } from "./mismatch.ts";
import { hasFields } from "./object.ts";
import { OTHER, unionShape } from "./shape.ts";
import { type AnyType, type Infer, reparsed, Type } from "./type.ts";

interface Choice {
  variant: AnyType;
  converted: unknown;
  distance: number;
}

export function union<D extends AnyType[]>(variants: D): Type<Infer<D[number]>> {
  const shape = unionShape(variants.map((variant) => variant.shape));
  const mayOverlap = shape === OTHER;

  const choose = (direction: "read" | "write", value: unknown): Choice | undefined => {
    const { isComparing, distance } = fit;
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
      fit.isComparing = isComparing;
      fit.distance = distance + (best?.distance ?? 0);
    }
    if (!best) return void explain(mismatches, value);
    if (best.distance < DROPPED || !fit.isStoring || direction === "read") return best;
    // The dropped field may belong to the variant that was meant.
    const meant = mayOverlap && mismatches.find(({ path, isTag }) => path !== "" && !isTag);
    if (meant) return void restore(meant);
    return mismatches.length + 1 === variants.length
      ? best
      : void mismatch("the fields of one variant", value);
  };

  const read = (json: unknown) => {
    const choice = choose("read", json);
    return choice ? (choice.converted as Infer<D[number]>) : BAD;
  };

  /** JSON does not name the variant, so another one may read it, as `t.string()` reads that of `t.bytes()`. */
  const readsBack = ({ variant, converted }: Choice) => {
    const json = reparsed(converted);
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
  if (one instanceof Uint8Array) return other instanceof Uint8Array;
  const names = Object.keys({ ...one, ...other });
  return names.every((name) => isSame(Reflect.get(one, name), Reflect.get(other, name)));
}

/** The objects that know all fields come first. They are the likely ones, and win against a record. */
function inOrderOfFit(variants: AnyType[], value: object): AnyType[] {
  const names = Object.keys(value);
  const fitting = [];
  const others = [];
  for (const variant of variants) {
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
  const meant = inner.find(({ isTag }) => !isTag);
  if (meant) return restore(meant);
  const first = inner[0];
  const alike = mismatches.filter(({ path }) => path === (first?.path ?? ""));
  const expected = [...new Set(alike.map((it) => it.expected))].join(" or ");
  return first ? restore({ ...first, expected }) : mismatch(expected, value);
}
