# The classes that each generated client extends: one that blocks, and one for asyncio.
#
# A generated method only calls `_call`, `_ask`, `_live` or `_work` with these arguments:
#
# - `path` is "/NAME" for a named command or query. It is empty if `content` is the whole payload.
# - `content` has the arguments, or is `ABSENT` if the function has none.
# - `returns` says how to unwrap the result: with "value", the JSON `{"value": 7}` gives 7. With `None`,
#   the result is the whole JSON.
# - `key` is the idempotency key of a command, if the program has chosen one.
#
# A service is one cluster, or is split into several, its *partitions*. A client has a *link* to each:
# the addresses of its nodes, and a session. `link.fork` returns a link to the same nodes for a new
# session. The *place* of a link names its partition, such as "2 of 4". It is empty if the client was
# not told of partitions.

from __future__ import annotations

import contextlib
import copy
import os
from collections import abc
from typing import Any, Generic, Self, TypeVar

from .async_io import (
    _async_close,
    _async_live_results,
    _async_session_requests,
    _AsyncLive,
)
from .batching import _batched_exchange
from .blocking_io import (
    _close,
    _close_quietly,
    _exchange,
    _Live,
    _live_results,
    _Requests,
    _session_requests,
)
from .errors import QuorateError
from .link import _Link, _Token
from .live import _LiveQuery
from .partitions import _ONLY_PARTITION, _partition_needed, _route, _urls_by_place
from .shapes import _parse_result
from .tls import _TlsContext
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

        `token` is the client's secret, or a function that returns the current login token of a user.
        That function returns `None` for a visitor, who has not signed in. With `ordered=False`,
        concurrent commands may take effect in a different order from that of their calls.

        `timeout` is the time limit for a call and its retries, in seconds. For nodes with their
        own TLS, `ca` is the path of the cluster's `ca.crt`. `server_name` is the name in the
        certificate, if it lacks the host of the URL. Every node has the name "node".
        """
        urls_by_place = _urls_by_place(urls, partitions)
        tls = None
        if ca is not None or server_name is not None:
            tls = _TlsContext.trusting(ca, server_name)
        #: A link for each partition.
        self._links: list[_Link] = []
        for place, node_urls in urls_by_place.items():
            link = _Link(node_urls, token, timeout, tls)
            link.place = place
            link.is_ordered = ordered
            self._links.append(link)

    def session(self, capabilities: dict[str, str] | None = None) -> Self:
        """Returns a client with a session, such as a worker.

        The session begins with `requests()`, and the commands of this client then belong to it.
        `capabilities` tell the module what the client can do.
        """
        return self._with_link(self._session_link().fork(capabilities or {}))

    def _partition(self, number: int) -> Self:
        """Returns a client for one partition, with the connections of this client."""
        count = len(self._links)
        first_place = self._links[0].place
        # A single link with a place such as "2 of 4" comes from an earlier call of this method.
        is_whole_service = count > 1 or first_place in ("", _ONLY_PARTITION)
        if not is_whole_service:
            raise ValueError("this client has only one partition: use that of the whole service")
        if not 1 <= number <= count:
            raise ValueError(f"the client has partitions 1 to {count}, not {number}")
        if not first_place:
            raise ValueError("create the client with `partitions`")
        return self._with_link(self._links[number - 1])

    def _with_link(self, link: _Link) -> Self:
        client = copy.copy(self)
        client._links = [link]
        return client

    def _session_link(self) -> _Link:
        """Returns the link for a session. Raises if there are several partitions to choose from."""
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
        return _Requests(link, _session_requests(link, command, closes_at_end=True))

    def requests(self, command: _Command | None = None) -> abc.Iterator[_Request]:
        """Returns what the module sends to this session, each request once and in order.

        A request is acknowledged when the next one is asked for. Lost connections are replaced.
        After the loop, the session lasts until it is closed or the client is gone.
        """
        link = self._session_link()
        link.begin_loop()
        return _Requests(link, _session_requests(link, command, closes_at_end=False))

    def _call(self, path: str, content: object, returns: str | None, key: str | None) -> Any:
        """Runs a command."""
        link = _route(self._links, "command", path, content, key)
        response = _exchange(link.command_call(path, content, key))
        return _parse_result(response, "response" + path, returns)

    def _ask(self, path: str, content: object, returns: str | None) -> Any:
        """Answers a query."""
        link = _route(self._links, "query", path, content)
        answer = _exchange(link.query_call(path, content))
        return _parse_result(answer, "answer" + path, returns)

    def _live(self, path: str, content: object, returns: str | None) -> _Live[Any]:
        """Answers a query now, and again whenever the answer changes."""
        # The query gets its own link, so that closing it leaves the client's session alone.
        link = _route(self._links, "query", path, content).fork({})
        return _Live(link, _live_results(_LiveQuery(link, path, content, returns)))

    def _work(
        self, name: str, handler: abc.Callable[..., object], concurrency: int, *, has_result: bool
    ) -> None:
        """Runs `handler` for the jobs called `name`. Its result is sent only with `has_result`."""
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
        return _async_session_requests(link, command, closes_at_end=True)

    def requests(self, command: _Command | None = None) -> abc.AsyncGenerator[_Request, None]:
        """Returns what the module sends to this session, each request once and in order.

        A request is acknowledged when the next one is asked for. Lost connections are replaced.
        Cancelling the wait for a request closes the session. After the loop, the session lasts
        until it is closed or the client is gone.
        """
        link = self._session_link()
        link.begin_loop()
        return _async_session_requests(link, command, closes_at_end=False)

    async def _call(self, path: str, content: object, returns: str | None, key: str | None) -> Any:
        """Runs a command."""
        link = _route(self._links, "command", path, content, key)
        response = await _batched_exchange(link.command_call(path, content, key))
        return _parse_result(response, "response" + path, returns)

    async def _ask(self, path: str, content: object, returns: str | None) -> Any:
        """Answers a query."""
        link = _route(self._links, "query", path, content)
        answer = await _batched_exchange(link.query_call(path, content))
        return _parse_result(answer, "answer" + path, returns)

    def _live(self, path: str, content: object, returns: str | None) -> _AsyncLive[Any]:
        """Answers a query now, and again whenever the answer changes."""
        link = _route(self._links, "query", path, content).fork({})
        return _AsyncLive(_async_live_results(_LiveQuery(link, path, content, returns)))

    async def _work(
        self, name: str, handler: abc.Callable[..., Any], concurrency: int, *, has_result: bool
    ) -> None:
        """Runs `handler` for the jobs called `name`. Its result is sent only with `has_result`."""
        await _JobWorker(self._links, name, concurrency, has_result=has_result).run(handler)
