// Prints each event of the module ticker, and the error that ends the loop. feeds.rs checks these lines.
//
// The arguments are an unused word, the position after which to begin (or nothing), and the URLs of the nodes.

import { Ticker } from "./client";

async function main(): Promise<void> {
  const [, start, ...urls] = process.argv.slice(2);
  const ticks = new Ticker(urls).follow.ticks({ after: start || undefined });
  for await (const { position, event } of ticks) console.log(`${position} ${event.number}`);
}
main().catch((error) => console.log(`error ${error.type}`));
