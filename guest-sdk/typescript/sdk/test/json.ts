// JSON with integers of any size.

/** Node.js has this function, but the types of ES2024 lack it. */
const { rawJSON } = JSON as unknown as { rawJSON(text: string): unknown };

function isLarge(value: unknown): value is number {
  return Number.isInteger(value) && !Number.isSafeInteger(value);
}

/** An integer beyond 2^53 becomes a bigint. */
export function parse(text: string): unknown {
  return JSON.parse(text, (_, value, { source = "" }: { source?: string } = {}) =>
    /^-?\d+$/.test(source) && !Number.isSafeInteger(value) ? BigInt(source) : value,
  );
}

/** Writes a bigint as an integer, and keeps -0. A large `number` gets an exponent, to tell it from a bigint. */
export function stringify(json: unknown): string {
  return JSON.stringify(json, (_, value) => {
    if (typeof value === "bigint") return rawJSON(`${value}`);
    if (Object.is(value, -0)) return rawJSON("-0.0");
    return isLarge(value) ? rawJSON(value.toExponential()) : value;
  });
}
