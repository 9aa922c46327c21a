// Gives all steps of a migration one time, one log index and one sequence of random numbers, as if they were one call
// (guest-sdk/src/context/carryover.rs has the reasons).

import { type Bytes, host } from "../../runtime.ts";

/** The length of a result of `host.swapOrigin`, and of the state of the random generator at its end. */
const ORIGIN_BYTES = 32;
const RANDOM_BYTES = 16;

export const CARRYOVER_BYTES = 2 * ORIGIN_BYTES;

/** The values that each step of a migration takes over from the previous one. */
export class Carryover {
  /** The state with which the author's function begins. */
  #function: Bytes;
  /** The state with which the next row begins. */
  #conversions: Bytes;

  /** Gives the call the values at the start of `saved`. The first step has none. */
  constructor(saved: Bytes | undefined) {
    if (saved === undefined) {
      const seed = host.randomBytes(RANDOM_BYTES);
      this.#function = host.swapOrigin();
      this.#conversions = this.#function.slice(0, -RANDOM_BYTES) + seed;
    } else {
      this.#function = saved.slice(0, ORIGIN_BYTES);
      this.#conversions = saved.slice(ORIGIN_BYTES, CARRYOVER_BYTES);
      host.swapOrigin(this.#function);
    }
  }

  /** Runs the work of a conversion with the random generator of the conversions. */
  convert<T>(work: () => T): T {
    const ofFunction = host.swapOrigin(this.#conversions);
    try {
      return work();
    } finally {
      this.#conversions = host.swapOrigin(ofFunction);
    }
  }

  /** Lets the next call of the author's function draw new numbers, because this one has returned. */
  endFunction(): void {
    this.#function = host.swapOrigin();
  }

  save(): Bytes {
    return this.#function + this.#conversions;
  }
}
