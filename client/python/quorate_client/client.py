# The classes that each generated client extends: one that blocks, and one for asyncio.
#
# Suppose that a program calls `client.book(room=7)`. The generated method `book` only calls `_call`:
#
# - `path` is "/book". It would be empty if `content` were the whole payload, without a name.
# - `content` has the arguments. It is `ABSENT` for a function without any.
# - `returns` says how to unwrap the result: with "value", the JSON `{"value": 7}` gives 7. With `None`,
#   the result is the whole JSON.
# - `key` is the idempotency key, if the program has chosen one.
#
# A service may consist of several clusters, its *partitions*. The client's *scope* is the set of those
# that it may call, by default all. A `_Route` picks the one that has room 7, and the call goes over
# its *link*, which has the addresses of its nodes. Queries (`_ask`, `_live`) work in the same way.
#
# Some calls go to the partition of the signed-in user instead (`route.needs_user`). Such a call first
# fetches the login token, which has the user's id, and then chooses its partition again.

from __future__ import annotations

import asyncio
import builtins as _builtins
import copy
import os
from collections import abc
from typing import Any, Generic, Self, TypeVar

from .async_http import _loop_local
from .async_io import (
    _async_ask_for_token,
    _async_close,
    _async_close_quietly,
    _async_live_results,
    _async_session_requests,
    _async_stream_requests,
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
    _stream_requests,
)
from .deadline import _async_deadline, _Deadline
from .errors import QuorateError
from .feeds import _async_feed_events, _feed_events
from .link import _Link, _Token
from .live import _LiveQuery
from .module_types import _ModuleTypes
from .options import _check_optional, _check_type
from .partitions import _hash_of_key, _Partition, _PartitionUrls, _urls_by_place
from .routes import _Route
from .scopes import _Scope
from .shapes import ABSENT, _parse_result
from .tls import _TlsContext
from .user_routing import _async_live_results_of_user, _at_partition_of_user, _CommandLine
from .work import _JobWorker

_Command = TypeVar("_Command")
_Request = TypeVar("_Request")
_Part = TypeVar("_Part")
_Answer = TypeVar("_Answer")
#: The program's function for `each_partition`, from the client of one partition to its answer.
_Ask = abc.Callable[[_Part], _Answer]
_AsyncAsk = abc.Callable[[_Part], abc.Awaitable[_Answer]]


class _Client:
    """The parts that the blocking client and the client for asyncio share."""

    #: The generated code sets this.
    _types = _ModuleTypes()

    def __init__(
        self,
        *urls: str,
        token: _Token = None,
        timeout: float = 30.0,
        ca: str | os.PathLike[str] | None = None,
        server_name: str | None = None,
        ordered: bool = True,
        partitions: abc.Sequence[str | abc.Sequence[str]] | None = None,
        partition_urls: _PartitionUrls | None = None,
    ) -> None:
        """`urls` are the addresses of one or more nodes, such as "http://127.0.0.1:7450".
        For a service with partitions, `partitions` has them instead, in the order of the partitions.
        `partition_urls` returns the addresses of a partition that a split has added, by its number. By
        default, and if it returns `None`, the client takes the addresses that the service names.

        `token` is the client's secret, or a function that returns the current login token of a user.
        That function returns `None` for a visitor, who has not signed in. With `ordered=False`,
        concurrent commands may take effect in a different order from that of their calls.

        `timeout` is the time limit for a call and its retries, in seconds. For nodes with their
        own TLS, `ca` is the path of the cluster's `ca.crt`. `server_name` is the name in the
        certificate, if it lacks the host of the URL. Every node has the name "node".
        """
        for url in urls:
            _check_type("the address of a node", url, "a string")
        _check_optional("`token`", token, "a string or a function")
        _check_type("`timeout`", timeout, "a number")
        _check_optional("`ca`", ca, "a path")
        _check_optional("`server_name`", server_name, "a string")
        _check_type("`ordered`", ordered, "a bool")
        _check_optional("`partitions`", partitions, "a list")
        _check_optional("`partition_urls`", partition_urls, "a function")
        # A *place* names a partition, such as "2 of 4".
        urls_by_place = _urls_by_place(urls, partitions)
        tls = None
        if ca is not None or server_name is not None:
            tls = _TlsContext.trusting(ca, server_name)
        given_partitions = []
        for place, node_urls in urls_by_place.items():
            link = _Link(self._types, node_urls, token, timeout, tls)
            link.place = place
            link.is_ordered = ordered
            given_partitions.append(_Partition(link, place, partition_urls))
        self._scope = _Scope(given_partitions)
        #: Holds the queue of commands that wait for a login token (see the asyncio `_call`). Methods
        #: such as `session` return copies of this client, which share this link, and so the queue.
        self._first_link = given_partitions[0].link

    def session(self, capabilities: dict[str, str] | None = None) -> Self:
        """Returns a client with a session, such as a worker.

        The session begins with `requests()`, and the commands of this client then belong to it.
        `capabilities` tell the module what the client can do.
        """
        _check_optional("`capabilities`", capabilities, "a dictionary")
        capabilities = capabilities or {}
        for name, value in capabilities.items():
            _check_type("the name of a capability", name, "a string")
            _check_type(f"the capability `{name}`", value, "a string")
        return self._with_scope(self._scope.with_session(capabilities))

    def _partition(self, number: int) -> Self:
        """Returns a client for one partition, with the connections of this client."""
        _check_type("the number of a partition", number, "an integer")
        partitions = self._scope.whole_service()
        for partition in partitions:
            if partition.number == number:
                return self._pinned_to(partition)
        numbers = ", ".join(str(partition.number) for partition in partitions)
        raise ValueError(f"the client has the partitions {numbers}, not {number}")

    def _partitions(self) -> list[Self]:
        return [self._pinned_to(partition) for partition in self._scope.whole_service()]

    def _partition_of(self, key: str | int) -> Self:
        """Returns a client for the partition that has a key, also after splits."""
        return self._with_scope(self._scope.with_hash(_hash_of_key(key)))

    def _pinned_to(self, partition: _Partition) -> Self:
        # A *pinned* client calls only this partition, so its calls fail once the partition is split.
        return self._with_scope(self._scope.pinned_to(partition))

    def _with_scope(self, scope: _Scope) -> Self:
        client = copy.copy(self)
        client._scope = scope
        return client

    def _parts_after(self, error: QuorateError, partition: _Partition) -> list[_Partition]:
        """Returns the parts of `partition` if `error` says that it was split. Otherwise raises `error`."""
        if error.type != "wrong-place" or partition.halves is None or self._scope.is_pinned:
            raise error
        return partition.parts()

    def _begin_loop(self) -> _Partition:
        """Prepares a loop of requests, and returns its partition. Raises if there are several."""
        # The error will say that "a session" needs a single partition, and its `applied` will be "no".
        partition = self._scope.only_partition("a session", "no")
        self._scope.link_to(partition).begin_loop(partition.place)
        return partition


class Quorate(_Client, Generic[_Command, _Request]):
    """Calls a module through any node of its cluster."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for link in self._scope.links():
            _close_quietly(link)

    def session_deadline(self) -> _Deadline:
        """Returns the deadline of the open session. Use a lock of the session only until then.

        The deadline passes before the cluster can let the session expire.
        """
        link = self._scope.link_to(self._scope.only_partition("a session", "no"))
        if link.deadline is None or link.deadline.has_passed():
            link.deadline = _Deadline(link, link.token)
        return link.deadline

    def close_session(self) -> None:
        """Ends `requests()`, also in another thread, and closes the session.

        The module releases its locks and jobs at once.
        """
        for link in self._scope.links():
            _close(link)

    def stream(self, command: _Command) -> abc.Iterator[_Request]:
        """Runs a command in a new session, and returns what the module sends to it.

        Leaving the loop closes the session.
        """
        route = _Route(self._scope, "command", "", command)
        # `fork` returns a separate link to the same nodes, which will hold the new session.
        link = self._scope.fork(route.partition, {})
        return _Requests(link, _stream_requests(route, link, command))

    def requests(self, command: _Command | None = None) -> abc.Iterator[_Request]:
        """Returns what the module sends to this session, each request once and in order.

        A request is acknowledged when the next one is asked for. Lost connections are replaced.
        After the loop, the session lasts until it is closed or the client is gone.
        """
        partition = self._begin_loop()
        link = self._scope.link_to(partition)
        return _Requests(link, _session_requests(link, partition, command))

    def _call(self, path: str, content: object, returns: str | None, key: str | None) -> Any:
        """Runs a command."""
        # Each error says in `applied` whether the command took effect. Nothing is sent yet, but if the
        # program has chosen the idempotency key, another process may have run the command already.
        applied = "unknown" if key else "no"
        route = _Route(self._scope, "command", path, content, applied)
        call = _at_partition_of_user(route, route.command_call(path, content, key))
        return _parse_result(call.link.types, _exchange(call), "response" + path, returns)

    def _ask(self, path: str, content: object, returns: str | None) -> Any:
        """Answers a query."""
        route = _Route(self._scope, "query", path, content)
        call = _at_partition_of_user(route, route.query_call(path, content))
        return _parse_result(call.link.types, _exchange(call), "answer" + path, returns)

    def _live(self, path: str, content: object, returns: str | None) -> _Live[Any]:
        """Answers a query now, and again whenever the answer changes."""
        route = _Route(self._scope, "query", path, content)
        # This call is never sent. It only fetches the token, so that the route finds the user's partition.
        _at_partition_of_user(route, route.query_call("", ABSENT))
        query = _LiveQuery(route, path, content, returns)
        return _Live(query.link, _live_results(query))

    def _follow(
        self, path: str, content: abc.Mapping[str, Any], returns: str | None
    ) -> abc.Generator[Any, None, None]:
        """Returns the events of a feed, after the position in the argument `after`."""
        newest_pages = self._live(path, {**content, "after": "now"}, returns)
        return _feed_events(content, lambda arguments: self._ask(path, arguments, returns), newest_pages)

    def _each_partition(self, ask: _Ask[Self, _Answer]) -> list[_Answer]:
        """Returns the result of `ask` for each partition. If one turns out to be split, asks its halves."""
        answers: dict[int, _Answer] = {}
        waiting = list(self._scope.whole_service())
        while waiting:
            partition = waiting.pop(0)
            try:
                answers[partition.number] = ask(self._pinned_to(partition))
            except QuorateError as error:
                waiting += self._parts_after(error, partition)
        return [answers[number] for number in _builtins.sorted(answers)]

    def _work(
        self,
        name: str,
        handler: abc.Callable[..., object],
        concurrency: int,
        time_limit: float | None = None,
        *,
        has_result: bool,
    ) -> None:
        """Runs `handler` for the jobs called `name`. Its result is sent only with `has_result`."""
        _check_type("the handler", handler, "a function")
        partitions = self._scope.partitions()
        worker = _JobWorker(partitions, name, concurrency, time_limit, has_result=has_result)
        worker.run_in_threads(handler)


class _AsyncQuorate(_Client, Generic[_Command, _Request]):
    """Calls a module through any node of its cluster, with asyncio."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        for link in self._scope.links():
            await _async_close_quietly(link)

    async def session_deadline(self) -> _Deadline:
        """Returns the deadline of the open session. Use a lock of the session only until then.

        The deadline passes before the cluster can let the session expire.
        """
        link = self._scope.link_to(self._scope.only_partition("a session", "no"))
        if link.deadline is None or link.deadline.has_passed():
            link.deadline = await _async_deadline(link)
        return link.deadline

    async def close_session(self) -> None:
        """Ends `requests()`, and closes the session.

        The module releases its locks and jobs at once.
        """
        for link in self._scope.links():
            await _async_close(link)

    def stream(self, command: _Command) -> abc.AsyncGenerator[_Request, None]:
        """Runs a command in a new session, and returns what the module sends to it.

        Leaving the loop closes the session.
        """
        route = _Route(self._scope, "command", "", command)
        return _async_stream_requests(route, self._scope.fork(route.partition, {}), command)

    def requests(self, command: _Command | None = None) -> abc.AsyncGenerator[_Request, None]:
        """Returns what the module sends to this session, each request once and in order.

        A request is acknowledged when the next one is asked for. Lost connections are replaced.
        Cancelling the wait for a request closes the session. After the loop, the session lasts
        until it is closed or the client is gone.
        """
        partition = self._begin_loop()
        return _async_session_requests(self._scope.link_to(partition), partition, command)

    async def _call(self, path: str, content: object, returns: str | None, key: str | None) -> Any:
        """Runs a command."""
        # With the program's own idempotency key, another process may have run the command already.
        applied = "unknown" if key else "no"
        route = _Route(self._scope, "command", path, content, applied)
        call = route.command_call(path, content, key)
        # If the user's id is the partition key, the command must wait for the login token, which has that
        # id. Later commands wait behind it in the queue `line`, so that they do not overtake it.
        # `_loop_local` returns the queue of the running event loop, and creates it at the first use.
        line: _CommandLine = _loop_local(self._first_link, "line", _CommandLine)
        if route.needs_user or not line.is_empty:
            await line.wait(_async_ask_for_token(call))
            call = route.choose_again(call)
        result = await _batched_exchange(call)
        return _parse_result(call.link.types, result, "response" + path, returns)

    async def _ask(self, path: str, content: object, returns: str | None) -> Any:
        """Answers a query."""
        route = _Route(self._scope, "query", path, content)
        call = route.query_call(path, content)
        if route.needs_user:
            await _async_ask_for_token(call)
            call = route.choose_again(call)
        result = await _batched_exchange(call)
        return _parse_result(call.link.types, result, "answer" + path, returns)

    def _live(self, path: str, content: object, returns: str | None) -> _AsyncLive[Any]:
        """Answers a query now, and again whenever the answer changes."""
        query = _LiveQuery(_Route(self._scope, "query", path, content), path, content, returns)
        if query.route.needs_user:
            return _AsyncLive(_async_live_results_of_user(query))
        return _AsyncLive(_async_live_results(query))

    def _follow(
        self, path: str, content: abc.Mapping[str, Any], returns: str | None
    ) -> abc.AsyncGenerator[Any, None]:
        """Returns the events of a feed, after the position in the argument `after`."""
        newest_pages = self._live(path, {**content, "after": "now"}, returns)
        return _async_feed_events(
            content, lambda arguments: self._ask(path, arguments, returns), newest_pages
        )

    async def _each_partition(self, ask: _AsyncAsk[Self, _Answer]) -> list[_Answer]:
        """Returns the result of `ask` for each partition. If one turns out to be split, asks its halves."""
        answers: dict[int, _Answer] = {}

        async def ask_partition(partition: _Partition) -> None:
            try:
                answers[partition.number] = await ask(self._pinned_to(partition))
            except QuorateError as error:
                await ask_all(self._parts_after(error, partition))

        async def ask_all(partitions: list[_Partition]) -> None:
            await asyncio.gather(*(ask_partition(partition) for partition in partitions))

        await ask_all(self._scope.whole_service())
        return [answers[number] for number in _builtins.sorted(answers)]

    async def _work(
        self,
        name: str,
        handler: abc.Callable[..., Any],
        concurrency: int,
        time_limit: float | None = None,
        *,
        has_result: bool,
    ) -> None:
        """Runs `handler` for the jobs called `name`. Its result is sent only with `has_result`."""
        _check_type("the handler", handler, "a function")
        partitions = self._scope.partitions()
        worker = _JobWorker(partitions, name, concurrency, time_limit, has_result=has_result)
        await worker.run(handler)
