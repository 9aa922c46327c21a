# Keeps a live query going, through one stream after another. This file does no input or output.
#
# A live query gets a new answer whenever the answer changes. Its *results* are these answers, and the
# errors with which the module refuses the query. The caller runs this loop:
#
# 1. `next_call` returns the call that opens a stream.
# 2. `read_event` takes each event of the stream, and returns the results for the program.
# 3. Before each result, the caller gets a token for `token_call`, and passes it to `may_deliver`.
# 4. When the stream has ended, `backoff` returns the time before the next one.
#
# If one of these steps raises a `QuorateError`, `must_report` decides if the program gets it.
#
# The query is in one of two states. It is *waiting* until a stream brings a first answer, and fails
# with a timeout if that takes too long. It is then *following*, without a time limit, until it needs
# the next stream.
#
# An answer is never older than an earlier one. If a stream begins with older data, the query tries the
# next node. It fails once all nodes have had older data.
#
# The query belongs to the user of its first token, and fails once the token function names somebody
# else. Only a visitor's query goes on, as the user who has signed in.
#
# A service can have several clusters, its partitions, and the query's *route* chooses one
# (`routes.py`). The query moves to a different partition after a split, or after a *forward*: an error
# with which the module says that a row is in a different partition.

from __future__ import annotations

import builtins as _builtins
import contextlib
import random as _random
import time
import urllib.parse
from typing import Any

from .call import _LIVE_PATH, _Call
from .errors import QuorateError, _error_of
from .module_types import _ModuleTypes
from .routes import _Route
from .shapes import ABSENT, _decode_result, _encode_payload, _parse
from .streams import SILENCE_MAX, _ServerEvent
from .tokens import _sender_of

#: A stream can have several queries, each under a name that the client chooses. Here it has one.
_QUERY_NAME = "q"
#: Backoff if the program continues its loop after an error, in seconds.
_BACKOFF_AFTER_ERROR = 0.5
#: The backoff between streams is random, up to a limit. That limit begins at the minimum, and doubles
#: with each short stream in a row, up to the maximum. Both are in seconds.
_LIVE_BACKOFF_MIN = 0.5
_LIVE_BACKOFF_MAX = 5.0
#: A stream that ends within this many seconds is short.
_SHORT_STREAM_TIME = 1.0


class _LeaveStreamError(_builtins.EOFError):
    """Ends a stream like a broken connection, so that the query continues at the next node."""


class _LiveQuery:
    def __init__(self, route: _Route, path: str, content: object, returns: str | None) -> None:
        """`path` is "/NAME", or empty if `content` is the whole query and not just its arguments.

        `returns` is the variant from which each answer is unwrapped, or `None`.
        """
        self.route = route
        #: A *link* has the URLs of a cluster, and the node to ask next. The query has its own copy, so
        #: that closing it does not end the client's session.
        self.link = route.partition.fork({})
        #: The call that has opened the newest stream.
        self._call: _Call | None = None
        #: True if the next stream is the first at a different partition.
        self._has_moved = False
        self._query = _whole_query(self.link.types, path, content)
        #: Names the type of the answers, by which they are decoded (`shapes.py`).
        self._shape_name = "answer" + path
        #: If set, each answer arrives as `{returns: value}`, and the program gets only the value.
        self._returns = returns
        #: The data of the newest event. A new stream may repeat it, which is not news.
        self._latest_data = b""
        #: The log index of the newest event.
        self._latest_index = 0
        self._stream_began = 0.0
        #: Number of streams in a row that were short.
        self._short_streams = 0
        #: Number of streams in a row that began with older data.
        self._outdated_streams = 0
        #: While the query is waiting, the time at which it fails. `None` while it is following.
        self._deadline: float | None = None
        #: The error of the last stream, if it was held back because it may be temporary.
        self._held_error: QuorateError | None = None
        #: The sender of the query's tokens. `None` before the first result.
        self._sender: str | None = None
        #: True from `token_call` until the program may have the result.
        self._is_undelivered = False

    def next_call(self) -> _Call:
        """Returns the call that opens the next stream. Raises if the query has waited too long."""
        now = time.monotonic()
        self._stream_began = now
        if self._is_undelivered:
            # The program lacks the newest result, so that is news even if it has not changed.
            self._latest_data = b""
        if self._deadline is None:
            self._deadline = now + self.link.timeout
        held_error = self._held_error
        self._held_error = None
        if now > self._deadline:
            if held_error is not None:
                raise held_error
            raise QuorateError("timeout", "the nodes accept the query, but send no answer", "no")
        self._call = _Call(self.link, _LIVE_PATH, {_QUERY_NAME: self._query}, {})
        return self._call

    def read_event(self, event: _ServerEvent) -> list[Any]:
        """Returns the new result in an event, if it has one. Raises if the stream must end."""
        # On an idle stream, a node sends comment lines as keep-alives. They arrive as empty events.
        is_comment = not event
        if is_comment:
            self._check_waiting_time()
            return []
        if event.get(b"event") == b"end":
            raise _error_of_end(self.link.types, _parse(event[b"data"]))
        # Only events without a type have answers. A later release may add further types.
        if b"event" in event:
            return []

        index = int(event[b"id"])
        self._check_not_older(index)
        # The stream has brought an answer, so the query is following.
        self._latest_index = index
        self._outdated_streams = 0
        self._deadline = None

        data = event[b"data"]
        if data == self._latest_data:
            return []
        result = self._read_result(_parse(data)[_QUERY_NAME])
        # If the query cannot follow a forward, the program gets it like any other refusal.
        if isinstance(result, QuorateError) and self._follow_if_forward(result):
            raise _LeaveStreamError
        self._latest_data = data
        return [result]

    def token_call(self) -> _Call:
        """Returns a call that is never sent. It only fetches the current token."""
        self._is_undelivered = True
        return _Call(self.link, _LIVE_PATH, ABSENT, {})

    def may_deliver(self, token: str | None) -> bool:
        """Tells if the stream is that of the user with the current `token`. If not, another must follow.

        Raises if the user of the query is no longer signed in.
        """
        if token is not None and not self._is_stream_of(token):
            return False
        self._is_undelivered = False
        return True

    def _is_stream_of(self, token: str) -> bool:
        assert self._call is not None
        assert self._call.token is not None
        of_stream = _sender_of(self._call.token)
        current = _sender_of(token)
        for sender in (of_stream, current):
            # A query that is routed by the user's id is at the wrong partition after a sign-in.
            may_change = self._sender is None or (self._sender == "visitor" and not self.route.needs_user)
            if sender != self._sender and not may_change:
                message = "the user who began this live query is no longer signed in"
                raise QuorateError("other-user", message, "no")
            self._sender = sender
        return of_stream == current

    def _follow_if_forward(self, error: QuorateError) -> bool:
        """Returns true if `error` is a forward, and the query has moved to the partition it names."""
        if error._forward_hash is None:
            return False
        with contextlib.suppress(QuorateError):
            self._follow(error)
            return True
        return False

    def _follow(self, error: QuorateError) -> None:
        """Turns the query to the partition to which its route leads. Raises if there is none."""
        self.route.follow(error, None if self._call is None else self._call.token)
        self.link.redirect(self.route.partition)
        self._has_moved = True
        # Each cluster has a log of its own.
        self._latest_index = 0

    def _check_waiting_time(self) -> None:
        """Leaves a stream that has sent only keep-alives for too long, and no first answer."""
        if self._deadline is None:
            return
        if time.monotonic() > min(self._deadline, self._stream_began + SILENCE_MAX):
            raise _LeaveStreamError

    def _check_not_older(self, index: int) -> None:
        if index >= self._latest_index:
            return
        self._outdated_streams += 1
        if self._outdated_streams < len(self.link.urls):
            raise _LeaveStreamError
        message = "the nodes have older data than before; the cluster may have been restored"
        raise QuorateError("older-data", message, "no")

    def _read_result(self, result: dict[str, Any]) -> Any:
        """Returns an answer or a `QuorateError`. After such an error, the stream continues."""
        if "problem" in result:
            return _error_of(self.link.types, result["problem"])
        try:
            return _decode_result(self.link.types, result["answer"], self._shape_name, self._returns)
        except QuorateError as error:
            return error

    def must_report(self, error: QuorateError) -> bool:
        """Decides what happens to an error that has ended a stream. There are four cases:

        - The partition has been split, and the query continues at its half. Returns false.
        - The error is likely to pass, and there is time left. Returns false, and holds it back.
        - A later stream may succeed, but the program must get the error. Returns true.
        - No later stream can succeed. Raises the error.
        """
        if error.type == "wrong-place":
            self._follow(error)
            return False
        is_likely_to_pass = _is_likely_to_pass(error)
        if is_likely_to_pass and self._has_time_left():
            self._held_error = error
            return False
        may_succeed_later = is_likely_to_pass or error.type in ("timeout", "unauthorized")
        if not may_succeed_later:
            raise error
        # The program gets the error. If it continues its loop, the time limit starts again, and the
        # program gets the next answer even if that has not changed.
        self._deadline = None
        self._latest_data = b""
        return True

    def _has_time_left(self) -> bool:
        return self._deadline is None or time.monotonic() <= self._deadline

    def backoff(self) -> float:
        """Moves on to the next node, and returns the seconds before the next stream."""
        if self._has_moved:
            self._has_moved = False
            return 0.0
        self.link.node += 1
        was_short = time.monotonic() - self._stream_began < _SHORT_STREAM_TIME
        # After four doublings, the limit is at its maximum.
        self._short_streams = min(self._short_streams + 1, 4) if was_short else 0
        limit = min(_LIVE_BACKOFF_MIN * 2.0**self._short_streams, _LIVE_BACKOFF_MAX)
        # The time is random, so that the clients of a failed node do not reach the next one together.
        return _random.uniform(0.0, limit)


def _whole_query(types: _ModuleTypes, path: str, content: object) -> object:
    """Returns a query together with its name: `"name"` or `{"name": content}`."""
    content = _encode_payload(types, content, "query" + path)
    if not path:
        return content
    name = urllib.parse.unquote(path[1:])
    return name if content is ABSENT else {name: content}


def _error_of_end(types: _ModuleTypes, problem: dict[str, Any]) -> Exception:
    """Reads the event with which a node ends a stream. Its data is an error in RFC 9457 format."""
    has_token_expired = problem["status"] == 401
    is_fault_of_node = problem["status"] >= 500
    # The next stream asks for a fresh token and goes to the next node, so it may succeed.
    if has_token_expired or is_fault_of_node:
        return _LeaveStreamError()
    return _error_of(types, problem)


def _is_likely_to_pass(error: QuorateError) -> bool:
    """Tells if a failure usually ends by itself, as those of a login provider or a proxy do."""
    if error.type == "no-token":
        return True
    status = error._proxy_status
    return status is not None and (500 <= status <= 599 or status in (408, 429))
