# The classes that each generated client extends.

from __future__ import annotations

import builtins as _builtins
import contextlib
import copy
import os
from collections import abc
from typing import Any, Generic, Self, TypeVar

from .async_io import (
    _async_close,
    _async_live_results,
    _async_requests,
    _AsyncLive,
)
from .blocking_io import (
    _close,
    _close_quietly,
    _exchange,
    _Live,
    _live_results,
    _Requests,
    _requests,
)
from .tls import _TlsContext
from .errors import QuorateError
from .batching import _gather
from .link import _Link, _Token
from .live import _LiveQuery
from .partitions import _partition_needed, _places, _route
from .shapes import _result
from .work import _JobWorker

_Command = TypeVar("_Command")
_Request = TypeVar("_Request")


class _Client:
    """The parts that the blocking client and the client for asyncio share."""

    def __init__(
        self,
        *urls: str,
        token: _Token = None,
        timeout: float = 30.0,
        ca: str | os.PathLike[str] | None = None,
        server_name: str | None = None,
        ordered: bool = True,
        partitions: abc.Sequence[str | abc.Sequence[str]] | None = None,
    ) -> None:
        """`urls` are the addresses of one or more nodes, such as "http://127.0.0.1:7450".
        For a service with partitions, `partitions` has them instead, in the order of the partitions.

        `token` is that of the client, or a function that returns the present token of a user,
        or `None` for a visitor. With `ordered=False`, concurrent commands may take effect in
        another order than that of their calls.

        `timeout` is the time limit for a call and its retries, in seconds. For nodes with their
        own TLS, `ca` is the path of the cluster's `ca.crt`. `server_name` is the name in the
        certificate, if it lacks the host of the URL. Every node has the name "node".
        """
        places = _places(urls, partitions)
        tls = None if ca is None and server_name is None else _TlsContext.trusting(ca, server_name)
        #: A link for each partition.
        self._links = [_Link(nodes, token, timeout, tls) for nodes in places.values()]
        for link, place in _builtins.zip(self._links, places, strict=True):
            link.place, link.is_ordered = place, ordered

    def session(self, capabilities: dict[str, str] | None = None) -> Self:
        """Returns a client with a session, such as a worker.

        The session begins with `requests()`, and the commands of this client then belong to it.
        `capabilities` tell the module what the client can do.
        """
        return self._with(self._only().fork(capabilities or {}))

    def _partition(self, number: int) -> Self:
        if len(self._links) == 1 and self._links[0].place not in ("", "1 of 1"):
            raise ValueError("this client has only one partition: use that of the whole service")
        if not 1 <= number <= len(self._links):
            raise ValueError(f"the client has partitions 1 to {len(self._links)}, not {number}")
        if not self._links[0].place:
            raise ValueError("create the client with `partitions`")
        return self._with(self._links[number - 1])

    def _with(self, link: _Link) -> Self:
        client = copy.copy(self)
        client._links = [link]
        return client

    def _only(self) -> _Link:
        if len(self._links) > 1:
            raise _partition_needed("a session has no key", self._links)
        return self._links[0]


class Quorate(_Client, Generic[_Command, _Request]):
    """Calls a module through any node of its cluster."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for link in self._links:
            _close_quietly(link)

    def close_session(self) -> None:
        """Ends `requests()`, also in another thread, and closes the session.

        The module releases its locks and jobs at once.
        """
        for link in self._links:
            _close(link)

    def stream(self, command: _Command) -> abc.Iterator[_Request]:
        """Runs a command in a new session, and returns what the module sends to it.

        Leaving the loop closes the session.
        """
        link = _route(self._links, "command", "", command).fork({})
        return _Requests(link, _requests(link, command, owns_session=True))

    def requests(self, command: _Command | None = None) -> abc.Iterator[_Request]:
        """Returns what the module sends to this session, each request once and in order.

        A request is acknowledged when the next one is asked for. Lost connections are replaced.
        After the loop, the session lasts until it is closed or the client is gone.
        """
        link = self._only()
        link.begin_loop()
        return _Requests(link, _requests(link, command, owns_session=False))

    def _call(self, path: str, content: object, returns: str | None, key: str | None) -> Any:
        """Runs a command. `returns` is the variant of the response that holds the result."""
        link = _route(self._links, "command", path, content, key)
        return _result(_exchange(link.command(path, content, key)), "response" + path, returns)

    def _ask(self, path: str, content: object, returns: str | None) -> Any:
        """Answers a query."""
        link = _route(self._links, "query", path, content)
        return _result(_exchange(link.query(path, content)), "answer" + path, returns)

    def _live(self, path: str, content: object, returns: str | None) -> _Live[Any]:
        """Answers a query now, and again whenever the answer changes."""
        link = _route(self._links, "query", path, content).fork({})
        return _Live(link, _live_results(_LiveQuery(link, path, content, returns)))

    def _work(
        self, name: str, handler: abc.Callable[..., object], concurrency: int, *, has_result: bool
    ) -> None:
        _JobWorker(self._links, name, concurrency, has_result=has_result).run_in_threads(handler)


class _AsyncQuorate(_Client, Generic[_Command, _Request]):
    """Calls a module through any node of its cluster, with asyncio."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        for link in self._links:
            with contextlib.suppress(QuorateError):
                await _async_close(link)

    async def close_session(self) -> None:
        """Ends `requests()`, and closes the session.

        The module releases its locks and jobs at once.
        """
        for link in self._links:
            await _async_close(link)

    def stream(self, command: _Command) -> abc.AsyncGenerator[_Request, None]:
        """Runs a command in a new session, and returns what the module sends to it.

        Leaving the loop closes the session.
        """
        link = _route(self._links, "command", "", command).fork({})
        return _async_requests(link, command, owns_session=True)

    def requests(self, command: _Command | None = None) -> abc.AsyncGenerator[_Request, None]:
        """Returns what the module sends to this session, each request once and in order.

        A request is acknowledged when the next one is asked for. Lost connections are replaced.
        Cancelling the wait for a request closes the session. After the loop, the session lasts
        until it is closed or the client is gone.
        """
        link = self._only()
        link.begin_loop()
        return _async_requests(link, command, owns_session=False)

    async def _call(self, path: str, content: object, returns: str | None, key: str | None) -> Any:
        """Runs a command. `returns` is the variant of the response that holds the result."""
        link = _route(self._links, "command", path, content, key)
        return _result(await _gather(link.command(path, content, key)), "response" + path, returns)

    async def _ask(self, path: str, content: object, returns: str | None) -> Any:
        """Answers a query."""
        link = _route(self._links, "query", path, content)
        return _result(await _gather(link.query(path, content)), "answer" + path, returns)

    def _live(self, path: str, content: object, returns: str | None) -> _AsyncLive[Any]:
        """Answers a query now, and again whenever the answer changes."""
        link = _route(self._links, "query", path, content).fork({})
        return _AsyncLive(_async_live_results(_LiveQuery(link, path, content, returns)))

    async def _work(
        self, name: str, handler: abc.Callable[..., Any], concurrency: int, *, has_result: bool
    ) -> None:
        await _JobWorker(self._links, name, concurrency, has_result=has_result).run(handler)
