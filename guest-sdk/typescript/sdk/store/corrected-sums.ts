// Keeps each summed item equal to the sum of its rows when an operator corrects a row or the item
// (as guest-sdk/src/store/corrected_sums.rs does).

import { Refusal, refusalOf } from "../errors.ts";
import { partitioning } from "../place.ts";
import { registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import type { OwnedKeys } from "../split/declarations.ts";
import { callPurely } from "../split/owners.ts";
import { cursor } from "./cursor.ts";
import { put } from "./store.ts";

/** Runs after the correction of a stored key in the collection `name`, whose value was `old`. */
export function keepSums(name: string, key: Bytes, old: Bytes | undefined): void {
  if (!partitioning.hasStrictKeys) return;
  if (isSummed(name)) checkSum(name);
  const rows = allRows().find((rows) => rows.name === name);
  if (!rows) return;
  for (const item of Object.keys(rows.addsTo ?? {}).filter(isSummed)) {
    let oldAmount = 0n;
    // The amount of an unreadable row is unknown, so the item stays. The operator can correct it afterwards.
    const isUnreadable = refusalOf(() => {
      oldAmount = amountOf(rows, item, key, old);
    });
    if (!isUnreadable) add(item, amountOf(rows, item, key, host.get(key)) - oldAmount);
  }
}

function add(item: string, difference: bigint): void {
  if (difference === 0n) return;
  const key = `${item}\0`;
  const sum = `${storedSum(item) + difference}`;
  const collection = registry.collections.find(({ name }) => name === item);
  if (refusalOf(() => collection?.checkEntry(key, sum))) {
    throw new Refusal(Refusal.FORBIDDEN, `the row adds to ${item}, which cannot become ${sum}`);
  }
  put(key, sum);
}

function checkSum(item: string): void {
  let sum = 0n;
  for (const rows of allRows()) {
    if (!Object.hasOwn(rows.addsTo ?? {}, item)) continue;
    const next = cursor(rows.keys.prefix, rows.keys.end);
    for (let entry = next(); entry; entry = next()) sum += amountOf(rows, item, entry[0], entry[1]);
  }
  if (sum === storedSum(item)) return;
  const text = `${item} is the sum of its rows, which is ${sum}: correct a row, and ${item} follows`;
  throw new Refusal(Refusal.FORBIDDEN, text);
}

function amountOf({ keys, values, addsTo }: OwnedKeys, item: string, key: Bytes, value?: Bytes): bigint {
  const amount = addsTo?.[item];
  if (value === undefined || !amount) return 0n;
  return BigInt(callPurely(amount, keys.decode(key), values?.decode(value)) as number | bigint);
}

const storedSum = (item: string) => BigInt(host.get(`${item}\0`) ?? 0);
const allRows = () => registry.owned.filter((owned): owned is OwnedKeys => owned.kind === "rows");
const isSummed = (item: string) =>
  registry.owned.some(({ name, rule }) => name === item && rule === "summed");
