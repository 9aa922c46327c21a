// Sends commands until the file `stop` exists, and prints a line for each. world.js has the arguments and the checks.

const { existsSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Journal } = require("./client.js");
const { seeded } = require("./relay.js");

const [name, seed, ...urls] = process.argv.slice(2);
const random = seeded(Number(seed));
const choose = (values) => values[Math.floor(random() * values.length)];

let user = "ann";
let tokens = 0;
function token() {
  const present = `dev:${user}?renewal=${Math.floor(tokens++ / 8)}`;
  if (random() < 0.2) user = choose(["ann", "bob"]);
  return present;
}

const journal = new Journal(urls, { token, ordered: name !== "unordered" });

async function write(number) {
  const record = { name, number, user };
  const options = { timeout: choose([400, 1200, 60_000, 300_000]) };
  if (random() < 0.1) options.signal = AbortSignal.timeout(choose([1, 20, 200]));
  const end = await journal.note(`${name} ${number}`, options).then(
    (response) => ({ applied: "yes", response }),
    ({ type, applied, message }) => ({ type, applied, message }),
  );
  console.log(JSON.stringify({ ...record, ...end }));
}

async function main() {
  for (let number = 0; !existsSync("stop"); await sleep(100 * random())) {
    await Promise.all(Array.from({ length: choose([1, 1, 2, 6]) }, () => write(number++)));
  }
}
main();
