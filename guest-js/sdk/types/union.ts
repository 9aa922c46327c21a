// A value of one of several types.

import { BAD, type Bad, lastMismatch, type Mismatch, mismatch, restore } from "./mismatch.ts";
import { isObject } from "./object.ts";
import { unionShape } from "./shape.ts";
import { type AnyType, type Infer, Type } from "./type.ts";

export function union<D extends AnyType[]>(variants: D): Type<Infer<D[number]>> {
  const converter = (direction: "read" | "write") => (value: unknown) => {
    const mismatches = [];
    for (const variant of isObject(value) ? inOrderOfFit(variants, value) : variants) {
      const converted = variant[direction](value);
      if (converted !== BAD) return converted as Infer<D[number]>;
      mismatches.push(lastMismatch());
    }
    return explain(mismatches, value);
  };
  return new Type({
    read: converter("read"),
    write: converter("write"),
    schema: (definitions) => ({ anyOf: variants.map((variant) => variant.schema(definitions)) }),
    shape: unionShape(variants.map((variant) => variant.shape)),
  });
}

/** An object type drops the fields that it does not know. So the variants that know all fields come first. */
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
