// Plays the sender of webhooks. webhooks.rs puts the manual's server and a generated client beside this file.

import { deepStrictEqual as same } from "node:assert";
import { createHmac } from "node:crypto";
import Bank from "./client.ts";
import "./webhook.ts";

const bank = new Bank(process.env.QUORATE_URL);
const balance = async () => (await bank.query.account({ name: "Åsa" }))?.cents;
// The spaces would be lost if the server checked the JSON after parsing it. The time is as Go writes it.
const payment = (cents) => `{ "account": "Åsa", "cents": ${cents}, "at": "2026-03-01T09:30:00.123456789Z" }`;

/** Signs `signedBody`, sends `body`, and returns the status. */
async function deliver(id, body, { signedBody = body, secret = "secret", age = 0 } = {}) {
  const time = Math.floor(Date.now() / 1000) - age;
  const signature = createHmac("sha256", secret).update(`${id}.${time}.${signedBody}`).digest("base64");
  const headers = { "webhook-id": id, "webhook-timestamp": time, "webhook-signature": `v1,old v1,${signature}` };
  return (await fetch(`http://127.0.0.1:${process.env.WEBHOOK_PORT}`, { method: "POST", headers, body })).status;
}

// A repeat, and ten deliveries at once.
same([await deliver("a", payment(5)), await deliver("a", payment(5)), await balance()], [204, 204, 5n]);
same(await Promise.all(Array.from({ length: 10 }, () => deliver("b", payment(10)))), Array(10).fill(204));
same(await balance(), 15n);

// Forged, old and large deliveries.
for (const wrong of [{ secret: "guess" }, { signedBody: payment(1) }, { age: 400 }, { age: -400 }]) {
  same(await deliver("c", payment(100), wrong), 401);
}
same(await deliver("c", payment(100).padEnd(70_000)), 413);

// A failed command does not use up the id of its event.
same([await deliver("c", payment(-1)), await balance()], [500, 15n]);
same(await deliver("c", payment("9007199254740993")), 400);
same([await deliver("c", payment(100)), await balance()], [204, 115n]);
process.exit();
