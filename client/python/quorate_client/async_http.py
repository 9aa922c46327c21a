# A small client for HTTP/1.1, because asyncio has none and a generated client has no dependencies.
#
# It sends only POST requests. Once a response has been read to its end, its connection goes back to a
# pool, and serves a later request to the same node.

from __future__ import annotations

import asyncio
import contextlib
import http.client
import os
import typing as _typing
import urllib.parse
from collections import abc
from typing import Any, Self

from .call import _HttpRequest
from .link import _IDLE_CONNECTIONS_MAX, _Link
from .streams import _CHUNK_BYTES_MAX
from .tls import _TlsContext


class _Connection(_typing.NamedTuple):
    reader: asyncio.StreamReader
    transport: asyncio.Transport


def _loop_local(link: _Link, name: str, create: abc.Callable[[], object]) -> Any:
    """Returns the running event loop's value for `name`, and creates it at the first use.

    The values are kept in `link`, the client's state for one cluster.

    Queues and connections work only in the event loop and the process that have created them.
    """
    key = (asyncio.get_running_loop(), f"{os.getpid()} {name}")
    if key not in link.local:
        _forget_closed_loops(link)
        link.local[key] = create()
    return link.local[key]


def _forget_closed_loops(link: _Link) -> None:
    for key in list(link.local):
        owner, _ = key
        if isinstance(owner, asyncio.AbstractEventLoop) and owner.is_closed():
            link.local.pop(key, None)


class _AsyncConnectionPool:
    """The idle connections to one node."""

    def __init__(self) -> None:
        self.idle: list[_Connection] = []
        #: Closes the idle connections when the event loop ends. See `_close_when_finalized`.
        self._closer: abc.AsyncGenerator[None, None] | None = None

    async def take(self, request: _HttpRequest, url: urllib.parse.SplitResult) -> _Connection:
        """Returns an idle connection that still works, or else a new one."""
        if self._closer is None:
            self._closer = _close_when_finalized(self.idle)
            # Run the generator up to its `yield`, where it stays suspended.
            await self._closer.__anext__()
        while self.idle:
            connection = self.idle.pop()
            if not connection.reader.at_eof() and not connection.transport.is_closing():
                return connection
            connection.transport.abort()
        return await _connect(request, url)


async def _close_when_finalized(idle: list[_Connection]) -> abc.AsyncGenerator[None, None]:
    """Closes the connections when the event loop ends, or when the pool is garbage collected.

    asyncio has no hook for the end of a loop. But when a loop ends, asyncio closes every suspended
    generator, and that runs the `finally` below.
    """
    try:
        yield
    finally:
        while idle:
            idle.pop().transport.abort()


async def _connect(request: _HttpRequest, url: urllib.parse.SplitResult) -> _Connection:
    if url.scheme not in ("http", "https") or url.hostname is None:
        raise ValueError(f"{request.url} does not begin with http:// or https://")
    default_port = 80
    tls_options: dict[str, Any] = {}
    if url.scheme == "https":
        link = request.link
        if link.tls is None:
            link.tls = _TlsContext.trusting(ca=None, server_name=None)
        default_port = 443
        tls_options = {"ssl": link.tls, "server_hostname": link.tls.server_name}
    reader = asyncio.StreamReader()
    transport, _ = await asyncio.get_running_loop().create_connection(
        lambda: asyncio.StreamReaderProtocol(reader),
        url.hostname,
        url.port or default_port,
        **tls_options,
    )
    return _Connection(reader, transport)


class _AsyncResponse:
    """A response whose body can be read while it arrives."""

    def __init__(self, connection: _Connection, idle: list[_Connection]) -> None:
        self._reader = connection.reader
        #: `None` once the connection is closed, or back in the pool.
        self._connection: _Connection | None = connection
        #: The list of the pool to which the connection returns.
        self._idle = idle
        self._is_reusable = False
        #: Unread bytes of the body, or of its current chunk. `None` if it ends with the connection.
        self._bytes_left: int | None = None
        #: True until the last chunk of a body with the transfer encoding "chunked".
        self._has_more_chunks = False
        self.status = 0
        #: The names are in lower case.
        self.headers: dict[str, str] = {}

    @classmethod
    async def send(cls, request: _HttpRequest) -> Self:
        """Sends a request, and reads the head of the response."""
        url = urllib.parse.urlsplit(request.url)
        pool: _AsyncConnectionPool = _loop_local(request.link, request.url, _AsyncConnectionPool)
        connection = await pool.take(request, url)
        response = cls(connection, pool.idle)
        with contextlib.ExitStack() as on_error:
            on_error.callback(response.close)
            connection.transport.write(_request_head(request, url) + request.body)
            with _parsing_http():
                head = await connection.reader.readuntil(b"\r\n\r\n")
                response._parse_head(head.decode("latin-1"))
            # Nothing has failed, so cancel the `close`.
            on_error.pop_all()
        request.note_response(response.status, response.headers.get)
        return response

    def _parse_head(self, head: str) -> None:
        status_line, *header_lines = head.split("\r\n")
        version, _, status_and_reason = status_line.partition(" ")
        self.status = int(status_and_reason[:3])
        for line in header_lines:
            name, _, value = line.partition(":")
            self.headers[name.lower()] = value.strip()
        # "No Content" has no body, and need not state a length.
        if self.status == 204:
            self._bytes_left = 0
        elif "content-length" in self.headers:
            self._bytes_left = _parse_length(self.headers["content-length"], base=10)
        elif self.headers.get("transfer-encoding", "").lower() == "chunked":
            self._bytes_left = 0
            self._has_more_chunks = True
        will_close = "close" in self.headers.get("connection", "").lower()
        self._is_reusable = version == "HTTP/1.1" and not will_close

    async def read(self) -> bytes:
        """Returns the next bytes of the body as soon as any arrive, so that a timer can restart.

        At the end, returns `b""` and frees the connection.
        """
        if self._bytes_left is None:
            return await self._reader.read(_CHUNK_BYTES_MAX)
        if self._bytes_left == 0 and self._has_more_chunks:
            with _parsing_http():
                self._bytes_left = await self._begin_chunk()
        if self._bytes_left == 0:
            self._return_to_pool()
            return b""
        part = await self._reader.read(min(self._bytes_left, _CHUNK_BYTES_MAX))
        if not part:
            raise http.client.HTTPException("the response was cut off")
        self._bytes_left -= len(part)
        return part

    async def _begin_chunk(self) -> int:
        """Reads the line with the size of the next chunk, and returns that size."""
        size_line = await self._reader.readuntil(b"\r\n")
        if size_line == b"\r\n":
            # This line break has ended the previous chunk.
            size_line = await self._reader.readuntil(b"\r\n")
        digits, _, _extensions = size_line.decode("latin-1").partition(";")
        size = _parse_length(digits, base=16)
        if size == 0:
            self._has_more_chunks = False
            # The last chunk may be followed by trailers, which are further headers, instead of the
            # line break. They stay unread, and would be taken for the start of the next response.
            if await self._reader.readexactly(2) != b"\r\n":
                self._is_reusable = False
        return size

    def _return_to_pool(self) -> None:
        has_room = len(self._idle) < _IDLE_CONNECTIONS_MAX
        if self._is_reusable and has_room and self._connection is not None:
            self._idle.append(self._connection)
            self._connection = None

    async def body(self, on_arrival: abc.Callable[[], object]) -> bytes:
        """Reads the whole body, and releases the connection.

        `on_arrival` is called for the head, and for each part of the body.
        """
        with contextlib.closing(self):
            on_arrival()
            parts = []
            while part := await self.read():
                on_arrival()
                parts.append(part)
            return b"".join(parts)

    def close(self) -> None:
        """Breaks the connection, unless it is back in the pool."""
        if self._connection is not None:
            self._connection.transport.abort()
            self._connection = None


def _parse_length(digits: str, *, base: int) -> int:
    length = int(digits, base)
    if length < 0:
        raise ValueError(f"the length {length} is negative")
    return length


def _restart_timeout(timeout: asyncio.Timeout, seconds: float) -> None:
    # Bytes and the timer can become ready in the same turn of the event loop.
    if not timeout.expired():
        timeout.reschedule(asyncio.get_running_loop().time() + seconds)


def _request_head(request: _HttpRequest, url: urllib.parse.SplitResult) -> bytes:
    headers = {"Host": url.netloc, "Content-Length": len(request.body), **request.headers}
    header_lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    return f"POST {url.path}{request.path} HTTP/1.1\r\n{header_lines}\r\n".encode("latin-1")


@contextlib.contextmanager
def _parsing_http() -> abc.Iterator[None]:
    """Turns a malformed response into an error of the connection, after which a call is repeated."""
    try:
        yield
    except (ValueError, asyncio.LimitOverrunError) as error:
        raise http.client.HTTPException(f"the response is not HTTP: {error}") from error
