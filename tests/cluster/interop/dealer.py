"""A session of protocol version 1 with a DEALER socket of libzmq. Argument: the endpoint of a node."""

# ../interop.rs runs this against the module kv. Its payloads start with a letter: `S` sets a key, `G` gets it, `W`
# watches it, and `N` notifies the watcher. A message is `zraft`, the version, a tag, and big-endian fields.

import struct
import sys
import time

import zmq

# Arbitrary values: the time that messages carry, in milliseconds, and a number that the node must send back.
NOW = 1_705_680_000_000
NONCE = 42

# The tags of the messages from the client.
CREATE_SESSION = 1
KEEP_ALIVE = 3
COMMAND = 4
ACKNOWLEDGE = 5
CLOSE_SESSION = 6
QUERY = 8
# The tags of the messages from the node.
SESSION_CREATED = 1
KEEP_ALIVE_RESPONSE = 5
RESPONSE = 6
SERVER_REQUEST = 7
QUERY_RESPONSE = 9


def text(size, value):
    """Encodes a string after its length. `size` is the `struct` format of that length."""
    return struct.pack(size, len(value)) + value.encode()


def set_key(key, value):
    return b"S" + text(">i", key) + text(">i", value)


class Session:
    def __init__(self, endpoint):
        self.socket = zmq.Context.instance().socket(zmq.DEALER)
        self.socket.setsockopt(zmq.RCVTIMEO, 60_000)
        self.socket.setsockopt(zmq.LINGER, 5_000)
        # libzmq disconnects if the node does not answer a PING within half a second.
        self.socket.setsockopt(zmq.HEARTBEAT_IVL, 100)
        self.socket.setsockopt(zmq.HEARTBEAT_TIMEOUT, 500)
        self.socket.connect(endpoint)

    def send(self, tag, body):
        self.socket.send(b"zraft" + bytes([1, tag]) + body)

    def receive(self, *tags):
        """Returns body and tag of the next message. The tag must be one of `tags`."""
        frames = self.socket.recv_multipart()
        assert len(frames) == 1, frames
        assert frames[0][:6] == b"zraft\x01", frames
        tag = frames[0][6]
        assert tag in tags, frames
        return frames[0][7:], tag

    def command(self, request, payload):
        # A command has its own id, and then the id of the oldest command without a response. Here they are the same,
        # because only one command runs at a time.
        head = struct.pack(">qqi", request, request, len(payload))
        self.send(COMMAND, head + payload + struct.pack(">q", NOW))

    def expect_response(self, request):
        """Expects a response with this id and an empty payload."""
        assert self.receive(RESPONSE)[0] == struct.pack(">qi", request, 0)

    def keep_alive(self, timestamp):
        self.send(KEEP_ALIVE, struct.pack(">q", timestamp))
        assert self.receive(KEEP_ALIVE_RESPONSE)[0] == struct.pack(">q", timestamp)


session = Session(sys.argv[1])
# The session has one capability, a pair of name and value. The response has the length of the session's id, then
# this id, which is a UUID of 36 characters, and then the nonce.
capabilities = struct.pack(">H", 1) + text(">H", "app") + text(">H", "interop")
session.send(CREATE_SESSION, capabilities + struct.pack(">q", NONCE))
created, _ = session.receive(SESSION_CREATED)
assert created[0] == 36 and created[37:] == struct.pack(">q", NONCE), created
session.keep_alive(NOW)

session.command(1, set_key("a", "1"))
session.expect_response(1)
session.command(2, b"W" + text(">i", "k"))
session.expect_response(2)
session.command(3, set_key("k", "v"))
notification = b"N" + text(">i", "k") + text(">i", "v")
# The response and the notification may come in either order.
received = {}
while len(received) < 2:
    body, tag = session.receive(RESPONSE, SERVER_REQUEST)
    received[tag] = body
assert received[RESPONSE] == struct.pack(">qi", 3, 0), received
# The module's request has the id 1, and the notification as its payload. Its last 8 bytes are a time.
assert received[SERVER_REQUEST][:-8] == struct.pack(">qi", 1, len(notification)) + notification, received
session.send(ACKNOWLEDGE, struct.pack(">q", 1))

query = b"G" + text(">i", "a")
# "first" is the id of the query, which the response repeats.
session.send(QUERY, text(">H", "first") + struct.pack(">i", len(query)) + query + struct.pack(">q", NOW))
# 0xff says that the key has a value.
answer = b"\xff" + text(">i", "1")
assert session.receive(QUERY_RESPONSE)[0] == text(">H", "first") + struct.pack(">i", len(answer)) + answer

# Only heartbeats keep the connection open for a while.
time.sleep(1.5)
session.keep_alive(NOW + 1)
# The reason 1 says that the client shuts down.
session.send(CLOSE_SESSION, b"\x01")
session.socket.close()
zmq.Context.instance().term()
