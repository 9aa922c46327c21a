// Imitates the clients of zio-raft, on a CLIENT socket of libzmq. cluster_client.js uses this file.
//
// zio-raft is a Raft library for Scala, whose wire format is version 1 of our protocol. The library has two
// kinds of client: the one in Scala connects to the leader that a node names, and the one in TypeScript stays
// connected to one endpoint. Both send unanswered commands again.
const assert = require("node:assert");
const net = require("node:net");
const { Client } = require("zeromq/draft");
const wire = require("./wire");

// The reason in the message `SessionRejected` if the node is not the leader.
const NOT_LEADER = 1;
// The reason in the message `SessionClosed` if the node no longer leads.
const NOT_LEADER_ANYMORE = 2;
// The time that each command names as that of its creation.
const CREATED_AT = 1705680000000n;
// These three are in milliseconds.
const CONNECTION_TIMEOUT = 5000;
const REQUEST_TIMEOUT = 2000;
const KEEP_ALIVE_INTERVAL = 1000;

class ZioClient {
  // `members` has endpoints by name, and `first` is the name to start with. With `stays`, the client keeps that
  // endpoint, like zio-raft's TypeScript client. Otherwise it follows the leader.
  constructor(members, first, { stays = false } = {}) {
    Object.assign(this, { members, stays, currentMember: first });
    // Becomes "opening" while the client asks for its session, and "open" once it has it.
    this.state = "new";
    // Numbers the requests for a session. The node repeats the number, so a response to an older request is ignored.
    this.nonce = 0n;
    this.nextCommand = 0n;
    // The unanswered commands, by their id.
    this.pending = new Map();
    // Id of the last request from the module that arrived in order.
    this.received = 0n;
    // Each request from the module as `[id, key, value]`, including repeats.
    this.requests = [];
    // `[reason, leader]` for each `SessionClosed`.
    this.closings = [];
    // The calls of `until` that still wait.
    this.waiting = [];
    this.openSocket();
    this.timer = setInterval(() => this.tick(), 100);
  }

  openSocket() {
    // libzmq disconnects if the node does not answer a PING within half a second.
    this.socket = new Client({ linger: 5000, heartbeatInterval: 100, heartbeatTimeout: 500 });
    this.socket.connect(this.members[this.currentMember]);
    this.listen(this.socket).catch((error) => { console.error(error); process.exit(1); });
  }

  // Passes each message to the method for its type, such as `onSessionCreated`, until the socket is replaced.
  async listen(socket) {
    for await (const [frame] of socket) {
      if (socket !== this.socket) return;
      const { type, values } = wire.decode(frame);
      this[`on${type}`](...values);
      this.wakeWaiting();
    }
  }

  wakeWaiting() {
    const stillWaiting = [];
    for (const waiter of this.waiting) {
      if (waiter.condition()) waiter.resolve();
      else stillWaiting.push(waiter);
    }
    this.waiting = stillWaiting;
  }

  // Queues a message behind the earlier ones, because the socket allows only one send at a time.
  send(type, ...values) {
    this.sending = (this.sending ?? Promise.resolve())
      .then(() => this.socket.send(wire.encode(type, ...values)));
    return this.sending;
  }

  // Resolves once `condition` holds. It is checked after each message.
  until(condition) {
    return new Promise((resolve) => {
      if (condition()) return resolve();
      this.waiting.push({ condition, resolve });
    });
  }

  // Asks for a new session, or continues the one that the client has.
  openSession() {
    this.state = "opening";
    this.openingSince = Date.now();
    this.nonce += 1n;
    if (this.session === undefined) {
      this.send("CreateSession", [["app", "interop"], ["version", "1"]], this.nonce);
    } else {
      this.send("ContinueSession", this.session, this.nonce);
    }
  }

  async create() {
    this.openSession();
    await this.until(() => this.state === "open");
    return this;
  }

  // Connects to the member with this name, or to the next one if the name is unknown.
  follow(name) {
    if (this.stays) return;
    const names = Object.keys(this.members);
    const next = name in this.members ? name : names[(names.indexOf(this.currentMember) + 1) % names.length];
    this.socket.disconnect(this.members[this.currentMember]);
    this.socket.connect(this.members[next]);
    this.currentMember = next;
  }

  // Continues the session with a new socket.
  async reopen() {
    this.socket.close();
    this.openSocket();
    await this.create();
  }

  // Tries the next member if the session does not open, sends keep-alives, and repeats unanswered commands.
  tick() {
    const now = Date.now();
    if (this.state === "opening" && now - this.openingSince > CONNECTION_TIMEOUT) {
      this.follow(null);
      this.openSession();
    }
    if (this.state !== "open") return;
    if (now - this.keepAliveAt > KEEP_ALIVE_INTERVAL) {
      this.keepAliveAt = now;
      this.send("KeepAlive", BigInt(now));
    }
    for (const command of this.pending.values()) {
      if (now - command.sentAt > REQUEST_TIMEOUT) command.send();
    }
  }

  // Returns the id of the oldest unanswered command. Each command names it, so the cluster can forget older responses.
  lowestPending() {
    return [...this.pending.keys()].reduce((a, b) => (a < b ? a : b));
  }

  command(payload) {
    const id = this.nextCommand++;
    return new Promise((resolve, reject) => {
      const send = () => {
        this.pending.get(id).sentAt = Date.now();
        this.send("ClientRequest", id, this.lowestPending(), payload, CREATED_AT);
      };
      this.pending.set(id, { send, resolve, reject, sentAt: 0 });
      if (this.state === "open") send();
    });
  }

  async close() {
    // The reason 1 says that the client shuts down.
    await this.send("CloseSession", 1);
    clearInterval(this.timer);
    this.socket.close();
  }

  opened() {
    this.state = "open";
    this.keepAliveAt = Date.now();
    for (const command of this.pending.values()) command.send();
  }

  onSessionCreated(session, nonce) {
    if (nonce !== this.nonce) return;
    this.session = session;
    this.received = 0n;
    this.opened();
  }

  onSessionContinued(nonce) { if (nonce === this.nonce) this.opened(); }

  onSessionRejected(reason, nonce, leader) {
    if (nonce !== this.nonce) return;
    assert.equal(reason, NOT_LEADER, `rejected for reason ${reason}`);
    this.follow(leader);
    this.openSession();
  }

  onSessionClosed(reason, leader) {
    this.closings.push([reason, leader]);
    // If the session is not open, the client is already asking for it, and need not ask again.
    if (this.state !== "open") return;
    // The TypeScript client of zio-raft stops at any other reason.
    assert.equal(reason, NOT_LEADER_ANYMORE, `closed for reason ${reason}`);
    this.follow(leader);
    this.openSession();
  }

  onKeepAliveResponse() {}

  onClientResponse(id, payload) {
    this.pending.get(id)?.resolve(payload);
    this.pending.delete(id);
  }

  onRequestError(id, reason) {
    this.pending.get(id)?.reject(reason);
    this.pending.delete(id);
  }

  onServerRequest(id, payload) {
    this.requests.push([id, ...wire.kv.notification(payload)]);
    // An acknowledgement covers all earlier requests, so a request after a gap gets none.
    if (id === this.received + 1n) this.received = id;
    if (id <= this.received) this.send("ServerRequestAck", id);
  }

  // Returns each request once, ordered by id.
  delivered() {
    const byId = new Map(this.requests.map((request) => [request[0], request]));
    return [...byId.values()].sort(([a], [b]) => (a < b ? -1 : 1));
  }
}

// A TCP proxy that can break its connections.
class Proxy {
  static async to(endpoint) {
    const proxy = new Proxy();
    const { hostname, port } = new URL(endpoint.replace("tcp:", "http:"));
    // Each connection as `[socket to the client, socket to the node]`.
    proxy.pairs = new Set();
    proxy.server = net.createServer((near) => {
      const far = net.connect(Number(port), hostname);
      const pair = [near, far];
      proxy.pairs.add(pair);
      const end = () => { pair.forEach((socket) => socket.destroy()); proxy.pairs.delete(pair); };
      pair.forEach((socket) => socket.on("error", end).on("close", end));
      near.pipe(far);
      far.pipe(near);
    });
    await new Promise((resolve) => proxy.server.listen(0, "127.0.0.1", resolve));
    proxy.endpoint = `tcp://127.0.0.1:${proxy.server.address().port}`;
    return proxy;
  }

  // Resets all connections, but keeps listening.
  drop() {
    assert(this.pairs.size > 0, "there is no connection");
    for (const pair of this.pairs) pair.forEach((socket) => socket.resetAndDestroy());
  }

  close() {
    this.server.close();
    for (const pair of this.pairs) pair.forEach((socket) => socket.destroy());
  }
}

module.exports = { ZioClient, Proxy, NOT_LEADER_ANYMORE };
