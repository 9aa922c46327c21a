"""Checks how both generated clients for kv spread their queries over the nodes. connections.rs starts it.

The nodes are mocks. Each query moves the clock forward, so concurrent queries seem to queue.
"""

import asyncio
import contextlib
import http.server
import json
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import client

KEYS = [f"key {number}" for number in range(12)]
#: Seconds that a query takes.
COST = 0.005
ROUNDS = 8

real_clock = time.monotonic
costs: list[float] = []
time.monotonic = lambda: real_clock() + sum(costs)
# With this patience, the usual retry after a silence comes too late for the calls below.
client._PATIENCE = 3600
TIMEOUT = 14


class Handler(http.server.BaseHTTPRequestHandler):
    server: "MockNode"

    def do_POST(self) -> None:
        content = json.loads(self.rfile.read(int(self.headers["content-length"])))
        is_batch = self.path.startswith("/v1/calls")
        calls = content if is_batch else [{"path": self.path, "body": content}]
        self.server.paths += [call["path"] for call in calls]
        fault = self.server.fault
        if fault == "silent":
            # Wait until the client closes the connection.
            self.rfile.read()
        elif fault == "lagging":
            self.respond(503, '{"type":"urn:quorate:unavailable","applied":"no"}')
        elif fault == "web server":
            self.respond(404, "not found")
        elif fault != "dead":
            costs.append(COST * len(calls))
            results = [{"value": call["body"]["key"]} if "query" in call["path"] else "done" for call in calls]
            lines = [f'{{"call":{at},"status":200,"body":{json.dumps(body)}}}\n' for at, body in enumerate(results)]
            self.respond(200, "".join(lines) if is_batch else json.dumps(results[0]))

    def respond(self, status: int, body: str) -> None:
        with contextlib.suppress(ConnectionError):
            self.wfile.write(f"HTTP/1.0 {status} \r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())


class MockNode(http.server.ThreadingHTTPServer):
    """Answers each query with its key, unless it has a fault."""

    request_queue_size = 64

    def __init__(self, fault: str = "") -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.fault = fault
        self.paths: list[str] = []
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, daemon=True).start()


#: Queries all keys at once, and then sends a command.
Round = Callable[[list[str]], None]


@contextlib.contextmanager
def with_threads(*urls: str) -> Iterator[Round]:
    kv = client.Kv(*urls, timeout=TIMEOUT)

    def run(keys: list[str]) -> None:
        assert list(threads.map(lambda key: kv.query.get(key=key), keys)) == keys
        kv.set(key="a", value="1")

    with ThreadPoolExecutor(len(KEYS)) as threads:
        yield run


@contextlib.contextmanager
def with_asyncio(*urls: str) -> Iterator[Round]:
    kv = client.AsyncKv(*urls, timeout=TIMEOUT)

    async def run(keys: list[str]) -> None:
        assert await asyncio.gather(*(kv.query.get(key=key) for key in keys)) == keys
        await kv.set(key="a", value="1")

    with asyncio.Runner() as runner:
        yield lambda keys: runner.run(run(keys))


def load(run: Round, until: Callable[[], object]) -> None:
    """Sends rounds of queries until the condition holds, and then `ROUNDS` more."""
    deadline = real_clock() + 60
    while not until():
        assert real_clock() < deadline, "the queries are not spread"
        # A lone query shows the client how quick a node can be.
        run(KEYS[:1])
        run(KEYS)
    for _ in range(ROUNDS):
        run(KEYS)


for connect in (with_threads, with_asyncio):
    # Concurrent queries reach all nodes. Lone queries and commands stay at the first one.
    first, *others = nodes = [MockNode() for _ in range(3)]
    with connect(*(node.url for node in nodes)) as run:
        load(run, until=lambda: all(len(node.paths) > 3 for node in others))
        for key in KEYS:
            first.paths.clear()
            run([key])
            assert set(first.paths) == {"/v1/query/get", "/v1/call/set"}, (connect, first.paths)
    assert {path for node in others for path in node.paths} == {"/v1/query/get"}, connect

    # A faulty node gets one query in ten seconds, which the first node then answers. An invalid URL does no harm.
    for fault in ("dead", "silent", "lagging", "web server"):
        faulty = MockNode(fault)
        began = time.monotonic()
        with connect(first.url, "127.0.0.1", faulty.url) as run:
            load(run, until=lambda: faulty.paths)
        assert len(faulty.paths) <= 1 + (time.monotonic() - began) // 10, (connect, fault, faulty.paths)
        assert set(faulty.paths) == {"/v1/query/get"}, (connect, fault)
