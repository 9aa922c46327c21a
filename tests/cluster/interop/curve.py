"""Sends messages through DEALER sockets of libzmq with CURVE encryption. The server in curve.rs echoes them.

Arguments: the endpoint, the server's public key, and the client's public and secret key.
"""

import sys
import time

import zmq
from zmq.utils.monitor import recv_monitor_message

endpoint, server_key, public_key, secret_key = (value.encode() for value in sys.argv[1:])


def connect(public_key, secret_key):
    socket = zmq.Context.instance().socket(zmq.DEALER)
    socket.setsockopt(zmq.RCVTIMEO, 60_000)
    socket.setsockopt(zmq.LINGER, 0)
    socket.setsockopt(zmq.HEARTBEAT_IVL, 50)
    socket.setsockopt(zmq.HEARTBEAT_TIMEOUT, 30_000)
    socket.curve_serverkey = server_key
    socket.curve_publickey = public_key
    socket.curve_secretkey = secret_key
    monitor = socket.get_monitor_socket()
    monitor.setsockopt(zmq.RCVTIMEO, 60_000)
    socket.connect(endpoint.decode())
    return socket, monitor


socket, _ = connect(public_key, secret_key)
# CURVE adds 33 bytes, so the frame outgrows a length of one byte after a payload of 222.
for length in (0, 1, 221, 222, 223, 10_000, 100_000):
    payload = bytes([length % 256]) * length
    for frames in ([payload], [b"", payload]):
        socket.send_multipart(frames)
        assert socket.recv_multipart() == frames, length

# Leave time for a few heartbeats, which are encrypted too. After a wrong answer to one, libzmq would connect again,
# and curve.rs would count a second connection.
time.sleep(0.2)
socket.send(b"again")
assert socket.recv() == b"again"

# The server refuses an unknown key, with the status 400.
_, monitor = connect(*zmq.curve_keypair())
while True:
    event = recv_monitor_message(monitor)
    if event["event"] == zmq.EVENT_HANDSHAKE_FAILED_AUTH:
        assert event["value"] == 400, event
        break
    assert event["event"] != zmq.EVENT_HANDSHAKE_SUCCEEDED, event
zmq.Context.instance().destroy(linger=0)
