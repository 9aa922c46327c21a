# Server-sent events.

from __future__ import annotations

from collections import abc
from typing import Any, Generic, TypeVar

from .errors import QuorateError
from .shapes import _result

_Result = TypeVar("_Result")

#: A node that is silent for this time is dead, in seconds. Idle streams get a line every 5 s.
SILENCE_MAX = 15.0


def _request_of(event: dict[bytes, bytes]) -> list[tuple[str, Any]]:
    """Returns the id and the request in the event of a session."""
    if event.get(b"event") == b"error":
        raise QuorateError("no-json", event[b"data"].decode(), "unknown")
    return [(event[b"id"].decode(), _result(event[b"data"], "request", None))] if event else []


class _EventParser(Generic[_Result]):
    """Reads server-sent events. `read` returns the values in an event. A comment has no fields."""

    def __init__(self, read: abc.Callable[[dict[bytes, bytes]], list[_Result]]) -> None:
        self._read = read
        self._rest = b""
        self._fields: dict[bytes, bytes] = {}

    def feed(self, chunk: bytes) -> abc.Iterator[_Result]:
        """Returns the values of each event that is complete now."""
        *lines, self._rest = (self._rest + chunk).split(b"\n")
        for line in lines:
            name, _, value = line.rstrip(b"\r").partition(b": ")
            if name and name != b":":
                self._fields[name] = self._fields.get(name, b"") + value
            elif line.startswith(b":"):
                yield from self._read({})
            elif b"data" in self._fields:
                fields, self._fields = self._fields, {}
                yield from self._read(fields)
