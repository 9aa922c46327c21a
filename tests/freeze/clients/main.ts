// A program for the generated client of the module depot (../project/src/module.ts).
//
// Each release keeps a copy, which must still work with later nodes and clients. The argument is the URL of a node of
// `quorate dev`, which accepts the token `dev:ID` for a test user.

import { Depot, NoParcelError, type Parcel, QuorateError } from "./depot";

function check(condition: boolean, what: string): void {
  if (!condition) throw new Error(what);
}

async function main(): Promise<void> {
  const urls = process.argv.slice(2);
  const owner = `ts-${Date.now()}`;
  const [client, user] = [new Depot(urls), new Depot(urls, { token: () => `dev:${owner}` })];

  // The user has no parcel yet, so the query fails. The command `deliver` is not open to users at all.
  const refusal = await user.query.parcels({ owner }).catch((error: unknown) => error);
  check(refusal instanceof NoParcelError && refusal.fields.owner === owner, "a named error");
  const forbidden = await user.deliver(1).catch((error: unknown) => error);
  check(forbidden instanceof QuorateError && forbidden.type === "forbidden", "a closed command");
  check(forbidden instanceof QuorateError && forbidden.applied === "no", "nothing is applied");

  // Both calls have the same idempotency key, so they create only one parcel.
  const id = await user.sendParcel({}, { key: owner });
  check(id === (await user.sendParcel({}, { key: owner })), "a repeat");
  // A page holds one parcel. So the loop sends a second one, and ends when the live query shows a next page.
  for await (const page of user.live.parcels({ owner })) {
    const [parcel]: Parcel[] = page.items;
    // The module gives each parcel these values, in `parcelOf`.
    check(parcel?.large[1] === 2n ** 64n - 1n && parcel.size === "letter", "exact values");
    check(parcel?.due.getTime() === 2 ** 41, "a date");
    if (page.next !== null) break;
    await user.sendParcel({});
  }

  const job: bigint = await client.deliver(3);
  check((await client.query.job(job))?.state === "waiting", "a job");

  // The user's two parcels have the ids `id` and `id + 1`, so these begin at `id + 2`.
  const ids = await Promise.all([1, 2, 3, 4, 5].map(() => client.sendParcel({})));
  check(
    ids.every((next, index) => next === id + 2 + index),
    "commands in the order of their calls",
  );
  const visitor = new Depot(urls, { token: () => null });
  check((await visitor.query.stock(owner)) === 0, "a visitor");

  // A session begins only with `requests()`, so this one has no deadline yet.
  const noDeadline = await client
    .session()
    .sessionDeadline()
    .catch((error: unknown) => error);
  check(noDeadline instanceof QuorateError && noDeadline.type === "no-session", "a deadline without a session");

  // This client sends each call to the partition that owns its partition key. Here there is only one partition.
  const routed = new Depot({ partitions: [urls] });
  // `label` submits a job, and returns its id. Run a worker until that job is done.
  const print = await routed.label({ shelf: owner });
  const stop = new AbortController();
  const working = routed.work.prints(
    async ({ label }, attempt) => {
      const deadline = await attempt.deadline();
      check(!deadline.hasPassed() && !deadline.signal.aborted, "the deadline of a job");
      return { pages: label };
    },
    { signal: stop.signal },
  );
  for await (const isPrinted of routed.partitionOf(owner).live.isPrinted(print)) if (isPrinted) break;
  stop.abort();
  await working;
}

main();
