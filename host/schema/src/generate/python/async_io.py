# Input and output with asyncio, which has no client for HTTP.

from __future__ import annotations

import asyncio
import builtins as _builtins
import contextlib
import http.client
import io
import urllib.parse
from collections import abc
from typing import Any, Generic, Self, cast

from .environment import _TlsContext
from .errors import _CONNECTION_ERRORS, QuorateError
from .gathering import _attempt
from .link import _Call, _Link
from .live import _LiveQuery
from .streams import SILENCE_MAX, _EventParser, _request_of, _Result


class _AsyncResponse:
    """A response of HTTP/1.1, on a connection of its own."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        # Python closes the connection when it collects the writer.
        self._writer = writer
        self.close = writer.transport.abort
        self.status = 0
        self.headers = http.client.HTTPMessage()

    @classmethod
    async def to(cls, call: _Call) -> Self:
        """Sends a request, and reads the head of the response."""
        url = urllib.parse.urlsplit(call.url + call.path)
        if url.scheme not in ("http", "https"):
            raise ValueError(f"{call.url} does not begin with http:// or https://")
        tls: dict[str, Any] = {}
        if url.scheme == "https":
            context = call.link.tls = call.link.tls or _TlsContext.trusting(None, None)
            tls = {"ssl": context, "server_hostname": context.server_name}
        port = url.port or (443 if tls else 80)
        reader, writer = await asyncio.open_connection(url.hostname, port, **tls)
        response = cls(reader, writer)
        with contextlib.ExitStack() as on_error:
            on_error.callback(response.close)
            headers = {"Host": url.netloc, "Content-Length": len(call.body), "Connection": "close"}
            lines = [f"{name}: {value}\r\n" for name, value in {**headers, **call.headers}.items()]
            target = url.path + (f"?{url.query}" if url.query else "")
            head = f"POST {target} HTTP/1.1\r\n{''.join(lines)}\r\n"
            writer.write(head.encode("latin-1") + call.body)
            with _framing():
                status, _, fields = (await reader.readuntil(b"\r\n\r\n")).partition(b"\r\n")
                response.status = int(status.partition(b" ")[2][:3])
            response.headers = http.client.parse_headers(io.BytesIO(fields))
            on_error.pop_all()
        return response

    async def chunk(self) -> bytes:
        """Returns the next part of a body without a length, or nothing at its end."""
        if self.headers.get("Transfer-Encoding", "").lower() != "chunked":
            return await self._reader.read(1 << 16)
        with _framing():
            size = int((await self._reader.readuntil(b"\r\n")).partition(b";")[0], 16)
            return (await self._reader.readexactly(size + 2))[:size] if size else b""

    async def body(self) -> bytes:
        with contextlib.closing(self), _framing():
            if length := self.headers.get("Content-Length"):
                return await self._reader.readexactly(int(length))
            chunks = []
            while self.status != 204 and (chunk := await self.chunk()):
                chunks.append(chunk)
            return b"".join(chunks)


@contextlib.contextmanager
def _framing() -> abc.Iterator[None]:
    try:
        yield
    except (ValueError, asyncio.LimitOverrunError) as error:
        raise http.client.HTTPException(f"the response is not HTTP: {error}") from error


async def _async_repeat(
    call: _Call, attempt: abc.Callable[[_Call], abc.Awaitable[tuple[int, bytes | _Result]]]
) -> _Result:
    """`attempt` returns a status, and the result of a success or the body of an error."""
    while True:
        if _builtins.callable(call.link.token):
            with call.asking_for_token():
                async with asyncio.timeout(call.time_limit):
                    token = call.link.token()
                    call.authorize(await token if isinstance(token, abc.Awaitable) else token)
        try:
            async with asyncio.timeout(call.time_limit):
                status, result = await attempt(call)
        except _CONNECTION_ERRORS as error:
            pause = call.failed(error)
        else:
            if status < 300:
                return cast("_Result", result)
            pause = call.refused(status, cast("bytes", result))
        await asyncio.sleep(pause)


async def _async_exchange(call: _Call) -> bytes:
    return await _async_repeat(call, _attempt)


async def _async_open(call: _Call) -> _AsyncResponse:
    async def attempt(call: _Call) -> tuple[int, bytes | _AsyncResponse]:
        response = await _AsyncResponse.to(call)
        return response.status, response if response.status < 300 else await response.body()

    return await _async_repeat(call, attempt)


async def _async_requests(
    link: _Link, command: object, *, owns_session: bool
) -> abc.AsyncGenerator[Any, None]:
    last = ""
    try:
        while not link.is_closed:
            call, before = link.stream(last), last
            with contextlib.closing(await _async_open(call)) as response:
                link.disconnect = response.close
                link.connected(response.headers["Quorate-Session"])
                if command is not None and not link.is_closed:
                    await _async_exchange(link.command("", command, None))
                    command = None
                async for last, request in _AsyncEvents(link, response, _EventParser(_request_of)):
                    yield request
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
            yield query.unreachable(error)
        else:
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
