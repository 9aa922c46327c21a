# Sends single HTTP requests for the blocking client, and keeps their connections for later ones.
#
# `urllib` knows the proxies of the environment, but opens a new connection for each request. So a
# call without a proxy uses `http.client` instead, whose connections can be kept.

from __future__ import annotations

import builtins as _builtins
import contextlib
import http.client
import math as _math
import os
import socket
import ssl
import time
import urllib.error
import urllib.parse
import urllib.request
from collections import abc
from typing import Any, cast

from .call import _Call, _HttpRequest, _Reply
from .link import _IDLE_CONNECTIONS_MAX, _Link


def _process_local(link: _Link, name: str, create: abc.Callable[[], object]) -> Any:
    """Returns this process's value for `name`, and creates it at the first use.

    The values are kept in `link`, the client's state for one cluster. After a fork, the child must
    share neither connections nor the numbering of commands with its parent.
    """
    key = (os.getpid(), name)
    if key in link.local:
        return link.local[key]
    # If two threads get here, `setdefault` gives both the same value.
    return link.local.setdefault(key, create())


def _post(call: _Call, request: _HttpRequest, patience: float = _math.inf) -> _Reply:
    """Sends a request, and reads the whole response. `patience` can shorten the wait for a silent node."""
    url = request.url
    pool: _ConnectionPool = _process_local(call.link, url, lambda: _ConnectionPool(url))
    began = time.monotonic()
    with pool.response(request, min(call.time_limit, patience)) as response:
        request.note_response(response.status, response.headers.get)
        call.retry_after = response.headers["retry-after"]
        body = response.read()
    if response.status == 200:
        # The link adapts its time limits to slow answers.
        call.link.answered_after(time.monotonic() - began)
    return _Reply(response.status, body)


def _open_with_urllib(request: _HttpRequest, time_limit: float) -> http.client.HTTPResponse:
    """Sends a request on a new connection, or through a proxy. Returns a response with any status."""
    prepared = urllib.request.Request(request.url + request.path, request.body, request.headers)
    try:
        response = urllib.request.urlopen(prepared, timeout=time_limit, context=request.link.tls)
    except urllib.error.HTTPError as error:
        # This exception is also the response.
        response = error
    return cast("http.client.HTTPResponse", response)


class _ConnectionPool:
    """The idle connections to one node. Threads share them."""

    def __init__(self, node_url: str) -> None:
        self._idle: list[http.client.HTTPConnection] = []
        self._url = urllib.parse.urlsplit(node_url)
        has_proxy = self._url.scheme in urllib.request.getproxies()
        is_direct = not has_proxy or urllib.request.proxy_bypass(self._url.netloc)
        self._keeps_connections = is_direct and self._url.scheme in ("http", "https")

    def __del__(self) -> None:
        for connection in self._idle:
            connection.close()

    @contextlib.contextmanager
    def response(
        self, request: _HttpRequest, time_limit: float
    ) -> abc.Iterator[http.client.HTTPResponse]:
        """Sends a request. The caller must read the whole body, because the connection is reused."""
        if not self._keeps_connections:
            with _open_with_urllib(request, time_limit) as response:
                yield response
            return
        connection = self._take(request, time_limit)
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(connection.close)
            connection.request("POST", self._url.path + request.path, request.body, request.headers)
            yield connection.getresponse()
            is_still_open = connection.sock is not None
            if is_still_open and len(self._idle) < _IDLE_CONNECTIONS_MAX:
                # This cancels the `close`.
                cleanup.pop_all()
                self._idle.append(connection)

    def _take(self, request: _HttpRequest, time_limit: float) -> http.client.HTTPConnection:
        """Returns an idle connection that still works, or else a new one."""
        while True:
            try:
                connection = self._idle.pop()
            except _builtins.IndexError:
                # A check before the `pop` would race with other threads.
                break
            if _is_still_idle(connection.sock):
                connection.sock.settimeout(time_limit)
                return connection
            connection.close()
        if self._url.scheme == "http":
            return http.client.HTTPConnection(self._url.netloc, timeout=time_limit)
        tls = request.link.tls
        return http.client.HTTPSConnection(self._url.netloc, timeout=time_limit, context=tls)


def _is_still_idle(connection: socket.socket) -> bool:
    """Tells if a read would block. If it would not, the node has closed the connection."""
    connection.setblocking(False)
    try:
        connection.recv(1)
    except OSError as error:
        return isinstance(error, (_builtins.BlockingIOError, ssl.SSLWantReadError))
    return False
