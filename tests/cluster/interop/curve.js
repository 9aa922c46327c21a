// Sends messages through a CLIENT socket of libzmq with CURVE encryption. The server in curve.rs echoes them.
// Arguments: the endpoint, the server's public key, and the client's public and secret key.
const assert = require("node:assert");
const { Client } = require("zeromq/draft");

async function main(endpoint, curveServerKey, curvePublicKey, curveSecretKey) {
  const keys = { curveServerKey, curvePublicKey, curveSecretKey };
  const socket = new Client({ receiveTimeout: 60000, linger: 0, ...keys });
  socket.connect(endpoint);
  for (const length of [0, 1, 300, 100000]) {
    const payload = Buffer.alloc(length, length % 256);
    await socket.send(payload);
    const [answer] = await socket.receive();
    assert(payload.equals(answer), `${length}`);
  }
  socket.close();
}

main(...process.argv.slice(2)).catch((error) => {
  console.error(error);
  process.exit(1);
});
