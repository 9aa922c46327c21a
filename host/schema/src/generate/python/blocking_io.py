# Blocking input and output.

from __future__ import annotations

import builtins as _builtins
import contextlib
import functools
import http.client
import os
import socket
import time
import urllib.error
import urllib.request
from collections import abc
from typing import Any, Generic, Self

from .client import _Request
from .errors import _CONNECTION_ERRORS, QuorateError
from .link import _LIVE, _STREAM, _Call, _Link
from .live import _LiveQuery
from .streams import SILENCE_MAX, _EventParser, _request_of, _Result


def _send(call: _Call, read: abc.Callable[[http.client.HTTPResponse], _Result]) -> _Result:
    while True:
        if _builtins.callable(call.link.token):
            with call.asking_for_token():
                call.authorize(call.link.token())
        request = urllib.request.Request(call.url + call.path, call.body, call.headers)
        # The limit also holds for each read of a stream.
        limit = SILENCE_MAX if call.path in (_STREAM, _LIVE) else call.time_limit
        try:
            try:
                return read(urllib.request.urlopen(request, timeout=limit, context=call.link.tls))
            except urllib.error.HTTPError as response:
                with response:
                    status, body = response.code, response.read()
        except _CONNECTION_ERRORS as error:
            pause = call.failed(error)
        else:
            pause = call.refused(status, body)
        time.sleep(pause)


def _exchange(call: _Call) -> bytes:
    def read(response: http.client.HTTPResponse) -> bytes:
        with response:
            return response.read()

    return _send(call, read)


@contextlib.contextmanager
def _stream(call: _Call) -> abc.Iterator[http.client.HTTPResponse]:
    with (
        _send(call, lambda response: response) as response,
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
            if not link.is_closed:
                yield query.unreachable(error)
        else:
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
