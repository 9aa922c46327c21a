"""Checks that a live query of the module kv never outlives its user. connections.rs starts it.

A mock stands in for the cluster. Each of its answers is the token of the stream, followed by a count.
"""

import asyncio
import http.server
import json
import threading
from collections.abc import Callable

from client import AsyncKv, Kv, QuorateError

ANSWERS_PER_STREAM = 3


class Node(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        sender = self.headers["Authorization"].removeprefix("Bearer ")
        self.send_response(200)
        self.end_headers()
        for count in range(ANSWERS_PER_STREAM):
            data = json.dumps({"q": {"answer": {"value": f"{sender} {count}"}}})
            self.wfile.write(f"id: 1\ndata: {data}\n\n".encode())


def outcome(step: Callable[[], object]) -> object:
    try:
        return step()
    except QuorateError as error:
        return error.type


def check(steps: list[tuple[str | None, str]]) -> None:
    """Each step has the token of the signed-in user, and the result that the loop must get next."""
    token: str | None = None
    answers = Kv(url, token=lambda: token).live.get(key="a")
    async_answers = AsyncKv(url, token=lambda: token).live.get(key="a")
    loop = asyncio.new_event_loop()
    for step_token, expected in steps:
        token = step_token
        assert outcome(lambda: next(answers)) == expected, steps
        assert outcome(lambda: loop.run_until_complete(anext(async_answers))) == expected, steps
    answers.close()
    loop.run_until_complete(async_answers.aclose())
    loop.close()


server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Node)
threading.Thread(target=server.serve_forever, daemon=True).start()
url = f"http://127.0.0.1:{server.server_port}"

check([("dev:ann", "dev:ann 0"), ("dev:ann?role=admin", "dev:ann 1"), ("dev:bob", "other-user")])
check([("dev:ann", "dev:ann 0"), (None, "other-user")])
check([(None, "visitor 0"), ("dev:ann", "dev:ann 0"), ("dev:bob", "other-user")])
# The user changes between two streams.
check([*[("dev:ann", f"dev:ann {count}") for count in range(ANSWERS_PER_STREAM)], ("dev:bob", "other-user")])

assert outcome(lambda: Kv(url).delete(key="a", idempotency_key="")) == "invalid-request"
