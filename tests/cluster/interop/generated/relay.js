// A network between clients and a node that delays bytes, and breaks connections.

const { once } = require("node:events");
const { connect, createServer } = require("node:net");

/** Returns a function like `Math.random`. */
function seeded(seed) {
  let state = (seed % 2147483646) + 1;
  return () => {
    state = (state * 48271) % 2147483647;
    return state / 2147483647;
  };
}

/** Returns the URL of a relay to `url`. For each chunk, `fate` returns its delay in milliseconds, or null to cut. */
async function relay(url, fate) {
  const { hostname, port } = new URL(url);
  const server = createServer({ noDelay: true }, (client) => {
    const node = connect({ host: hostname, port, noDelay: true });
    for (const [from, to] of [
      [client, node],
      [node, client],
    ]) {
      let queue = Promise.resolve();
      const later = (delay, action) => {
        const due = new Promise((resolve) => setTimeout(resolve, delay));
        queue = queue.then(() => due).then(action);
      };
      from.on("data", (chunk) => {
        const delay = fate();
        later(delay, () => (delay === null ? from.destroy() && to.destroy() : to.write(chunk)));
      });
      from.on("error", () => {}).on("close", () => later(0, () => to.end()));
    }
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  return `http://127.0.0.1:${server.address().port}`;
}

module.exports = { relay, seeded };

// As a program, it takes a seed and the URLs of nodes, and prints the URLs of faulty relays in one line.
if (require.main === module) {
  const [seed, ...urls] = process.argv.slice(2);
  const random = seeded(Number(seed));
  const fate = () => (random() < 0.03 ? null : 20 + 60 * random());
  Promise.all(urls.map((url) => relay(url, fate))).then((relays) => console.log(relays.join(" ")));
}
