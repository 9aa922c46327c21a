# The loops of the client for asyncio. They only send, read and sleep, while `call.py`, `link.py` and
# `live.py` make all decisions. `blocking_io.py` has the same loops for the blocking client.
#
# Suppose that a program sends the command `book`. A `_Call` has the state of this *call*, which takes
# one *attempt* after another until a node answers. The call goes over a *link*, the client's state for
# one cluster: the addresses of its nodes, and the session. If a service has several clusters, its
# partitions, the call's *route* chooses one, and may choose again after a refusal.
#
# The module may then send a *request*, a message to the client's session. Requests, and the answers of
# live queries, arrive as the *events* of a *stream*: an HTTP response that stays open. If a stream
# breaks, the loop opens another one.

from __future__ import annotations

import asyncio
import builtins as _builtins
import contextlib
from collections import abc
from typing import Any, Generic, Self, cast

from .async_http import _AsyncResponse, _restart_timeout
from .batching import _batched_exchange
from .call import _Call, _Reply
from .errors import _CONNECTION_ERRORS, QuorateError
from .link import _RECONNECT_BACKOFF, _Link
from .live import _BACKOFF_AFTER_ERROR, _LiveQuery
from .partitions import _Partition
from .routes import _Route
from .streams import SILENCE_MAX, _EventParser, _read_session_event, _Result


async def _async_repeat(
    call: _Call, attempt: abc.Callable[[_Call], abc.Awaitable[_Reply]]
) -> _Reply:
    """Makes attempts until one succeeds, and returns its reply. `attempt` must limit its own time.

    The loop also ends if `begin_attempt`, `failed` or `refused` raises the error that ends the call.
    """
    while True:
        call.begin_attempt()
        await _async_ask_for_token(call)
        try:
            reply = await attempt(call)
        except _CONNECTION_ERRORS as error:
            backoff = call.failed(error)
        else:
            if reply.status < 300:
                return reply
            backoff = call.refused(reply)
        await asyncio.sleep(backoff)


async def _async_ask_for_token(call: _Call) -> None:
    """Gets a token from the program's callback, if there is one and the call needs a token."""
    if call.needs_token and _builtins.callable(call.link.token):
        with call.asking_for_token():
            token = call.link.token()
            if isinstance(token, abc.Awaitable):
                async with asyncio.timeout(call.time_left):
                    token = await token
        call.authorize(token)


async def _async_attempt_singly(call: _Call) -> _Reply:
    """Makes one attempt in an HTTP request of its own, and not in a batch."""
    async with asyncio.timeout(call.time_limit) as silence:
        response = await _AsyncResponse.send(call.single_request())
        return await _read_reply(call, response, silence)


async def _async_attempt_stream(call: _Call) -> _Reply:
    """Makes one attempt to open a stream. After a success, the reply has the open response."""
    async with asyncio.timeout(call.time_limit) as silence:
        response = await _AsyncResponse.send(call.single_request())
        if response.status >= 300:
            return await _read_reply(call, response, silence)
        return _Reply(response.status, b"", stream=response)


async def _read_reply(call: _Call, response: _AsyncResponse, silence: asyncio.Timeout) -> _Reply:
    body = await response.body(lambda: _restart_timeout(silence, call.time_limit))
    return _Reply(response.status, body)


async def _async_open_stream(call: _Call) -> _AsyncResponse:
    """Opens a stream at any node. The caller must close the response."""
    reply = await _async_repeat(call, _async_attempt_stream)
    return cast("_AsyncResponse", reply.stream)


class _AsyncEvents(Generic[_Result]):
    """The values in the events of a stream, until it breaks or the link is closed."""

    def __init__(
        self, link: _Link, response: _AsyncResponse, parser: _EventParser[_Result]
    ) -> None:
        self._link = link
        self._response = response
        self._parser = parser
        #: The values of the last chunk that are not returned yet.
        self._values: abc.Iterator[_Result] = iter(())

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> _Result:
        # A broken or silent connection only ends the iteration. The caller opens the next stream.
        with contextlib.suppress(*_CONNECTION_ERRORS):
            while not self._link.is_closed:
                # Return a value of the last chunk. If none is left, read the next chunk.
                with contextlib.suppress(_builtins.StopIteration):
                    return next(self._values)
                async with asyncio.timeout(SILENCE_MAX):
                    chunk = await self._response.read()
                if not chunk:
                    break
                self._values = self._parser.feed(chunk)
        raise _builtins.StopAsyncIteration


async def _async_stream_requests(
    route: _Route, link: _Link, command: object
) -> abc.AsyncGenerator[Any, None]:
    """Runs a command in a session of its own, and returns the module's requests to that session.

    The partition may refuse the session or the command, for example after a split. If the command has
    had no effect, this closes the session, and starts again at the partition that `route` chooses.
    """
    try:
        while True:
            requests = _async_session_requests(link, route.partition, command)
            try:
                async with contextlib.aclosing(requests):
                    async for request in requests:
                        yield request
                return
            except QuorateError as error:
                # Set `route.partition` to the next partition to try, or raise the error.
                route.follow_with_stream(error, link)
            # Point `link` at the new partition. Its session cannot move along, so `redirect` returns a
            # second link, through which the old session can be closed.
            link_to_old_session = link.redirect(route.partition)
            await _async_close_quietly(link_to_old_session)
    finally:
        await _async_close_quietly(link)


async def _async_session_requests(
    link: _Link, partition: _Partition, command: object
) -> abc.AsyncGenerator[Any, None]:
    """Returns the module's requests to the link's session, through one stream after another.

    Each request is acknowledged when the program asks for the next one. If a stream breaks, a new
    stream at the next node continues after the last request.

    `command`, unless it is `None`, is sent once the first stream is open.
    """
    try:
        while not link.is_closed:
            call = link.stream_call()
            has_brought_event = False
            with contextlib.closing(await _async_open_stream(call)) as response:
                # Closing the link calls `disconnect`, which ends the wait for the next event.
                link.disconnect = response.close
                link.connected(response.headers["quorate-session"])
                if command is not None and not link.is_closed:
                    # The path is empty, because `command` includes its name.
                    await _batched_exchange(link.command_call("", command, None))
                    command = None
                parser = _EventParser(lambda event: _read_session_event(link.types, event))
                async for event in _AsyncEvents(link, response, parser):
                    has_brought_event = True
                    if event.is_readable(link.note_handled):
                        yield event.request
                    if not await _async_acknowledge(call, event.event_id):
                        # Open a new stream. Its `Last-Event-ID` acknowledges this event instead.
                        break
            # The stream has ended. Continue at the next node.
            link.node = call.node + 1
            if not has_brought_event and not link.is_closed:
                await asyncio.sleep(_RECONNECT_BACKOFF)
    except QuorateError as error:
        # Closing the link breaks the stream on purpose.
        if not link.is_closed:
            # If the error reports a split, remember the new partitions for later calls.
            partition.learn_split(error)
            link.note_stream_error(error)
            raise
    except asyncio.CancelledError:
        # Cancelling the wait for a request closes the session, in the `finally` below.
        link.is_closed = True
        raise
    finally:
        if link.is_closed:
            await _async_close_quietly(link)


async def _async_acknowledge(stream: _Call, event_id: str) -> bool:
    """Notes that the program has handled an event. Returns false if the stream must be replaced."""
    link = stream.link
    link.note_handled(event_id)
    # A worker acknowledges only some events. Each acknowledgement covers the earlier events too.
    if not link.needs_acknowledgement(event_id):
        return True
    try:
        await _async_repeat(link.acknowledgement_call(stream, event_id), _async_attempt_singly)
    except QuorateError:
        return False
    return True


async def _async_live_results(query: _LiveQuery) -> abc.AsyncGenerator[Any, None]:
    """Yields the answers of a live query, through one stream after another.

    Errors are yielded too, because raising one would end the generator. `_AsyncLive` raises them. The
    loop ends when the generator is closed, or when `must_report` raises an error that is final.
    """
    while True:
        try:
            with contextlib.closing(await _async_open_stream(query.next_call())) as response:
                parser = _EventParser(query.read_event)
                async for result in _AsyncEvents(query.link, response, parser):
                    call = query.token_call()
                    await _async_ask_for_token(call)
                    if not query.may_deliver(call.token):
                        break
                    yield result
        except QuorateError as error:
            if query.must_report(error):
                yield error
                await asyncio.sleep(_BACKOFF_AFTER_ERROR)
                continue
        await asyncio.sleep(query.backoff())


class _AsyncLive(Generic[_Result]):
    """The answers of a live query. After a refusal or a `timeout`, a new `async for` continues."""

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


async def _async_close(link: _Link) -> None:
    """Ends the link's loop of requests, and closes its session."""
    if not link.begin_closing():
        return
    try:
        await _async_repeat(link.close_call(), _async_attempt_singly)
    except QuorateError as error:
        link.finish_closing(error)
    else:
        link.finish_closing(None)


async def _async_close_quietly(link: _Link) -> None:
    """Never fails, because a session that cannot be closed expires anyway."""
    with contextlib.suppress(QuorateError):
        await _async_close(link)
