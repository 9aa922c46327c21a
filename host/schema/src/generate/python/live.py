# Live queries, without input and output.
#
# A query either *waits* for a first answer, with a deadline, or *follows* its stream. The caller runs
# this loop: `call` gives the request for a stream, `results` reads each event, and `ended` gives the
# backoff after the stream. If the request fails, `must_report` decides if the program learns of it.
#
# An answer is never older than an earlier one. A stream that begins with older data is left for the
# next node, and the query fails once each node has had only older data.

from __future__ import annotations

import builtins as _builtins
import math as _math
import random as _random
import re as _re
import time
import urllib.parse
from typing import Any

from .errors import QuorateError, _error_of
from .link import _LIVE, _Call, _Link
from .shapes import ABSENT, _parse, _sent, _typed
from .streams import SILENCE_MAX

#: Failures of a stream that mostly pass, such as those of a login provider or a proxy.
_PASSING_FAILURE = _re.compile("no-token|http status (5|408|429)")
#: Time before a query tries again, when its loop goes on after an error, in seconds.
_PAUSE_AFTER_ERROR = 0.5


class _LiveQuery:
    """A live query, through one stream after the other. A result is an answer or an error."""

    def __init__(self, link: _Link, path: str, content: object, returns: str | None) -> None:
        self.link = link
        name = urllib.parse.unquote(path[1:])
        content = _sent(content, "query" + path)
        self._query = content if not path else name if content is ABSENT else {name: content}
        self._kind = "answer" + path
        self._returns = returns
        #: The newest event, which a new stream may repeat, and its log index.
        self._data = b""
        self._index = 0
        #: Numbers of streams in a row that were short, and that began with older data.
        self._short = 0
        self._older = 0
        self._began = 0.0
        #: Time at which the wait for a first answer becomes an error. `None` after this answer.
        self._deadline: float | None = None
        #: The failure that has prevented the last stream, if it may pass.
        self._passing: QuorateError | None = None

    def call(self) -> _Call:
        self._began = time.monotonic()
        self._deadline = self._deadline or self._began + self.link.timeout
        passing, self._passing = self._passing, None
        if self._began > self._deadline:
            message = "the nodes accept the query, but send no answer"
            raise passing or QuorateError("timeout", message, "no")
        return _Call(self.link, _LIVE, {"q": self._query}, {})

    def results(self, event: dict[bytes, bytes]) -> list[Any]:
        """Returns the new result in an event, if it has one. Raises if the stream must end."""
        if not event:
            # Comments do not replace the first answer.
            if self._deadline and time.monotonic() > min(self._deadline, self._began + SILENCE_MAX):
                raise _builtins.EOFError
            return []
        data = event[b"data"]
        if event.get(b"event") == b"end":
            problem = _parse(data)
            if problem["status"] != 401 and problem["status"] < 500:
                raise _error_of(problem)
            raise _builtins.EOFError
        if b"event" in event:
            return []
        if int(event[b"id"]) < self._index:
            self._older += 1
            if self._older < len(self.link.urls):
                raise _builtins.EOFError
            message = "the nodes have older data than before; the cluster may have been restored"
            raise QuorateError("older-data", message, "no")
        self._index, self._older, self._deadline = int(event[b"id"]), 0, None
        if data == self._data:
            return []
        self._data = data
        result = _parse(data)["q"]
        if "problem" in result:
            return [_error_of(result["problem"])]
        try:
            return [_typed(result["answer"], self._kind, self._returns)]
        except QuorateError as error:
            return [error]

    def must_report(self, error: QuorateError) -> bool:
        """Tells if the program must learn of a failed call. Raises if no later call can succeed."""
        is_passing = _PASSING_FAILURE.match(f"{error.type} {error}")
        if not is_passing and error.type not in ("timeout", "unauthorized"):
            raise error
        if is_passing and time.monotonic() <= (self._deadline or _math.inf):
            self._passing = error
            return False
        # The next answer is news after this error, even if it has not changed.
        self._data, self._deadline = b"", None
        return True

    def ended(self) -> float:
        """Returns the backoff. It is random, because all clients of a node lose it together."""
        self.link.node += 1
        self._short = min(self._short + 1, 4) if time.monotonic() - self._began < 1 else 0
        return _random.uniform(0.0, min(0.5 * 2.0**self._short, 5.0))
