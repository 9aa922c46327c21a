// Amounts are whole cents in a `bigint`, so that nothing is ever rounded.

const FORMAT = new Intl.NumberFormat(undefined, { style: "currency", currency: "EUR" });

export function formatCents(cents: bigint): string {
  const decimal = `${cents / 100n}.${String(cents % 100n).padStart(2, "0")}`;
  // `format` takes a decimal string exactly, whereas a `number` could round it.
  return FORMAT.format(decimal as `${number}`);
}

/** Reads an amount such as `12`, `12.5` or `12,50`. */
export function parseCents(text: string): bigint {
  const [, whole, fraction = ""] = /^(\d{1,15})(?:[.,](\d{1,2}))?$/.exec(text.trim()) ?? [];
  const cents = whole === undefined ? 0n : BigInt(whole + fraction.padEnd(2, "0"));
  if (cents === 0n) throw new Error("Enter an amount such as 12.50.");
  return cents;
}
