# Requests to `/v1/calls`, without input and output.
#
# A command is *pending* in its sequence from its beginning to its outcome. Its number identifies it
# in all attempts. Each request names the lowest pending number, so the cluster can forget the
# responses below it, and never runs a command that was given up after that.
#
# A command also has an idempotency key until the cluster is known to take numbers. If a node or a
# proxy refuses `/v1/calls`, the command goes *alone* to its own path, and only this key identifies it.

from __future__ import annotations

import builtins as _builtins
import json
import re as _re
import threading as _threading
import time
import uuid
from collections import abc

from .errors import _NotSentError
from .link import _Call, _HttpRequest

#: Time for which a node that takes no gathered calls gets none, in seconds.
_ALONE_TIME = 60.0
#: A sequence ends after this pause, in seconds. So the copies of a process that was saved and
#: restored, as on some serverless hosts, do not share one.
_SEQUENCE_PAUSE_MAX = 60.0
#: `json.loads` would cost a second parse of each result.
_RESULT_HEAD = _re.compile(rb'{"call":(\d+),"status":(\d+),.*?"body":')
#: Such a key means the same in JSON as in a header.
_PLAIN_KEY = _re.compile("[!-~]([ -~]*[!-~])?")
#: Python writes these, but they are not JSON, and would spoil a whole request.
_NOT_JSON = _re.compile(rb"[:,\[] ?(NaN|-?Infinity)[,\]}]|^(NaN|-?Infinity)$")


class _Sequence:
    """Numbers the calls of a client. Threads can share it."""

    def __init__(self) -> None:
        #: In the order of their numbers.
        self.pending: dict[int, _Call] = {}
        self._lock = _threading.RLock()
        self._id = ""
        self._numbers = 0
        self._idle_since = 0.0

    def add(self, call: _Call) -> None:
        with self._lock:
            # The monotonic clock stands still while a process is saved.
            if not self.pending and time.time() - self._idle_since > _SEQUENCE_PAUSE_MAX:
                self._id = uuid.uuid4().hex
            # With a date as its number, the cluster can refuse a repeat of any age.
            self._numbers = call.number = max(self._numbers + 1, time.time_ns() // 1000)
            self.pending[call.number] = call

    def remove(self, call: _Call) -> None:
        with self._lock:
            del self.pending[call.number]
            self._idle_since = time.time()

    def params(self) -> str:
        with self._lock:
            return f"?sequence={self._id}&pending={next(iter(self.pending))}"


def _can_share(call: _Call) -> bool:
    """Tells if a call means the same in a request with others."""
    may_lack_json = b"NaN" in call.body or b"Infinity" in call.body
    if may_lack_json and _NOT_JSON.search(call.body):
        return False
    return not call.key or _PLAIN_KEY.fullmatch(call.key) is not None


def _is_numbered(call: _Call, gathers: bool) -> bool:
    """Tells if the next attempt of a call has its number. `gathers` is about its node."""
    if not call.is_command:
        return False
    # Only its number can tell if such a command was applied.
    if not call.key and call.applied == "unknown":
        return True
    return gathers and call.link.has_sequences is not False and _can_share(call)


def _together(calls: list[_Call], sequence: _Sequence | None, after: int | None) -> _HttpRequest:
    """Returns one request for calls. They have numbers with `sequence`, and an order with `after`."""
    entries = []
    for call in calls:
        if sequence is None or not call.link.has_sequences:
            call.choose_key()
        head = f'{{"path":{json.dumps(call.path)}'
        if call.key:
            head += f',"key":{json.dumps(call.key)}'
        if sequence is not None:
            head += f',"number":{call.number}'
        if after is not None:
            head, after = f'{head},"after":{after}', call.number
        entries.append(b"%s%s%s}" % (head.encode(), call.body and b',"body":', call.body))
    params = "" if sequence is None else sequence.params()
    return _HttpRequest(calls[0], "/v1/calls" + params, b"[%s]" % b",".join(entries))


def _results_in(lines: list[bytes]) -> abc.Iterator[tuple[int, int, bytes]]:
    """Returns the position of the call, the status and the body in each line of a response."""
    for line in lines:
        if head := _RESULT_HEAD.match(line):
            yield int(head[1]), int(head[2]), line[head.end() : -1]


def _check_refusal(request: _HttpRequest, status: int, calls: int) -> None:
    """Raises if the calls of a refused request should go alone, to get their own errors."""
    if status < 500 and status not in (401, 412, 429) and (status, calls) != (413, 1):
        # The node is too old, or a proxy lacks the path.
        request.link.alone_until[request.url] = time.monotonic() + _ALONE_TIME
        raise _NotSentError(f"{request.url} refuses `/v1/calls` with the status {status}")


def _lost_result(request: _HttpRequest, *, is_of_node: bool) -> OSError:
    # A proxy may answer unknown paths with a page.
    if not is_of_node:
        request.link.alone_until[request.url] = time.monotonic() + _ALONE_TIME
    return _builtins.ConnectionError("the response lacks the result")
