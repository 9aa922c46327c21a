# Batches of calls, and the numbers of commands. This file does no input or output.
#
# A *batch* is a request to `/v1/calls` with one or more calls. The node answers it with one line of
# JSON for each call.
#
# The commands of a client form a *sequence*, in which each has a number. A batch carries these
# numbers, and the cluster recognises a repeat by them. A command is *pending* from its beginning to
# its outcome. Each batch also names the lowest pending number. The cluster can then forget the
# responses below that number, and never runs a late copy of a command that the client has dropped.
#
# Some proxies refuse batches. A command then goes *singly* to its own path, such as
# `/v1/call/set`, where only an idempotency key identifies it. So commands get such a key too, until
# a response shows that the cluster takes numbers.

from __future__ import annotations

import builtins as _builtins
import json
import re as _re
import threading as _threading
import time
import typing as _typing
import uuid
from collections import abc

from .call import _BATCH_PATH, _Call, _HttpRequest, _Reply
from .errors import _NotSentError

#: After this idle time, a new sequence begins, in seconds. Some serverless hosts save a process and
#: restore several copies of it, and these copies must not share a sequence.
_SEQUENCE_IDLE_MAX = 60.0
#: Matches the start of a line such as `{"call":0,"status":200,"body":RESULT}`, up to RESULT. The
#: caller parses RESULT later, so `json.loads` on the whole line would parse it twice.
_RESULT_HEAD = _re.compile(rb'{"call":(?P<position>\d+),"status":(?P<status>\d+),.*?"body":')
#: Matches printable ASCII without a space at either end. Such an idempotency key means the same in
#: JSON as in a header.
_PLAIN_KEY = _re.compile("[!-~]([ -~]*[!-~])?")
#: Matches `NaN` or `Infinity` as a value. Python writes these, but they are not JSON.
_NOT_JSON = _re.compile(rb"[:,\[] ?(NaN|-?Infinity)[,\]}]|^(NaN|-?Infinity)$")


class _Sequence:
    """Numbers the calls of a client. Threads can share it."""

    def __init__(self) -> None:
        #: The calls without an outcome, in the order of their numbers.
        self.pending: dict[int, _Call] = {}
        self._lock = _threading.RLock()
        #: A random name for the sequence. The first call chooses it, whatever the clock says.
        self._id = ""
        self._last_number = 0
        #: A time of the wall clock, because the monotonic clock stands still in a saved process.
        self._idle_since = float("-inf")

    def add(self, call: _Call) -> int:
        """Returns a new number for a call. The caller must `remove` that number in the end."""
        with self._lock:
            if not self.pending and time.time() - self._idle_since > _SEQUENCE_IDLE_MAX:
                self._id = uuid.uuid4().hex
            # A number is also a time in microseconds. So the cluster can tell that a command is too
            # old, and refuse it, even after it has forgotten the sequence.
            now_in_micros = time.time_ns() // 1000
            self._last_number = max(self._last_number + 1, now_in_micros)
            self.pending[self._last_number] = call
            return self._last_number

    def remove(self, number: int) -> None:
        with self._lock:
            del self.pending[number]
            self._idle_since = time.time()

    def query_string(self) -> str:
        with self._lock:
            lowest_pending = next(iter(self.pending))
            return f"?sequence={self._id}&pending={lowest_pending}"


def _can_be_batched(call: _Call) -> bool:
    """Tells if a call means the same in a batch as on its own, and cannot spoil the batch."""
    # The search for the plain words is much faster than the pattern.
    may_be_invalid = b"NaN" in call.body or b"Infinity" in call.body
    if may_be_invalid and _NOT_JSON.search(call.body):
        return False
    return not call.key or _PLAIN_KEY.fullmatch(call.key) is not None


def _is_numbered(call: _Call, *, node_takes_batches: bool) -> bool:
    """Tells if the next attempt of a call is sent with its number."""
    if not call.is_command:
        return False
    # An earlier attempt without an idempotency key may have run the command. The cluster can then
    # recognise the repeat only by its number.
    if not call.key and call.applied == "unknown":
        return True
    # `link` is the client's state for one cluster. Its `has_sequences` says if that cluster takes
    # numbered commands. While this is not known, it is `None`, and the client tries them.
    may_take_numbers = call.link.has_sequences is not False
    return node_takes_batches and may_take_numbers and _can_be_batched(call)


def _batch_request(
    calls: list[_Call], *, sequence: _Sequence | None = None, after: int | None = None
) -> _HttpRequest:
    """Returns the request for a batch.

    With `sequence`, the calls carry their numbers. With `after`, the cluster runs each call only
    after the one before it. `after` is then the number of the command before the first call, or 0.
    """
    is_numbered = sequence is not None
    entries = []
    for call in calls:
        # A command also needs an idempotency key, unless the cluster is known to take its number.
        are_numbers_enough = is_numbered and call.link.has_sequences
        if not are_numbers_enough:
            call.ensure_key()
        entries.append(_batch_entry(call, is_numbered=is_numbered, after=after))
        if after is not None:
            after = call.number
    query_string = "" if sequence is None else sequence.query_string()
    body = b"[" + b",".join(entries) + b"]"
    return _HttpRequest(calls[0], _BATCH_PATH + query_string, body)


def _batch_entry(call: _Call, *, is_numbered: bool, after: int | None) -> bytes:
    """Returns the JSON object for one call. It is built by hand, because the body is JSON already."""
    fields = f'"path":{json.dumps(call.path)}'
    if call.key:
        fields += f',"key":{json.dumps(call.key)}'
    if is_numbered:
        fields += f',"number":{call.number}'
    if after is not None:
        fields += f',"after":{after}'
    if not call.body:
        return b"{%s}" % fields.encode()
    return b'{%s,"body":%s}' % (fields.encode(), call.body)


class _BatchResult(_typing.NamedTuple):
    #: The position of the call in its batch.
    position: int
    reply: _Reply


def _batch_results(lines: list[bytes]) -> abc.Iterator[_BatchResult]:
    """Reads complete lines of the response to a batch, and skips those that have no result."""
    for line in lines:
        head = _RESULT_HEAD.match(line)
        if head is not None:
            # The result reaches up to the closing brace of the line.
            body = line[head.end() : -1]
            yield _BatchResult(int(head["position"]), _Reply(int(head["status"]), body))


def _check_batch_refusal(request: _HttpRequest, status: int, *, call_count: int) -> None:
    """Raises if a refusal may be due to the batching. The calls then try again singly."""
    is_call_too_large = status == 413 and call_count == 1
    # These statuses have nothing to do with batching: 401 is a refused token, 412 a wrong partition,
    # and 429 a user's rate limit.
    would_fail_singly = status >= 500 or status in (401, 412, 429) or is_call_too_large
    if not would_fail_singly:
        # A proxy lacks the path of batches. No call has run.
        request.link.note_refused_batch(request.url)
        raise _NotSentError(f"{request.url} refuses `/v1/calls` with the status {status}")


def _missing_result_error(request: _HttpRequest, *, is_of_node: bool) -> OSError:
    """Returns the error for a successful response to a batch that lacks a call's result."""
    # A proxy may answer a path that it does not know with a web page. A response that does not come
    # from a node therefore counts as a refusal of batches.
    if not is_of_node:
        request.link.note_refused_batch(request.url)
    return _builtins.ConnectionError("the response lacks the result")
