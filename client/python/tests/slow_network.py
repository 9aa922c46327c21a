"""Checks that the asyncio client for kv waits for as long as bytes arrive. connections.rs starts it.

The clock of the event loop is a mock, which moves only between two bytes of a response.
"""

import asyncio
import contextlib
import json
from collections.abc import Awaitable, Callable

from client import AsyncKv, QuorateError

#: Seconds between two bytes. Each body then takes longer than any timer for silence.
GAP = 0.4
VALUE = "v" * 40
REFUSAL = '{"type":"urn:quorate:forbidden","applied":"no"}'


class MockClockLoop(asyncio.SelectorEventLoop):
    now = 0.0

    def time(self) -> float:
        return self.now


async def check(status: int, body: str, begin: Callable[[AsyncKv], Awaitable[object]], expected: object) -> None:
    """`body` arrives byte by byte: once with a length, and once as a single chunk."""
    for framing, ending in [
        (f"content-length: {len(body)}\r\n\r\n", ""),
        (f"transfer-encoding: chunked\r\n\r\n{len(body):x}\r\n", "\r\n0\r\n\r\n"),
    ]:
        requests = 0

        async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            nonlocal requests
            requests += 1
            with contextlib.closing(writer), contextlib.suppress(asyncio.CancelledError):
                await reader.readuntil(b"\r\n\r\n")
                for part in [f"HTTP/1.1 {status} \r\n{framing}", *body[:-1], body[-1] + ending]:
                    loop.now += GAP
                    writer.write(part.encode())
                    # Let the client read.
                    for _ in range(20):
                        await asyncio.sleep(0)

        async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
            url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            calling = asyncio.ensure_future(begin(AsyncKv(url, url, timeout=3600)))
            while not calling.done() and requests < 2:
                await asyncio.sleep(0)
            assert requests == 1, (body, framing)
            error = calling.exception()
            outcome = error.type if isinstance(error, QuorateError) else calling.result()
            assert outcome == expected, (outcome, framing)


async def main() -> None:
    answer = json.dumps({"value": VALUE})
    await check(200, answer, lambda kv: kv.query.get(key="a"), VALUE)
    line = '{"call":0,"status":200,"index":"1","body":"done"}\n'
    await check(200, line, lambda kv: kv.set(key="a", value="1"), None)
    event = f'id: 1\ndata: {{"q":{{"answer":{answer}}}}}\n\n'
    await check(200, event, lambda kv: anext(kv.live.get(key="a")), VALUE)
    await check(401, REFUSAL, lambda kv: kv.set(key="a", value="1"), "forbidden")
    await check(403, REFUSAL, lambda kv: anext(kv.requests()), "forbidden")


loop = MockClockLoop()
with asyncio.Runner(loop_factory=lambda: loop) as runner:
    runner.run(main())
