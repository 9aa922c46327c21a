# Sends the calls that wait at the same moment in one request. No call waits for a timer.

from __future__ import annotations

import asyncio
import builtins as _builtins
import contextlib
import copy
import json
import re as _re
import time

from .async_io import _AsyncResponse
from .errors import _CONNECTION_ERRORS
from .link import _Call

#: With this many open requests, further calls wait until one ends, or until they fill another.
_OPEN_REQUESTS_MAX = 4
_GATHERED_CALLS_MAX = 128
#: This stays below the limit for the body of a user.
_GATHERED_BYTES_MAX = 60_000
#: Time for which a node that takes no gathered calls gets none, in seconds.
_ALONE_TIME = 60.0
#: `json.loads` would cost a second parse of each result.
_RESULT_HEAD = _re.compile(rb'{"call":(\d+),"status":(\d+),.*?"body":')

#: The status and the body of a result, or `None` if the call must go alone.
_Reply = asyncio.Future[tuple[int, bytes] | None]


async def _attempt(call: _Call) -> tuple[int, bytes]:
    """Sends a call once, if possible together with others. Returns the status and the body."""
    entry = _entry_of(call)
    if entry is None or time.monotonic() < call.link.alone_until.get(call.url, 0.0):
        return await _attempt_alone(call)
    shared = call.headers.get("Authorization"), call.headers.get("Quorate-Session")
    is_command = "Idempotency-Key" in call.headers
    key = (asyncio.get_running_loop(), call.link, call.url, is_command, shared)
    if key not in _gatherings:
        _gatherings[key] = _Gathering(key)
    return await _gatherings[key].send(call, entry)


async def _attempt_alone(call: _Call) -> tuple[int, bytes]:
    response = await _AsyncResponse.to(call)
    return response.status, await response.body()


def _entry_of(call: _Call) -> bytes | None:
    """Returns the JSON of a call within a request, unless the call needs its own."""
    is_call = call.path.startswith(("/v1/call", "/v1/query"))
    key = call.headers.get("Idempotency-Key")
    # NaN is not JSON, so a call with it would spoil the whole request.
    is_json = b"NaN" not in call.body and b"Infinity" not in call.body
    if not is_call or not is_json or len(call.body) > _GATHERED_BYTES_MAX // 2:
        return None
    head = json.dumps({"path": call.path, "key": key}).encode()
    return head[:-1] + b',"body":' + call.body + b"}" if call.body else head


class _Gathering:
    """The commands, or the queries, that go to one node with the same token and session."""

    def __init__(self, key: object) -> None:
        self._key = key
        self._waiting: list[tuple[_Call, bytes, _Reply]] = []
        #: A task for each request with several calls, and the reply of each call that goes alone.
        self._open: set[object] = set()
        self._is_scheduled = False

    async def send(self, call: _Call, entry: bytes) -> tuple[int, bytes]:
        reply: _Reply = asyncio.get_running_loop().create_future()
        self._waiting.append((call, entry, reply))
        self._schedule()
        try:
            return await reply or await _attempt_alone(call)
        finally:
            if reply in self._open:
                self._ended(reply)

    def _ended(self, request: object) -> None:
        self._open.discard(request)
        self._schedule()

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._flush)

    def _flush(self) -> None:
        self._is_scheduled = False
        self._waiting = [it for it in self._waiting if not it[2].cancelled()]
        while self._waiting:
            count = size = 0
            for _, entry, _ in self._waiting[:_GATHERED_CALLS_MAX]:
                size += len(entry) + 1
                count += count == 0 or size <= _GATHERED_BYTES_MAX
            if count == len(self._waiting) and len(self._open) >= _OPEN_REQUESTS_MAX:
                return
            calls, entries, replies = _builtins.zip(*self._waiting[:count], strict=True)
            del self._waiting[:count]
            if count == 1:
                self._open.add(replies[0])
                replies[0].set_result(None)
            else:
                self._start(calls[0], b",".join(entries), replies)
        if not self._open:
            _gatherings.pop(self._key, None)

    def _start(self, first: _Call, entries: bytes, replies: tuple[_Reply, ...]) -> None:
        request = copy.copy(first)
        request.path, request.body = "/v1/calls", b"[" + entries + b"]"
        request.headers = {**first.headers}
        request.headers.pop("Idempotency-Key", None)
        task = asyncio.create_task(_exchange_gathered(request, replies))
        task.add_done_callback(self._ended)
        self._open.add(task)
        pending = set(replies)

        def leave(reply: _Reply) -> None:
            pending.discard(reply)
            if not pending:
                task.cancel()

        for reply in replies:
            reply.add_done_callback(leave)


async def _exchange_gathered(request: _Call, replies: tuple[_Reply, ...]) -> None:
    def finish(reply: _Reply, result: tuple[int, bytes] | None) -> None:
        if not reply.done():
            reply.set_result(result)

    try:
        with contextlib.closing(await _AsyncResponse.to(request)) as response:
            status, rest = response.status, b""
            if status != 200 or response.headers.get("Content-Type") != "application/x-ndjson":
                body = await response.body()
                # Below 500, no call has run. Alone, each one gets its own error, or a new token.
                if status < 500 and status not in (401, 429):
                    request.link.alone_until[request.url] = time.monotonic() + _ALONE_TIME
                for reply in replies:
                    finish(reply, None if status < 500 else (status, body))
                return
            while chunk := await response.chunk():
                *lines, rest = (rest + chunk).split(b"\n")
                for line in lines:
                    if head := _RESULT_HEAD.match(line):
                        finish(replies[int(head[1])], (int(head[2]), line[head.end() : -1]))
        raise _builtins.ConnectionError("the response lacks the result")
    except (*_CONNECTION_ERRORS, ValueError) as error:
        for reply in replies:
            if not reply.done():
                reply.set_exception(error)


#: The gatherings that have calls under way.
_gatherings: dict[object, _Gathering] = {}
