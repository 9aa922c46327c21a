# Sends the calls that wait at the same moment in one request. No call waits for a timer.
#
# An attempt is *ready* until a batch takes it, and then *under way* until it has a reply. An ordered
# command names the nearest earlier one that is still pending, and the cluster runs it only after that
# one. So it need not wait for a response.
#
# A batch is *open* until its calls have their results. If the node is silent for too long, the batch
# becomes *overdue*: its calls try the next node, but the request goes on. The node may only be slow,
# and then its answer is the first one. A request ends when no call waits for it.

from __future__ import annotations

import asyncio
import builtins as _builtins
import contextlib
import itertools as _itertools
import time

from .async_io import _async_repeat, _AsyncResponse, _of_loop
from .errors import _NotSentError, _OverdueError
from .link import _SLOW_UPLOAD_RATE, _Call, _HttpRequest
from .sequences import (
    _can_share,
    _check_refusal,
    _is_numbered,
    _lost_result,
    _results_in,
    _Sequence,
    _together,
)
from .streams import SILENCE_MAX

#: With this many open requests, further calls wait until one ends, or until they fill another.
_OPEN_REQUESTS_MAX = 4
#: Requests overtake each other, so more of them would only cause repeats.
_ORDERED_REQUESTS_MAX = 8
_GATHERED_CALLS_MAX = 128
#: Limit for paths, keys and bodies. A request stays below the limit for a user.
_GATHERED_BYTES_MAX = 48_000
#: Further calls wait in the client.
_SENT_CALLS_MAX = 1024
#: Another attempt may have a different result.
_PASSING_STATUSES = (401, 409, 429, 502, 503, 504)


async def _gather(call: _Call) -> bytes:
    """Repeats a command or query until it has an outcome, and returns the JSON of its result."""
    is_ordered = call.is_command and call.link.is_ordered
    name = "commands" if call.is_command else "queries"
    queue: _CallQueue = _of_loop(call.link, name, lambda: _CallQueue(is_ordered=is_ordered))
    queue.sequence.add(call)
    try:
        return await _async_repeat(call, queue.send)
    finally:
        queue.remove(call)


class _Attempt:
    def __init__(self, call: _Call) -> None:
        self.call = call
        #: Gets the status and the body of the result.
        self.reply: asyncio.Future[tuple[int, bytes]] = asyncio.get_running_loop().create_future()
        #: Is set while the attempt is under way.
        self.batch: _Batch | None = None

    def fail(self, error: Exception) -> None:
        if not self.reply.done():
            self.reply.set_exception(error)

    def succeed(self, status: int, body: bytes) -> None:
        if not self.reply.done():
            self.reply.set_result((status, body))


class _Batch:
    """The calls of one request."""

    def __init__(self, queue: _CallQueue, first: _Call, after: int | None) -> None:
        self.node = first.link.node
        self.token = first.token
        #: `None` if no call is numbered. Otherwise the number of the call before the first one.
        self.after = after
        self.attempts: list[_Attempt] = []
        self._queue = queue
        self._link = first.link
        #: The numbers of the calls that wait for this request.
        self._unanswered: set[int] = set()
        self._began = 0.0
        self._task: asyncio.Task[None] | None = None
        self._silence: asyncio.TimerHandle | None = None

    def start(self, request: _HttpRequest) -> None:
        self._unanswered = {attempt.call.number for attempt in self.attempts}
        self._began = time.monotonic()
        self._expect_answer(len(request.body) / _SLOW_UPLOAD_RATE)
        self._task = asyncio.create_task(self._exchange(request))
        self._task.add_done_callback(lambda _: self._close())

    def leave(self, call: _Call) -> None:
        """Ends the request if no other call waits for it."""
        if call.number in self._unanswered:
            self._unanswered.remove(call.number)
            if not self._unanswered and self._task is not None:
                self._task.cancel()

    def _close(self) -> None:
        if self._silence is not None:
            self._silence.cancel()
        self._queue.release(self)

    def _expect_answer(self, extra_time: float = 0.0) -> None:
        """Starts the time after which this batch is overdue."""
        # Without another address, a repeat helps only behind a balancer.
        silences = 0 if len(self._link.urls) > 1 else self.attempts[0].call.silences
        seconds = self._link.patience(silences) + extra_time
        if self._silence is not None:
            self._silence.cancel()
        self._silence = asyncio.get_running_loop().call_later(seconds, self._become_overdue)

    def _become_overdue(self) -> None:
        for attempt in self.attempts:
            attempt.fail(_OverdueError("it is silent"))
        self._close()

    def _deliver(self, attempt: _Attempt, status: int, body: bytes) -> None:
        if attempt.call.number not in self._unanswered:
            return
        self._unanswered.remove(attempt.call.number)
        if status == 200:
            self._link.answered_after(time.monotonic() - self._began)
        if not attempt.reply.done():
            attempt.succeed(status, body)
        elif status not in _PASSING_STATUSES:
            self._queue.take_outcome(attempt.call, status, body)

    async def _exchange(self, request: _HttpRequest) -> None:
        is_gathered = request.path.partition("?")[0] == "/v1/calls"
        try:
            async with asyncio.timeout(SILENCE_MAX):
                with contextlib.closing(await _AsyncResponse.to(request)) as response:
                    if is_gathered and response.status == 200:
                        return await self._read_results(request, response)
                    # The node has answered, and a long body takes its time.
                    self._expect_answer(SILENCE_MAX)
                    body = await response.body()
            if is_gathered:
                _check_refusal(request, response.status, len(self.attempts))
            for attempt in self.attempts:
                attempt.call.retry_after = response.headers.get("retry-after")
                self._deliver(attempt, response.status, body)
        except Exception as error:  # noqa: BLE001 - each caller gets it
            for attempt in self.attempts:
                attempt.fail(error)

    async def _read_results(self, request: _HttpRequest, response: _AsyncResponse) -> None:
        rest = b""
        while chunk := await response.chunk():
            *lines, rest = (rest + chunk).split(b"\n")
            for position, status, body in _results_in(lines):
                self._deliver(self.attempts[position], status, body)
            if self._unanswered:
                self._expect_answer()
        if self._unanswered:
            is_of_node = response.headers.get("content-type") == "application/x-ndjson"
            raise _lost_result(request, is_of_node=is_of_node)


class _CallQueue:
    """The commands of a client, or its queries."""

    def __init__(self, *, is_ordered: bool) -> None:
        self.sequence = _Sequence()
        self._is_ordered = is_ordered
        #: By the numbers of their calls.
        self._attempts: dict[int, _Attempt] = {}
        #: All batches that have carried a call, by its number.
        self._batches: dict[int, list[_Batch]] = {}
        #: The outcomes that overdue batches have brought between two attempts.
        self._outcomes: dict[int, tuple[int, bytes]] = {}
        self._open: set[_Batch] = set()
        self._is_scheduled = False
        #: One timer for all attempts is much cheaper than one for each.
        self._timer: tuple[float, asyncio.TimerHandle] | None = None

    async def send(self, call: _Call) -> tuple[int, bytes]:
        """Sends a call once, and returns the status and the body of its result."""
        if call.number in self._outcomes:
            return self._outcomes[call.number]
        attempt = self._attempts[call.number] = _Attempt(call)
        self._expire_at(call.deadline)
        self._schedule()
        try:
            return await attempt.reply
        finally:
            del self._attempts[call.number]

    def remove(self, call: _Call) -> None:
        self.sequence.remove(call)
        self._outcomes.pop(call.number, None)
        for batch in self._batches.pop(call.number, ()):
            batch.leave(call)
        if self.sequence.pending:
            self._schedule()
        elif self._timer is not None:
            self._timer[1].cancel()
            self._timer = None

    def take_outcome(self, call: _Call, status: int, body: bytes) -> None:
        """Ends a call with the result of an overdue batch."""
        self._outcomes[call.number] = status, body
        if call.number in self._attempts:
            self._attempts[call.number].succeed(status, body)

    def release(self, batch: _Batch) -> None:
        """Notes that a batch is no longer open."""
        self._open.discard(batch)
        if self._attempts:
            self._schedule()

    def _expire_at(self, at: float) -> None:
        if self._timer is None or at < self._timer[0]:
            if self._timer is not None:
                self._timer[1].cancel()
            self._timer = (
                at,
                asyncio.get_running_loop().call_later(at - time.monotonic(), self._expire),
            )

    def _expire(self) -> None:
        self._timer, now = None, time.monotonic()
        for attempt in self._attempts.values():
            if attempt.call.deadline > now:
                self._expire_at(attempt.call.deadline)
            elif attempt.batch is None:
                attempt.fail(_NotSentError("earlier calls have not ended"))
            else:
                attempt.fail(_builtins.TimeoutError())

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._flush)

    def _flush(self) -> None:
        """Puts the calls that are ready into requests, and sends these."""
        self._is_scheduled = False
        filling: _Batch | None = None
        # The last call that is under way.
        before, before_number = None, 0
        size, gathers = 0, None
        for number, call in _itertools.islice(self.sequence.pending.items(), _SENT_CALLS_MAX):
            if self._is_ordered and len(self._open) >= _ORDERED_REQUESTS_MAX:
                return
            attempt = self._attempts.get(number)
            if attempt is not None and attempt.batch is not None:
                if self._is_ordered and filling is not None:
                    self._start(filling)
                    filling = None
                before, before_number = attempt.batch, number
                continue
            if attempt is None or attempt.reply.done():
                if self._is_ordered:
                    break
                continue
            call.node = call.link.node
            gathers = call.link.gathers(call.url) if gathers is None else gathers
            is_numbered = _is_numbered(call, gathers)
            if self._is_ordered and before and not (is_numbered and _may_follow(before, call)):
                break
            is_shared = is_numbered or (gathers and _can_share(call))
            own_size = len(call.path) + len(call.key) + len(call.body)
            size += own_size
            if (
                filling is None
                or not is_shared
                or size > _GATHERED_BYTES_MAX
                or len(filling.attempts) == _GATHERED_CALLS_MAX
                or (filling.token, filling.after is not None) != (call.token, is_numbered)
            ):
                if filling is not None:
                    self._start(filling)
                filling = _Batch(self, call, before_number if is_numbered else None)
                size = own_size if is_shared else _GATHERED_BYTES_MAX + 1
            filling.attempts.append(attempt)
            before, before_number = filling, number
        if filling and (len(self._open) < _OPEN_REQUESTS_MAX or size > _GATHERED_BYTES_MAX):
            self._start(filling)

    def _start(self, batch: _Batch) -> None:
        for attempt in batch.attempts:
            attempt.batch = batch
        calls = [attempt.call for attempt in batch.attempts]
        try:
            if batch.after is not None:
                request = _together(calls, self.sequence, batch.after if self._is_ordered else None)
            else:
                request = _together(calls, None, None) if len(calls) > 1 else calls[0].alone()
        except ValueError as error:
            for attempt in batch.attempts:
                attempt.fail(error)
            return
        for call in calls:
            self._batches.setdefault(call.number, []).append(batch)
        self._open.add(batch)
        batch.start(request)


def _may_follow(batch: _Batch, call: _Call) -> bool:
    """Tells if a numbered command can be sent while the one before it is under way in `batch`."""
    # Each user has sequences of its own, and another token may be another user.
    return batch.after is not None and (batch.node, batch.token) == (call.node, call.token)
