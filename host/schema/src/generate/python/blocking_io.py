# Blocking input and output.

from __future__ import annotations

import builtins as _builtins
import contextlib
import functools
import http.client
import os
import socket
import ssl
import time
import urllib.error
import urllib.parse
import urllib.request
from collections import abc
from typing import Any, Generic, Self, cast

from .client import _Request
from .errors import _CONNECTION_ERRORS, QuorateError
from .link import _IDLE_CONNECTIONS_MAX, _Call, _HttpRequest, _Link
from .live import _PAUSE_AFTER_ERROR, _LiveQuery
from .sequences import _check_refusal, _is_numbered, _lost_result, _results_in, _Sequence, _together
from .streams import SILENCE_MAX, _EventParser, _request_of, _Result


def _repeat(call: _Call, attempt: abc.Callable[[_Call], tuple[int, bytes | _Result]]) -> _Result:
    """`attempt` returns a status, and the result of a success or the body of an error."""
    while True:
        call.begin_attempt()
        if call.needs_token and _builtins.callable(call.link.token):
            with call.asking_for_token():
                token = call.link.token()
            call.authorize(token)
        try:
            status, result = attempt(call)
        except _CONNECTION_ERRORS as error:
            pause = call.failed(error)
        else:
            if status < 300:
                return cast("_Result", result)
            pause = call.refused(status, cast("bytes", result))
        time.sleep(pause)


def _exchange(call: _Call) -> bytes:
    if not call.is_command:
        return _repeat(call, _attempt_alone)
    sequence: _Sequence = _of_process(call.link, "sequence", _Sequence)

    def attempt(call: _Call) -> tuple[int, bytes]:
        if not _is_numbered(call, call.link.gathers(call.url)):
            return _attempt_alone(call)
        request = _together([call], sequence, None)
        status, body = _post(call, request)
        if status != 200:
            _check_refusal(request, status, 1)
            return status, body
        for _, status, text in _results_in(body.split(b"\n")[:-1]):
            return status, text
        raise _lost_result(request, is_of_node=not body)

    sequence.add(call)
    try:
        return _repeat(call, attempt)
    finally:
        sequence.remove(call)


def _attempt_alone(call: _Call) -> tuple[int, bytes]:
    return _post(call, call.alone())


def _of_process(link: _Link, name: str, make: abc.Callable[[], object]) -> Any:
    """The child of a fork must share no sequence and no connection with its parent."""
    key = (os.getpid(), name)
    return link.local[key] if key in link.local else link.local.setdefault(key, make())


def _post(call: _Call, request: _HttpRequest) -> tuple[int, bytes]:
    """Returns the status and the body of the response."""
    node: _KeptConnections = _of_process(call.link, call.url, lambda: _KeptConnections(request))
    began = time.monotonic()
    with node.response(request, call.time_limit) as response:
        request.answered(response.status, response.headers.get)
        call.retry_after = response.headers["retry-after"]
        body = response.read()
    if response.status == 200:
        call.link.answered_after(time.monotonic() - began)
    return response.status, body


def _open(request: _HttpRequest, time_limit: float) -> http.client.HTTPResponse:
    """Sends a request on a new connection, or through the proxy that the environment names."""
    opened = urllib.request.Request(request.url + request.path, request.body, request.headers)
    try:
        response = urllib.request.urlopen(opened, timeout=time_limit, context=request.link.tls)
    except urllib.error.HTTPError as error:
        response = error
    return cast("http.client.HTTPResponse", response)


class _KeptConnections:
    """The idle connections to a node. Threads share them."""

    def __init__(self, request: _HttpRequest) -> None:
        self._idle: list[http.client.HTTPConnection] = []
        self._url = url = urllib.parse.urlsplit(request.url)
        has_proxy = url.scheme in urllib.request.getproxies()
        is_direct = not has_proxy or urllib.request.proxy_bypass(url.netloc)
        self._is_kept = is_direct and url.scheme in ("http", "https")

    def __del__(self) -> None:
        for connection in self._idle:
            connection.close()

    @contextlib.contextmanager
    def response(
        self, request: _HttpRequest, time_limit: float
    ) -> abc.Iterator[http.client.HTTPResponse]:
        """The caller must read the whole body."""
        if not self._is_kept:
            with _open(request, time_limit) as response:
                yield response
            return
        connection = self._take(request, time_limit)
        with contextlib.ExitStack() as on_error:
            on_error.callback(connection.close)
            connection.request("POST", self._url.path + request.path, request.body, request.headers)
            yield connection.getresponse()
            if connection.sock is not None and len(self._idle) < _IDLE_CONNECTIONS_MAX:
                on_error.pop_all()
                self._idle.append(connection)

    def _take(self, request: _HttpRequest, time_limit: float) -> http.client.HTTPConnection:
        with contextlib.suppress(_builtins.IndexError):
            while connection := self._idle.pop():
                if _is_silent(connection.sock):
                    connection.sock.settimeout(time_limit)
                    return connection
                connection.close()
        if self._url.scheme == "http":
            return http.client.HTTPConnection(self._url.netloc, timeout=time_limit)
        tls = request.link.tls
        return http.client.HTTPSConnection(self._url.netloc, timeout=time_limit, context=tls)


def _is_silent(connection: socket.socket) -> bool:
    """Returns false if the node has closed an idle connection."""
    connection.setblocking(False)
    try:
        connection.recv(1)
    except OSError as error:
        return isinstance(error, (_builtins.BlockingIOError, ssl.SSLWantReadError))
    return False


@contextlib.contextmanager
def _stream(call: _Call) -> abc.Iterator[http.client.HTTPResponse]:
    def attempt(call: _Call) -> tuple[int, bytes | http.client.HTTPResponse]:
        response = _open(call.alone(), SILENCE_MAX if call.is_patient else call.time_limit)
        if response.status < 300:
            # The limit also holds for each read, and urllib has no public way to change it.
            cast("Any", response.fp).raw._sock.settimeout(SILENCE_MAX)
            return response.status, response
        with response:
            return response.status, response.read()

    with (
        _repeat(call, attempt) as response,
        # Shutting down this copy wakes a thread that reads the response.
        socket.fromfd(response.fileno(), socket.AF_INET, socket.SOCK_STREAM) as twin,
    ):
        call.link.disconnect = functools.partial(twin.shutdown, socket.SHUT_RDWR)
        yield response


def _requests(
    link: _Link, command: object, *, owns_session: bool
) -> abc.Generator[Any, None, None]:
    last = ""
    try:
        while not link.is_closed:
            call, before = link.stream(last), last
            with _stream(call) as response:
                link.connected(response.headers["Quorate-Session"])
                if command is not None and not link.is_closed:
                    _exchange(link.command("", command, None))
                    command = None
                for last, request in _events(link, response, _EventParser(_request_of)):
                    yield request
                    try:
                        _exchange(link.acknowledgement(call, last))
                    except QuorateError:
                        # The next connection begins after `last`, which acknowledges it too.
                        break
            link.node = call.node + 1
            if last == before and not link.is_closed:
                time.sleep(0.1)
    except QuorateError:
        if not link.is_closed:
            raise
    finally:
        if owns_session or link.is_closed:
            _close_quietly(link)


def _live_results(query: _LiveQuery) -> abc.Generator[Any, None, None]:
    link = query.link
    while not link.is_closed:
        try:
            with _stream(query.call()) as response:
                yield from _events(link, response, _EventParser(query.results))
        except QuorateError as error:
            if not link.is_closed and query.must_report(error):
                yield error
                time.sleep(_PAUSE_AFTER_ERROR)
                continue
        time.sleep(0 if link.is_closed else query.ended())


def _events(
    link: _Link, response: http.client.HTTPResponse, parser: _EventParser[_Result]
) -> abc.Iterator[_Result]:
    """Reads events, until the connection breaks."""
    with contextlib.suppress(*_CONNECTION_ERRORS):
        while not link.is_closed and (chunk := response.read1(1 << 16)):
            for event in parser.feed(chunk):
                if link.is_closed:
                    return
                yield event


class _Requests(Generic[_Request]):
    """A loop of requests. Unlike a generator, it can be closed while another thread waits in it."""

    def __init__(self, link: _Link, generator: abc.Generator[_Request, None, None]) -> None:
        self._link = link
        self._generator = generator

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> _Request:
        return next(self._generator)

    def close(self) -> None:
        """Ends the loop, and closes the session."""
        _close_quietly(self._link)
        # Fails if another thread runs the generator. That thread then ends it.
        with contextlib.suppress(ValueError):
            self._generator.close()


class _Live(_Requests[_Result]):
    """The answers of a live query. After a refusal or a `timeout`, another loop can go on."""

    def __next__(self) -> _Result:
        result = super().__next__()
        if isinstance(result, QuorateError):
            raise result
        return result


def _close(link: _Link) -> None:
    if link.stop():
        try:
            _exchange(link.closing())
        except QuorateError as error:
            link.closed(error)
        link.closed(None)


def _close_quietly(link: _Link) -> None:
    """A session that cannot be closed expires."""
    with contextlib.suppress(QuorateError):
        _close(link)


def _close_in_process(process: int, link: _Link) -> None:
    """The child of a fork leaves the session to its parent."""
    if os.getpid() == process:
        _close_quietly(link)
