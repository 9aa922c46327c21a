# Parses server-sent events, the format in which a node streams requests and live answers.
#
# An event consists of lines such as `id: 7` and `data: {…}`, and ends with an empty line. A line that
# begins with a colon is a comment, which only shows that the connection is alive.

from __future__ import annotations

import typing as _typing
from collections import abc
from typing import Any, Generic, TypeVar

from .errors import QuorateError
from .shapes import _parse_result

_Result = TypeVar("_Result")
#: The fields of an event by name. A comment counts as an event without fields.
_ServerEvent = dict[bytes, bytes]

#: A node that is silent for this time counts as dead, in seconds. On an idle stream, a node sends a
#: comment every 5 s.
SILENCE_MAX = 15.0
#: Maximum number of bytes that are read from a connection at once.
_CHUNK_BYTES_MAX = 1 << 16


class _SessionEvent(_typing.NamedTuple):
    """A request of the module to a session."""

    event_id: str
    request: Any


def _read_session_event(event: _ServerEvent) -> list[_SessionEvent]:
    """Returns the request in an event of a session's stream, or nothing for a comment."""
    if not event:
        return []
    # A node sends an event of the type `error` if the module cannot convert a request to JSON.
    if event.get(b"event") == b"error":
        raise QuorateError("no-json", event[b"data"].decode(), "unknown")
    return [_SessionEvent(event[b"id"].decode(), _parse_result(event[b"data"], "request", None))]


class _EventParser(Generic[_Result]):
    """Splits the bytes of a stream into events. `read` turns each event into any number of values."""

    def __init__(self, read: abc.Callable[[_ServerEvent], list[_Result]]) -> None:
        self._read = read
        self._partial_line = b""
        self._partial_event: _ServerEvent = {}

    def feed(self, chunk: bytes) -> abc.Iterator[_Result]:
        """Returns the values of all events that this chunk completes."""
        lines = (self._partial_line + chunk).split(b"\n")
        self._partial_line = lines.pop()
        for line in lines:
            name, _, value = line.rstrip(b"\r").partition(b": ")
            # Empty lines and comments are not fields. Their `name` is "", or ":" for a bare colon.
            is_field = name not in (b"", b":")
            if is_field:
                self._partial_event[name] = self._partial_event.get(name, b"") + value
            elif line.startswith(b":"):
                yield from self._read({})
            elif b"data" in self._partial_event:
                # An empty line completes the event.
                event = self._partial_event
                self._partial_event = {}
                yield from self._read(event)
