// The operator of a simulated cluster, who corrects rows and retries failed jobs as `quorate data` does.

/** Sends one step to the simulator, and throws its failure. */
type SendStep = (step: object) => Promise<unknown>;

/**
 * A key is text, as `quorate data list` shows it, or `undefined` for an item. A value is JSON text. Each method throws
 * a `Refusal` if the module refuses the correction.
 */
export class Operator {
  readonly #send: SendStep;

  constructor(send: SendStep) {
    this.#send = send;
  }

  /** Creates or replaces a row. On partitions, a new row without a declared owner needs its `partitionKey`. */
  async set(collection: string, key: string | undefined, json: string, partitionKey?: string): Promise<void> {
    await this.#correct({ action: "set", collection, key, value: json, "partition-key": partitionKey });
  }

  /** Changes the fields of a row that the JSON object has. */
  async patch(collection: string, key: string | undefined, json: string): Promise<void> {
    await this.#correct({ action: "patch", collection, key, value: json });
  }

  async delete(collection: string, key?: string): Promise<void> {
    await this.#correct({ action: "delete", collection, key });
  }

  /** Gives a failed job one more attempt. */
  async retry(jobs: string, id: bigint): Promise<void> {
    await this.#correct({ action: "retry", collection: jobs, key: `${id}` });
  }

  /** Deletes a failed job. */
  async discard(jobs: string, id: bigint): Promise<void> {
    await this.#correct({ action: "delete", collection: jobs, key: `${id}` });
  }

  /** `request` has the fields of the admin API. The simulator adds the value that the row has now. */
  #correct(request: object): Promise<unknown> {
    // The type of the request demands an idempotency key, but the simulator does not read it.
    return this.#send({ step: "correct", request: { ...request, "idempotency-key": "unused" } });
  }
}
