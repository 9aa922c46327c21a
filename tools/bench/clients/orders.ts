// Makes the calls of a wholesaler in the mix of TPC-C, for the programs of `quorate-bench compare --parts wholesale`.
// ../wholesale/module.ts describes the application.
//
// The arguments are ADDRESS WORK IN_FLIGHT WAREHOUSES.

import { deepStrictEqual } from "node:assert";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { argv, exit } from "node:process";
import { repeat } from "./loops.ts";

const DISTRICTS = 10;
const CUSTOMERS = 300;
const LAST_NAMES = 100;
const ITEMS = 10_000;
/** All systems must give the same answers to this many calls, which follow the filling one after the other. */
const COMPARED_CALLS = 500;

export interface District {
  warehouse: number;
  district: number;
}

/** Selects a customer by `last` name, or else by number. */
export interface WhichCustomer extends District {
  customer: number;
  last: string | null;
}

export interface Wanted {
  item: number;
  quantity: number;
}

export interface Line extends Wanted {
  amount: number;
  label: string;
  delivered?: unknown;
}

export interface Sums {
  paid: number;
  orders: number;
}

export interface Wholesaler {
  /** Adds a tenth of the items. The parts count from 0. */
  fillStock(args: { warehouse: number; part: number }): Promise<unknown>;
  fillDistrict(args: District): Promise<unknown>;
  /** Fails with "no such item" for an unknown item. */
  newOrder(args: District & { customer: number; wanted: Wanted[] }): Promise<number>;
  payment(args: WhichCustomer & { amount: number }): Promise<number>;
  delivery(args: { warehouse: number; carrier: number }): Promise<number>;
  orderStatus(args: WhichCustomer): Promise<Line[]>;
  stockLevel(args: District & { threshold: number }): Promise<number>;
  sums(): Promise<Sums>;
}

/** Makes random calls, and adds up those that were acknowledged. The same seed gives the same calls. */
class Clerk {
  readonly acknowledged: Sums = { paid: 0, orders: 0 };
  private readonly wholesaler: Wholesaler;
  private readonly warehouses: number;
  private state: number;

  constructor(wholesaler: Wholesaler, warehouses: number, seed: number) {
    this.wholesaler = wholesaler;
    this.warehouses = warehouses;
    this.state = seed;
  }

  /** Makes one call, and returns the parts of its answer that do not depend on the time. */
  async call(): Promise<unknown> {
    const percent = this.between(1, 100);
    if (percent <= 45) return this.order();
    if (percent <= 88) return this.pay();
    if (percent <= 92) {
      return this.wholesaler.delivery({ warehouse: this.district().warehouse, carrier: this.between(1, 10) });
    }
    if (percent <= 96) {
      const lines = await this.wholesaler.orderStatus(this.whichCustomer());
      return lines.map(({ item, quantity, amount, label, delivered }) => [item, quantity, amount, label, !!delivered]);
    }
    return this.wholesaler.stockLevel({ ...this.district(), threshold: this.between(10, 20) });
  }

  private async order(): Promise<unknown> {
    const drawWanted = () => ({ item: this.skewed(1023, ITEMS), quantity: this.between(1, 10) });
    // In the order of the items, the locks of PostgreSQL cannot deadlock.
    const wanted = Array.from({ length: this.between(5, 15) }, drawWanted).sort((a, b) => a.item - b.item);
    const isMistaken = this.between(1, 100) === 1;
    if (isMistaken) wanted.push({ item: ITEMS + 1, quantity: 1 });
    try {
      const total = await this.wholesaler.newOrder({ ...this.district(), customer: this.customer(), wanted });
      this.acknowledged.orders++;
      return total;
    } catch (error) {
      if (isMistaken && String(error).includes("no such item")) return "refused";
      throw error;
    }
  }

  private async pay(): Promise<number> {
    const amount = this.between(100, 500_000);
    const balance = await this.wholesaler.payment({ ...this.whichCustomer(), amount });
    this.acknowledged.paid += amount;
    return balance;
  }

  private district(): District {
    return { warehouse: this.between(1, this.warehouses), district: this.between(1, DISTRICTS) };
  }

  private customer(): number {
    return this.skewed(127, CUSTOMERS);
  }

  private whichCustomer(): WhichCustomer {
    const last = this.between(1, 100) <= 60 ? `last${this.between(0, LAST_NAMES - 1)}` : null;
    return { ...this.district(), customer: this.customer(), last };
  }

  /** Draws from 1 to `max`. As in TPC-C, numbers in which the bits of `mask` are set come more often. */
  private skewed(mask: number, max: number): number {
    return 1 + ((this.between(0, mask) | this.between(1, max)) % max);
  }

  /** Draws an integer with Lehmer's generator. Both limits are included. */
  private between(min: number, max: number): number {
    this.state = (this.state * 48_271) % (2 ** 31 - 1);
    return min + (this.state % (max - min + 1));
  }
}

async function fill(wholesaler: Wholesaler, warehouses: number): Promise<void> {
  for (let warehouse = 1; warehouse <= warehouses; warehouse++) {
    for (let district = 1; district <= DISTRICTS; district++) {
      const stock = wholesaler.fillStock({ warehouse, part: district - 1 });
      await Promise.all([stock, wholesaler.fillDistrict({ warehouse, district })]);
    }
  }
}

/** The first system of a run writes its answers to a file, and the others must give the same. */
async function compareAnswers(clerk: Clerk, warehouses: number): Promise<void> {
  const answers = [];
  for (let n = 0; n < COMPARED_CALLS; n++) answers.push(await clerk.call());
  const file = new URL(`../wholesale/target/answers-${warehouses}.json`, import.meta.url);
  if (!existsSync(file)) writeFileSync(file, JSON.stringify(answers));
  deepStrictEqual(answers, JSON.parse(readFileSync(file, "utf8")));
}

/**
 * Does the work that the arguments name, and exits. `fill` fills the tables, calls `afterFilling`, and compares the
 * answers. `wholesale` runs until stdin closes. Both fail unless the stored sums have grown by the acknowledged calls.
 */
export async function run(wholesaler: Wholesaler, afterFilling?: () => Promise<unknown>): Promise<never> {
  const [, work, inFlight, size] = argv.slice(2);
  const warehouses = Number(size);
  const isFilling = work === "fill";
  if (isFilling) {
    await fill(wholesaler, warehouses);
    await afterFilling?.();
  }

  const before = await wholesaler.sums();
  const clerk = new Clerk(wholesaler, warehouses, isFilling ? 1 : 1 + Number(inFlight));
  if (isFilling) await compareAnswers(clerk, warehouses);
  else await repeat(Number(inFlight), () => clerk.call());
  const after = await wholesaler.sums();
  deepStrictEqual({ paid: after.paid - before.paid, orders: after.orders - before.orders }, clerk.acknowledged);
  exit();
}
