# The loops of the blocking client. They only send, read and sleep, while `call.py`, `link.py` and
# `live.py` make all decisions. `async_io.py` has the same loops for asyncio.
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

import builtins as _builtins
import contextlib
import functools
import http.client
import os
import socket
import time
from collections import abc
from typing import Any, Generic, Self, cast

from .blocking_http import _open_with_urllib, _post, _process_local
from .call import _Call, _Reply
from .client import _Request
from .errors import _CONNECTION_ERRORS, QuorateError
from .link import _RECONNECT_BACKOFF, _Link
from .live import _BACKOFF_AFTER_ERROR, _LiveQuery
from .partitions import _Partition
from .routes import _Route
from .sequences import (
    _batch_request,
    _batch_results,
    _check_batch_refusal,
    _is_numbered,
    _missing_result_error,
    _Sequence,
)
from .spreading import _QueryBalancer
from .streams import _CHUNK_BYTES_MAX, SILENCE_MAX, _EventParser, _read_session_event, _Result


def _repeat(call: _Call, attempt: abc.Callable[[_Call], _Reply]) -> _Reply:
    """Makes attempts until one succeeds, and returns its reply.

    The loop also ends if `begin_attempt`, `failed` or `refused` raises the error that ends the call.
    """
    while True:
        call.begin_attempt()
        _ask_for_token(call)
        try:
            reply = attempt(call)
        except _CONNECTION_ERRORS as error:
            backoff = call.failed(error)
        else:
            if reply.status < 300:
                return reply
            backoff = call.refused(reply)
        time.sleep(backoff)


def _ask_for_token(call: _Call) -> None:
    """Gets a token from the program's callback, if there is one and the call needs a token."""
    if call.needs_token and _builtins.callable(call.link.token):
        with call.asking_for_token():
            token = call.link.token()
        call.authorize(token)


def _exchange(call: _Call) -> bytes:
    """Repeats a call until it has an outcome, and returns the JSON of its result.

    After a refusal, the route may send the call to the same cluster again, or to a different one. The
    inner loop handles the first case, and the outer loop the second.
    """
    while True:
        with _attempts_at_link(call) as attempt:
            link = call.link
            # The `with` block has given a command a number, by which this cluster recognises a repeat.
            # So stay in the block for as long as the call goes to this cluster.
            while call.link is link:
                try:
                    return _repeat(call, attempt).body
                except QuorateError as error:
                    if call.route is None:
                        raise
                    # This raises unless the route has another try.
                    call = call.route.next_call(call, error)


@contextlib.contextmanager
def _attempts_at_link(call: _Call) -> abc.Iterator[abc.Callable[[_Call], _Reply]]:
    """Yields the function that makes one attempt at the call's link.

    A command also gets a number, by which the cluster recognises its repeats. It holds that number
    until the `with` block ends.
    """
    link = call.link
    if call.is_query and len(link.urls) > 1:
        balancer: _QueryBalancer = _process_local(link, "queries", lambda: _QueryBalancer(link.urls))
        yield lambda query: _attempt_query(query, balancer, may_divert=query.is_first_attempt)
        return
    if not call.is_command:
        yield _attempt_singly
        return
    # The sequence hands out the numbers. The child of a fork must not share it, so each process has one.
    sequence: _Sequence = _process_local(link, "sequence", _Sequence)
    call.number = sequence.add(call)
    try:
        yield lambda command: _attempt_command(command, sequence)
    finally:
        sequence.remove(call.number)


def _attempt_singly(call: _Call) -> _Reply:
    """Makes one attempt at the call's own path, and not in a batch."""
    return _post(call, call.single_request())


def _attempt_query(call: _Call, balancer: _QueryBalancer, *, may_divert: bool) -> _Reply:
    """Makes one attempt at a query, at the node that `balancer` chooses (`spreading.py`)."""
    request = call.single_request()
    trip = balancer.begin_single(call, may_divert=may_divert)
    request.url = trip.url
    try:
        reply = _post(call, request, trip.patience)
        if trip.accepts(reply):
            return reply
    except (*_CONNECTION_ERRORS, ValueError):
        # A `ValueError` comes from an invalid URL.
        if not trip.is_diverted:
            raise
    finally:
        trip.end()
    return _attempt_query(call, balancer, may_divert=False)


def _attempt_command(call: _Call, sequence: _Sequence) -> _Reply:
    """Makes one attempt at a command.

    The cluster recognises a repeat by the command's number in `sequence`. Only a batch can carry that
    number, so the command is sent as a batch of one.
    """
    if not _is_numbered(call, node_takes_batches=call.link.takes_batches(call.url)):
        return _attempt_singly(call)
    request = _batch_request([call], sequence=sequence)
    reply = _post(call, request)
    if reply.status != 200:
        _check_batch_refusal(request, reply.status, call_count=1)
        return reply
    # The part after the last newline is empty, or a line that was cut off.
    complete_lines = reply.body.split(b"\n")[:-1]
    result = next(_batch_results(complete_lines), None)
    if result is None:
        # An empty body may come from a node. Other text is taken for the page of a proxy that does not
        # know the path for batches.
        raise _missing_result_error(request, is_of_node=not reply.body)
    return result.reply


def _attempt_stream(call: _Call) -> _Reply:
    """Makes one attempt to open a stream. If it succeeds, the reply has the unread response."""
    # A *patient* call waits longer for this node, usually because it has no other node to try.
    time_limit = SILENCE_MAX if call.is_patient else call.time_limit
    response = _open_with_urllib(call.single_request(), time_limit)
    if response.status >= 300:
        with response:
            return _Reply(response.status, response.read())
    # Later reads may wait longer than the opening. urllib has no public way to change the time limit of
    # an open response, so this sets it on the socket.
    cast("Any", response.fp).raw._sock.settimeout(SILENCE_MAX)
    return _Reply(response.status, b"", stream=response)


@contextlib.contextmanager
def _open_stream(call: _Call) -> abc.Iterator[http.client.HTTPResponse]:
    """Opens a stream at any node. Another thread can break the stream with `link.disconnect`."""
    response: http.client.HTTPResponse = _repeat(call, _attempt_stream).stream
    with (
        response,
        # Shutting down this copy of the socket wakes a thread that reads the response.
        socket.fromfd(response.fileno(), socket.AF_INET, socket.SOCK_STREAM) as socket_copy,
    ):
        call.link.disconnect = functools.partial(socket_copy.shutdown, socket.SHUT_RDWR)
        yield response


def _read_events(
    link: _Link, response: http.client.HTTPResponse, parser: _EventParser[_Result]
) -> abc.Iterator[_Result]:
    """Returns the values in the events of a stream, until it breaks or the link is closed."""
    with contextlib.suppress(*_CONNECTION_ERRORS):
        while not link.is_closed:
            chunk = response.read1(_CHUNK_BYTES_MAX)
            if not chunk:
                return
            for value in parser.feed(chunk):
                if link.is_closed:
                    return
                yield value


def _stream_requests(
    route: _Route, link: _Link, command: object
) -> abc.Generator[Any, None, None]:
    """Runs a command in a session of its own, and returns the module's requests to that session.

    If a partition refuses the command without any effect, the route may name a different partition.
    The link then closes its session, and opens a new one there.
    """
    try:
        while True:
            try:
                yield from _session_requests(link, route.partition, command)
                return
            except QuorateError as error:
                # This raises unless the route has another try.
                route.follow_with_stream(error, link)
            # Point `link` at the new partition. Its old session stays behind, in `abandoned_link`.
            abandoned_link = link.redirect(route.partition)
            _close_quietly(abandoned_link)
    finally:
        _close_quietly(link)


def _session_requests(
    link: _Link, partition: _Partition, command: object
) -> abc.Generator[Any, None, None]:
    """Returns the module's requests to the link's session, through one stream after another.

    Each request is acknowledged when the program asks for the next one. `command`, unless it is
    `None`, is sent once the first stream is open.
    """
    try:
        while not link.is_closed:
            call = link.stream_call()
            has_brought_event = False
            with _open_stream(call) as response:
                link.connected(response.headers["Quorate-Session"])
                if command is not None and not link.is_closed:
                    # The path is empty, because `command` includes its name.
                    _exchange(link.command_call("", command, None))
                    command = None
                parser = _EventParser(lambda event: _read_session_event(link.types, event))
                for event in _read_events(link, response, parser):
                    has_brought_event = True
                    if event.is_readable(link.note_handled):
                        yield event.request
                    link.note_handled(event.event_id)
                    try:
                        _exchange(link.acknowledgement_call(call, event.event_id))
                    except QuorateError:
                        # The next stream begins after this event, which acknowledges it too.
                        break
            # The stream has ended. Continue at the next node, after a backoff if it brought nothing.
            link.node = call.node + 1
            if not has_brought_event and not link.is_closed:
                time.sleep(_RECONNECT_BACKOFF)
    except QuorateError as error:
        # Closing the link breaks the stream on purpose, so that error is not raised.
        if not link.is_closed:
            # If the error names a split, later calls must know the new partition.
            partition.learn_split(error)
            link.note_stream_error(error)
            raise
    finally:
        if link.is_closed:
            _close_quietly(link)


def _live_results(query: _LiveQuery) -> abc.Generator[Any, None, None]:
    """Yields the answers of a live query, through one stream after another.

    Errors are yielded too, because raising one would end the generator. `_Live` raises them.
    """
    link = query.link
    while not link.is_closed:
        try:
            with _open_stream(query.next_call()) as response:
                for result in _read_events(link, response, _EventParser(query.read_event)):
                    call = query.token_call()
                    _ask_for_token(call)
                    if not query.may_deliver(call.token):
                        break
                    yield result
        except QuorateError as error:
            # `must_report` raises if no later stream can succeed, which ends the generator.
            if not link.is_closed and query.must_report(error):
                yield error
                time.sleep(_BACKOFF_AFTER_ERROR)
                continue
        if not link.is_closed:
            time.sleep(query.backoff())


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
        # This fails if another thread runs the generator. That thread then ends it.
        with contextlib.suppress(ValueError):
            self._generator.close()


class _Live(_Requests[_Result]):
    """The answers of a live query. After it has raised an error, a new `for` loop can continue."""

    def __next__(self) -> _Result:
        result = super().__next__()
        if isinstance(result, QuorateError):
            raise result
        return result


def _close(link: _Link) -> None:
    """Ends the link's loop of requests, and closes its session."""
    if not link.begin_closing():
        return
    try:
        _exchange(link.close_call())
    except QuorateError as error:
        link.finish_closing(error)
    else:
        link.finish_closing(None)


def _close_quietly(link: _Link) -> None:
    """Never fails, because a session that cannot be closed expires anyway."""
    with contextlib.suppress(QuorateError):
        _close(link)


def _close_in_process(process_id: int, link: _Link) -> None:
    """Closes a session only in the process that has opened it, and not in the child of a fork."""
    if os.getpid() == process_id:
        _close_quietly(link)
