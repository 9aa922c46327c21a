# Input and output with asyncio, which has no client for HTTP.

from __future__ import annotations

import asyncio
import builtins as _builtins
import contextlib
import http.client
import os
import urllib.parse
from collections import abc
from typing import Any, Generic, Self, cast

from .tls import _TlsContext
from .errors import _CONNECTION_ERRORS, QuorateError
from .batching import _gather
from .link import _IDLE_CONNECTIONS_MAX, _Call, _HttpRequest, _Link
from .live import _PAUSE_AFTER_ERROR, _LiveQuery
from .streams import SILENCE_MAX, _EventParser, _request_of, _Result

_Connection = tuple[asyncio.StreamReader, asyncio.Transport]


def _of_loop(link: _Link, name: str, make: abc.Callable[[], object]) -> Any:
    """Queues and connections work only in the event loop and the process that have made them."""
    key = (asyncio.get_running_loop(), f"{os.getpid()} {name}")
    if key not in link.local:
        for owner, other in list(link.local):
            if isinstance(owner, asyncio.AbstractEventLoop) and owner.is_closed():
                link.local.pop((owner, other), None)
        link.local[key] = make()
    return link.local[key]


class _AsyncConnections:
    """The idle connections to a node."""

    def __init__(self) -> None:
        self.idle: list[_Connection] = []
        self._closer: abc.AsyncGenerator[None, None] | None = None

    @staticmethod
    async def _close_at_end(idle: list[_Connection]) -> abc.AsyncGenerator[None, None]:
        """asyncio closes a generator when its event loop ends, or nothing refers to it."""
        try:
            yield
        finally:
            while idle:
                idle.pop()[1].abort()

    async def take(self, request: _HttpRequest, url: urllib.parse.SplitResult) -> _Connection:
        if self._closer is None:
            self._closer = self._close_at_end(self.idle)
            await self._closer.__anext__()
        while self.idle:
            reader, transport = self.idle.pop()
            if not reader.at_eof() and not transport.is_closing():
                return reader, transport
            transport.abort()
        if url.scheme not in ("http", "https") or url.hostname is None:
            raise ValueError(f"{request.url} does not begin with http:// or https://")
        tls: dict[str, Any] = {}
        if url.scheme == "https":
            context = request.link.tls = request.link.tls or _TlsContext.trusting(None, None)
            tls = {"ssl": context, "server_hostname": context.server_name}
        reader, port = asyncio.StreamReader(), url.port or (443 if tls else 80)
        transport, _ = await asyncio.get_running_loop().create_connection(
            lambda: asyncio.StreamReaderProtocol(reader), url.hostname, port, **tls
        )
        return reader, transport


class _AsyncResponse:
    """A response of HTTP/1.1. Its connection serves later requests once the body is read."""

    def __init__(self, connection: _Connection, idle: list[_Connection]) -> None:
        self._reader = connection[0]
        self._connection: _Connection | None = connection
        self._idle = idle
        self._is_reusable = False
        #: Bytes of the body that are not read yet, if it has a length.
        self._left: int | None = None
        self.status = 0
        #: The names are in lower case.
        self.headers: dict[str, str] = {}

    @classmethod
    async def to(cls, request: _HttpRequest) -> Self:
        """Sends a request, and reads the head of the response."""
        url = urllib.parse.urlsplit(request.url)
        node: _AsyncConnections = _of_loop(request.link, request.url, _AsyncConnections)
        reader, transport = await node.take(request, url)
        response = cls((reader, transport), node.idle)
        with contextlib.ExitStack() as on_error:
            on_error.callback(response.close)
            headers = {"Host": url.netloc, "Content-Length": len(request.body), **request.headers}
            lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
            head = f"POST {url.path}{request.path} HTTP/1.1\r\n{lines}\r\n"
            transport.write(head.encode("latin-1") + request.body)
            with _framing():
                response._read_head((await reader.readuntil(b"\r\n\r\n")).decode("latin-1"))
            on_error.pop_all()
        request.answered(response.status, response.headers.get)
        return response

    def _read_head(self, head: str) -> None:
        first, *lines = head.split("\r\n")
        self.status = int(first.partition(" ")[2][:3])
        fields = (line.partition(":") for line in lines)
        self.headers = {name.lower(): value.strip() for name, _, value in fields}
        length = "0" if self.status == 204 else self.headers.get("content-length")
        self._left = None if length is None else int(length)
        is_closing = "close" in self.headers.get("connection", "").lower()
        self._is_reusable = first.startswith("HTTP/1.1 ") and not is_closing

    async def chunk(self) -> bytes:
        """Returns the next part of the body, or nothing at its end."""
        with _framing():
            if self._left is not None:
                chunk, self._left = await self._reader.readexactly(self._left), 0
            elif self.headers.get("transfer-encoding", "").lower() == "chunked":
                size = int((await self._reader.readuntil(b"\r\n")).partition(b";")[0], 16)
                chunk, _, end = (await self._reader.readexactly(size + 2)).rpartition(b"\r\n")
                # Trailers would be left over.
                self._is_reusable &= not end
                chunk = chunk[:size]
            else:
                return await self._reader.read(1 << 16)
        has_room = len(self._idle) < _IDLE_CONNECTIONS_MAX
        if not chunk and self._is_reusable and has_room and self._connection is not None:
            self._idle.append(self._connection)
            self._connection = None
        return chunk

    async def body(self) -> bytes:
        with contextlib.closing(self):
            chunks = []
            while chunk := await self.chunk():
                chunks.append(chunk)
            return b"".join(chunks)

    def close(self) -> None:
        if self._connection is not None:
            self._connection[1].abort()
            self._connection = None


@contextlib.contextmanager
def _framing() -> abc.Iterator[None]:
    try:
        yield
    except (ValueError, asyncio.LimitOverrunError) as error:
        raise http.client.HTTPException(f"the response is not HTTP: {error}") from error


async def _async_repeat(
    call: _Call, attempt: abc.Callable[[_Call], abc.Awaitable[tuple[int, bytes | _Result]]]
) -> _Result:
    """`attempt` limits its time, and returns a status, and a result or the body of an error."""
    while True:
        call.begin_attempt()
        if call.needs_token and _builtins.callable(call.link.token):
            with call.asking_for_token():
                token = call.link.token()
                if isinstance(token, abc.Awaitable):
                    async with asyncio.timeout(call.time_left):
                        token = await token
            call.authorize(token)
        try:
            status, result = await attempt(call)
        except _CONNECTION_ERRORS as error:
            pause = call.failed(error)
        else:
            if status < 300:
                return cast("_Result", result)
            pause = call.refused(status, cast("bytes", result))
        await asyncio.sleep(pause)


async def _async_exchange(call: _Call) -> bytes:
    async def attempt(call: _Call) -> tuple[int, bytes]:
        async with asyncio.timeout(call.time_limit):
            response = await _AsyncResponse.to(call.alone())
            return response.status, await response.body()

    return await _async_repeat(call, attempt)


async def _async_open(call: _Call) -> _AsyncResponse:
    async def attempt(call: _Call) -> tuple[int, bytes | _AsyncResponse]:
        async with asyncio.timeout(call.time_limit):
            response = await _AsyncResponse.to(call.alone())
            return response.status, response if response.status < 300 else await response.body()

    return await _async_repeat(call, attempt)


async def _async_requests(
    link: _Link, command: object, *, owns_session: bool
) -> abc.AsyncGenerator[Any, None]:
    last = link.worker_position
    try:
        while not link.is_closed:
            call, before = link.stream(last), last
            with contextlib.closing(await _async_open(call)) as response:
                link.disconnect = response.close
                link.connected(response.headers["quorate-session"])
                if command is not None and not link.is_closed:
                    await _gather(link.command("", command, None))
                    command = None
                async for last, request in _AsyncEvents(link, response, _EventParser(_request_of)):
                    yield request
                    if not link.must_acknowledge(last):
                        continue
                    try:
                        await _async_exchange(link.acknowledgement(call, last))
                    except QuorateError:
                        # The next connection begins after `last`, which acknowledges it too.
                        break
            link.node = call.node + 1
            if last == before and not link.is_closed:
                await asyncio.sleep(0.1)
    except QuorateError:
        if not link.is_closed:
            raise
    except asyncio.CancelledError:
        link.is_closed = True
        raise
    finally:
        if owns_session or link.is_closed:
            with contextlib.suppress(QuorateError):
                await _async_close(link)


async def _async_live_results(query: _LiveQuery) -> abc.AsyncGenerator[Any, None]:
    while True:
        try:
            with contextlib.closing(await _async_open(query.call())) as response:
                async for result in _AsyncEvents(query.link, response, _EventParser(query.results)):
                    yield result
        except QuorateError as error:
            if query.must_report(error):
                yield error
                await asyncio.sleep(_PAUSE_AFTER_ERROR)
                continue
        await asyncio.sleep(query.ended())


class _AsyncLive(Generic[_Result]):
    """The answers of a live query. After a refusal or a `timeout`, another loop can go on."""

    def __init__(self, results: abc.AsyncGenerator[_Result, None]) -> None:
        self._results = results

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> _Result:
        result = await self._results.__anext__()
        if isinstance(result, QuorateError):
            raise result
        return result

    async def aclose(self) -> None:
        """Ends the live query. Cancelling the task that waits for an answer does so too."""
        await self._results.aclose()


class _AsyncEvents(Generic[_Result]):
    """Reads events, until the connection breaks."""

    def __init__(
        self, link: _Link, response: _AsyncResponse, parser: _EventParser[_Result]
    ) -> None:
        self._link = link
        self._response = response
        self._parser = parser
        self._parsed: abc.Iterator[_Result] = iter(())

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> _Result:
        with contextlib.suppress(*_CONNECTION_ERRORS):
            while not self._link.is_closed:
                for event in self._parsed:
                    return event
                async with asyncio.timeout(SILENCE_MAX):
                    chunk = await self._response.chunk()
                if not chunk:
                    break
                self._parsed = self._parser.feed(chunk)
        raise _builtins.StopAsyncIteration


async def _async_close(link: _Link) -> None:
    if link.stop():
        try:
            await _async_exchange(link.closing())
        except QuorateError as error:
            link.closed(error)
        link.closed(None)
