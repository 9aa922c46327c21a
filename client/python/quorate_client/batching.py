# Lets the asyncio client send the calls that wait at the same moment in one HTTP request, a *batch*.
#
# The client's state for one cluster, its *link*, has a queue of commands and a queue of queries.
# Suppose that three tasks call the commands A, B and C at the same moment:
#
# 1. The commands join the queue, and get the numbers 1, 2 and 3. Each stays until it has an outcome.
# 2. On the next turn of the event loop, `_flush` sends one batch, with an *attempt* at each command.
# 3. The replies arrive one by one. If B's attempt fails, B makes another one after a backoff.
# 4. If the node is silent for too long, the batch is *overdue*, and its calls try the next node. Its
#    request keeps running, because the node may only be slow, and may still be the first to answer.
#
# A call is *numbered* if the request includes its number, by which the cluster recognises a repeat.
# Commands usually are. By default, they are also *ordered*: B may run only after A.
#
# After a split, A may have to move to the queue of a new cluster. To stay ahead of later commands
# there, it *reserves* a number in that queue in advance.
#
# All batches go to the link's current node, except that a flush may *divert* queries (`spreading.py`).

from __future__ import annotations

import asyncio
import builtins as _builtins
import contextlib
import itertools as _itertools
import time
from collections import abc

from .async_http import _AsyncResponse, _loop_local, _restart_timeout
from .async_io import _async_repeat
from .call import _SLOW_UPLOAD_RATE, _Call, _HttpRequest, _Reply
from .errors import QuorateError, _NotSentError, _OverdueError
from .link import _Link
from .sequences import (
    _batch_request,
    _batch_results,
    _can_be_batched,
    _check_batch_refusal,
    _is_numbered,
    _missing_result_error,
    _Sequence,
)
from .spreading import _QueryBalancer, _QueryTrip
from .streams import SILENCE_MAX

#: A request is *open* until it ends or is overdue. If this many are open, only full batches are sent.
_OPEN_REQUESTS_MAX = 4
#: For ordered commands, not even a full batch is sent beyond this many open requests. More requests
#: would overtake each other, and have to be repeated.
_ORDERED_REQUESTS_MAX = 8
_BATCH_CALLS_MAX = 128
#: Limit for the paths, keys and bodies of a batch. By default, nodes take 64 KiB from a signed-in user.
_BATCH_BYTES_MAX = 48_000
#: Only this many of the oldest calls are sent. Further calls wait in the client.
_SENT_CALLS_MAX = 1024
#: After these statuses, another attempt may have a different result: a refused token (401), a command
#: out of order (409), a wrong partition (412), a rate limit (429), and a node that is unavailable.
_RETRIED_STATUSES = (401, 409, 412, 429, 502, 503, 504)
#: The status of a repeat for which the cluster has no response.
_GONE = 410


async def _batched_exchange(call: _Call) -> bytes:
    """Repeats a command or query until it has an outcome, and returns the JSON of its result."""
    queue = _queue_at(call.link, is_command=call.is_command)
    call.number = queue.sequence.add(call)
    try:
        while True:
            try:
                reply = await _async_repeat(call, queue.send)
                return reply.body
            except QuorateError as error:
                # After a split, another partition may take the call. Only `call.route` can find it.
                if call.route is None:
                    raise
                # Raises, or returns the same call, or a copy of it for a different cluster.
                next_call = call.route.next_call(call, error)
            if next_call is not call:
                queue = queue.move(call, next_call)
                call = next_call
    finally:
        queue.remove(call)


def _queue_at(link: _Link, *, is_command: bool) -> _CallQueue:
    """Returns the running event loop's queue for the commands or the queries of a link."""

    def create() -> _CallQueue:
        may_spread = not is_command and len(link.urls) > 1
        balancer = _QueryBalancer(link.urls) if may_spread else None
        queue = _CallQueue(is_ordered=is_command and link.is_ordered, balancer=balancer)
        if link.source is not None:
            # This cluster was split off `link.source`, whose pending commands may move here.
            _queue_at(link.source, is_command=is_command).reserve_numbers_in(queue, before=None)
        return queue

    queue: _CallQueue = _loop_local(link, "commands" if is_command else "queries", create)
    return queue


class _CallAttempt:
    """One attempt at a call. Only its first reply or error counts."""

    def __init__(self, call: _Call) -> None:
        self.call = call
        self.reply: asyncio.Future[_Reply] = asyncio.get_running_loop().create_future()
        #: Is set while the attempt is in flight.
        self.batch: _Batch | None = None

    def fail(self, error: Exception) -> None:
        if not self.reply.done():
            self.reply.set_exception(error)

    def finish(self, reply: _Reply) -> None:
        if not self.reply.done():
            self.reply.set_result(reply)


class _Batch:
    """The attempts that share one request.

    If there is only one, and it is not numbered, it goes *singly* to its own path, such as
    `/v1/call/set`.
    """

    def __init__(
        self, queue: _CallQueue, first: _Call, after: int | None, *, offset: int, can_share: bool
    ) -> None:
        #: The node that gets the request, as a position in the link's list of URLs that wraps around.
        self.node = first.link.node + offset
        #: Distance from the link's current node. It is 0 unless the batch has diverted queries.
        self.offset = offset
        #: Is set for queries, if the link has several nodes.
        self.trip: _QueryTrip | None = None
        self.token = first.token
        #: The partition that the request names, such as "2 of 4".
        self.place = first.place
        #: The number that precedes the batch: 1 if A is in flight, and the batch has B and C. It is
        #: 0 if no earlier command must run first, and `None` if the calls are not numbered.
        self.after = after
        self.is_numbered = after is not None
        self.attempts: list[_CallAttempt] = []
        #: False if the first call needs a request of its own, because it or the node allows no batch.
        self._can_share = can_share
        #: Total length of the calls' paths, keys and bodies.
        self._size = 0
        self._queue = queue
        self._link = first.link
        #: The numbers of the calls that wait for this request.
        self._unanswered: set[int] = set()
        self._sent_at = 0.0
        self._task: asyncio.Task[None] | None = None
        self._overdue_timer: asyncio.TimerHandle | None = None

    @property
    def is_solitary(self) -> bool:
        """True if the batch has a single call that no other call can join."""
        return not self._can_share or self._size > _BATCH_BYTES_MAX

    def can_take(self, call: _Call, size: int, *, is_numbered: bool) -> bool:
        return (
            self._can_share
            and self._size + size <= _BATCH_BYTES_MAX
            and len(self.attempts) < _BATCH_CALLS_MAX
            and self.token == call.token
            and self.place == call.place
            and self.is_numbered == is_numbered
        )

    def add(self, attempt: _CallAttempt, size: int) -> None:
        self.attempts.append(attempt)
        self._size += size

    def can_precede(self, call: _Call) -> bool:
        """Tells if the next numbered command can be sent while this batch is still in flight."""
        # Each user has separate sequences, and a different token may belong to a different user.
        return self.is_numbered and self.node == call.node and self.token == call.token

    def start(self, request: _HttpRequest) -> None:
        self._unanswered = {attempt.call.number for attempt in self.attempts}
        self._sent_at = time.monotonic()
        self._restart_overdue_timer(extra_time=len(request.body) / _SLOW_UPLOAD_RATE)
        self._task = asyncio.create_task(self._run(request))
        self._task.add_done_callback(lambda _: self._end())

    def leave(self, call: _Call) -> None:
        """Notes that a call no longer waits, and cancels the request if no other call does."""
        if call.number in self._unanswered:
            self._unanswered.remove(call.number)
            if not self._unanswered and self._task is not None:
                self._task.cancel()

    def may_answer(self, call: _Call) -> bool:
        """Tells if this request may still bring the result of a call."""
        return call.number in self._unanswered and self._task is not None and not self._task.done()

    def _end(self) -> None:
        self._close()
        for attempt in self.attempts:
            self._queue.settle_gone(attempt.call)

    def _close(self) -> None:
        if self._overdue_timer is not None:
            self._overdue_timer.cancel()
        self._queue.release(self)

    def _restart_overdue_timer(self, *, extra_time: float = 0.0) -> None:
        # With only one URL, a retry may reach the same slow node. So wait longer for each attempt of the
        # call that has timed out (`silences`). `patience` returns the time to wait.
        silences = 0 if len(self._link.urls) > 1 else self.attempts[0].call.silences
        patience = self._link.patience(silences)
        if self.trip is not None:
            patience = min(patience, self.trip.patience)
        if self._overdue_timer is not None:
            self._overdue_timer.cancel()
        loop = asyncio.get_running_loop()
        self._overdue_timer = loop.call_later(patience + extra_time, self._become_overdue)

    def _become_overdue(self) -> None:
        self._fail(_OverdueError("it is silent"))
        self._close()

    def _fail(self, error: Exception) -> None:
        for attempt in self.attempts:
            if self.offset == 0:
                attempt.fail(error)
            else:
                self._queue.send_home(attempt, self)

    def _deliver(self, attempt: _CallAttempt, reply: _Reply) -> None:
        """Passes a reply to its call, unless the call no longer waits for this request."""
        if attempt.call.number not in self._unanswered:
            return
        self._unanswered.remove(attempt.call.number)
        if self.trip is not None and not self.trip.accepts(reply):
            self._queue.send_home(attempt, self)
            return
        if reply.status == 200:
            self._link.answered_after(time.monotonic() - self._sent_at)
        if reply.status == _GONE:
            self._queue.note_gone(attempt.call, reply)
        elif not attempt.reply.done():
            attempt.finish(reply)
        elif reply.status not in _RETRIED_STATUSES:
            # The attempt has failed already, because the batch was overdue. But a further attempt would
            # get the same reply, so this one ends the call.
            self._queue.take_late_outcome(attempt.call, reply)

    async def _run(self, request: _HttpRequest) -> None:
        try:
            await self._exchange(request)
        except Exception as error:  # noqa: BLE001 - each caller gets it
            self._fail(error)

    async def _exchange(self, request: _HttpRequest) -> None:
        upload_time = len(request.body) / _SLOW_UPLOAD_RATE
        async with asyncio.timeout(SILENCE_MAX + upload_time) as silence:
            with contextlib.closing(await _AsyncResponse.send(request)) as response:
                if request.is_batch and response.status == 200:
                    await self._read_results(request, response, silence)
                    return
                # The node sends the lines of a batch as its calls end. This body waits only for the
                # network, so it gets more time.
                body = await response.body(lambda: self._note_arrival(silence, SILENCE_MAX))
                reply = _Reply(response.status, body)

        # This is the reply to a single call, or the refusal of a whole batch.
        if request.is_batch:
            _check_batch_refusal(request, reply.status, call_count=len(self.attempts))
        for attempt in self.attempts:
            attempt.call.retry_after = response.headers.get("retry-after")
            self._deliver(attempt, reply)

    def _note_arrival(self, silence: asyncio.Timeout, extra_time: float = 0.0) -> None:
        """Restarts both timers, because bytes of the response have arrived."""
        if self._unanswered:
            self._restart_overdue_timer(extra_time=extra_time)
            _restart_timeout(silence, SILENCE_MAX)

    async def _read_results(
        self, request: _HttpRequest, response: _AsyncResponse, silence: asyncio.Timeout
    ) -> None:
        """Delivers each line of the response as soon as it arrives."""
        partial_line = b""
        self._note_arrival(silence)
        while chunk := await response.read():
            lines = (partial_line + chunk).split(b"\n")
            partial_line = lines.pop()
            for result in _batch_results(lines):
                self._deliver(self.attempts[result.position], result.reply)
            self._note_arrival(silence)
        if self._unanswered:
            # A different content type shows that a proxy has answered, and not a node.
            is_of_node = response.headers.get("content-type") == "application/x-ndjson"
            raise _missing_result_error(request, is_of_node=is_of_node)


class _CallQueue:
    """The commands of a client, or its queries. All tables here are keyed by the calls' numbers."""

    def __init__(self, *, is_ordered: bool, balancer: _QueryBalancer | None) -> None:
        self.sequence = _Sequence()
        self._is_ordered = is_ordered
        self._balancer = balancer
        #: The current attempt of each call. A call has none during a backoff, or with a reserved number.
        self._attempts: dict[int, _CallAttempt] = {}
        #: All batches that have carried each call. Overdue ones may still be running.
        self._batches: dict[int, list[_Batch]] = {}
        #: The outcomes that overdue batches have brought.
        self._late_outcomes: dict[int, _Reply] = {}
        #: Replies with the status `_GONE`, while another batch may still bring the response.
        self._gone: dict[int, _Reply] = {}
        self._open_batches: set[_Batch] = set()
        self._is_flush_scheduled = False
        #: Fires at the earliest deadline. One timer for all calls is much cheaper than one for each.
        self._timer: asyncio.TimerHandle | None = None
        self._timer_deadline = 0.0

    async def send(self, call: _Call) -> _Reply:
        """Makes one attempt at a call."""
        if call.number in self._late_outcomes:
            return self._late_outcomes[call.number]
        attempt = _CallAttempt(call)
        self._attempts[call.number] = attempt
        self._watch_deadline(call.deadline)
        self._schedule_flush()
        try:
            return await attempt.reply
        finally:
            del self._attempts[call.number]

    def remove(self, call: _Call) -> None:
        """Forgets a call that has ended."""
        self._late_outcomes.pop(call.number, None)
        self._gone.pop(call.number, None)
        for batch in self._batches.pop(call.number, ()):
            batch.leave(call)
        self._free_number(call.number)
        for queue, number in call.reserved_numbers.items():
            queue._free_number(number)
        call.reserved_numbers.clear()

    def reserve_numbers_in(self, other: _CallQueue, *, before: _Call | None) -> None:
        """Reserves a number in `other` for each pending command that is older than `before`.

        If `before` is `None`, all pending commands get one. Unordered calls need no reservation.
        """
        # This keeps the order after a split. Suppose that A is pending at the old cluster, and the
        # later B is for the new one. A may still be refused and move there, so it reserves a number
        # ahead of B. B then waits until A has moved or ended.
        if not self._is_ordered:
            return
        for call in self.sequence.pending.values():
            if call is before:
                return
            if other not in call.reserved_numbers:
                call.reserved_numbers[other] = other.sequence.add(call)

    def move(self, call: _Call, moved: _Call) -> _CallQueue:
        """Replaces a call that has had no effect by its copy for another link. Returns its new queue."""
        other = _queue_at(moved.link, is_command=call.is_command)
        # Earlier commands may have to move too, although their refusals have not arrived yet.
        self.reserve_numbers_in(other, before=call)
        if other in call.reserved_numbers:
            moved.number = call.reserved_numbers.pop(other)
            other.sequence.pending[moved.number] = moved
        else:
            moved.number = other.sequence.add(moved)
        self.remove(call)
        return other

    def _free_number(self, number: int) -> None:
        """Removes the number of a call or of a reservation, so that later calls can be sent."""
        self.sequence.remove(number)
        if self.sequence.pending:
            self._schedule_flush()
        else:
            self._cancel_timer()

    def take_late_outcome(self, call: _Call, reply: _Reply) -> None:
        """Ends a call with the reply of an overdue batch: at once, or after the call's backoff."""
        self._late_outcomes[call.number] = reply
        if call.number in self._attempts:
            self._attempts[call.number].finish(reply)

    def note_gone(self, call: _Call, reply: _Reply) -> None:
        # The cluster keeps no large response for a repeat. The short error of the repeat can overtake
        # the response of the attempt that has run, so it counts only when no other batch can answer.
        self._gone[call.number] = reply
        self.settle_gone(call)

    def settle_gone(self, call: _Call) -> None:
        """Ends a call with its reply of the status `_GONE`, if no better one has come or can come."""
        if call.number not in self._gone or call.number in self._late_outcomes:
            return
        if not any(batch.may_answer(call) for batch in self._batches.get(call.number, ())):
            self.take_late_outcome(call, self._gone.pop(call.number))

    def send_home(self, attempt: _CallAttempt, diverted: _Batch) -> None:
        """Makes the attempt of a diverted query ready again. The next flush sends it to the home node."""
        if attempt.batch is diverted:
            attempt.batch = None
            self._schedule_flush()

    def release(self, batch: _Batch) -> None:
        """Notes that a batch is no longer open. An overdue batch calls this again when it ends."""
        if batch.trip is not None and batch in self._open_batches:
            batch.trip.end()
        self._open_batches.discard(batch)
        if self._attempts:
            self._schedule_flush()

    def _watch_deadline(self, deadline: float) -> None:
        """Makes sure that the timer fires at `deadline` or earlier."""
        if self._timer is not None and self._timer_deadline <= deadline:
            return
        self._cancel_timer()
        delay = deadline - time.monotonic()
        self._timer = asyncio.get_running_loop().call_later(delay, self._fail_expired_attempts)
        self._timer_deadline = deadline

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _fail_expired_attempts(self) -> None:
        self._timer = None
        now = time.monotonic()
        for attempt in self._attempts.values():
            if attempt.call.deadline > now:
                self._watch_deadline(attempt.call.deadline)
            elif attempt.batch is None:
                attempt.fail(_NotSentError("earlier calls have not ended"))
            else:
                attempt.fail(_builtins.TimeoutError())

    def _schedule_flush(self) -> None:
        """Flushes after the tasks that are ready now, so that their calls share a request."""
        if not self._is_flush_scheduled:
            self._is_flush_scheduled = True
            asyncio.get_running_loop().call_soon(self._flush)

    def _flush(self) -> None:
        """Packs the ready attempts into batches, and sends these.

        An attempt is *ready* if it has begun, but was not sent yet. Each batch is sent as soon as the
        next call does not fit. The last one is sent only if few requests are open, or if no other call
        can join it. Otherwise it is dropped, and its attempts stay ready for the next flush.
        """
        self._is_flush_scheduled = False
        if self._balancer is not None and self._balancer.is_spreading:
            self._flush_spread(self._balancer)
            return
        if self._is_ordered:
            last = self._pack_ordered()
        else:
            last = self._pack_unordered(self._ready_attempts(), offset=0)
        self._start_last(last, open_requests=len(self._open_batches))

    def _flush_spread(self, balancer: _QueryBalancer) -> None:
        """Flushes queries to several nodes. Each has its own limit of open requests, so none holds up another."""
        ready = self._ready_attempts()
        if not ready:
            return
        # Only the first request of a query may be diverted.
        staying = [attempt for attempt in ready if attempt.call.number in self._batches]
        movable = [attempt for attempt in ready if attempt.call.number not in self._batches]
        attempts = iter(staying + movable)
        home = ready[0].call.link.node
        for offset, count in enumerate(balancer.divide(home, len(ready), len(staying))):
            last = self._pack_unordered(_itertools.islice(attempts, count), offset=offset)
            self._start_last(last, open_requests=balancer.node_at(home + offset).open_requests)

    def _start_last(self, last: _Batch | None, *, open_requests: int) -> None:
        if last is not None and (open_requests < _OPEN_REQUESTS_MAX or last.is_solitary):
            self._start(last)

    def _ready_attempts(self) -> list[_CallAttempt]:
        """Returns the ready attempts of queries or unordered commands, oldest first."""
        ready = []
        for number in _itertools.islice(self.sequence.pending, _SENT_CALLS_MAX):
            attempt = self._attempts.get(number)
            if attempt is not None and attempt.batch is None and not attempt.reply.done():
                ready.append(attempt)
        return ready

    def _pack_unordered(self, attempts: abc.Iterable[_CallAttempt], *, offset: int) -> _Batch | None:
        """Packs attempts for one node. Returns the last batch, which is not sent yet."""
        filling: _Batch | None = None
        # False if the node has recently refused a batch. All calls go to that node, so ask only once.
        takes_batches: bool | None = None
        for attempt in attempts:
            call = attempt.call
            call.node = call.link.node
            if takes_batches is None:
                takes_batches = call.link.takes_batches(call.link.url_of(call.node + offset))
            after = 0 if _is_numbered(call, node_takes_batches=takes_batches) else None
            filling = self._pack(filling, attempt, after, offset=offset, takes_batches=takes_batches)
        return filling

    def _pack_ordered(self) -> _Batch | None:
        """Like `_pack_unordered`, but stops at the first command that cannot be sent now."""
        filling: _Batch | None = None
        takes_batches: bool | None = None
        # The batch and the number of the previous command.
        earlier_batch: _Batch | None = None
        earlier_number = 0
        for number, call in _itertools.islice(self.sequence.pending.items(), _SENT_CALLS_MAX):
            if len(self._open_batches) >= _ORDERED_REQUESTS_MAX:
                # Do not send `filling` either. `release` schedules the next flush when a request ends.
                return None
            attempt = self._attempts.get(number)
            if attempt is None:
                # The command is between two attempts, or this is only its reserved number.
                break
            if attempt.batch is not None:
                # The command is in flight. The commands in one batch must be consecutive, so no later
                # one can join `filling`.
                if filling is not None:
                    self._start(filling)
                    filling = None
                earlier_batch = attempt.batch
                earlier_number = number
                continue
            if attempt.reply.done():
                # The attempt has ended before it was sent.
                break

            call.node = call.link.node
            if takes_batches is None:
                takes_batches = call.link.takes_batches(call.url)
            is_numbered = _is_numbered(call, node_takes_batches=takes_batches)
            # Only numbers let the cluster keep the order. Without them, wait for the earlier reply.
            may_follow = earlier_batch is None or (is_numbered and earlier_batch.can_precede(call))
            if not may_follow:
                break
            after = earlier_number if is_numbered else None
            filling = self._pack(filling, attempt, after, offset=0, takes_batches=takes_batches)
            earlier_batch = filling
            earlier_number = number
        return filling

    def _pack(
        self,
        filling: _Batch | None,
        attempt: _CallAttempt,
        after: int | None,
        *,
        offset: int,
        takes_batches: bool,
    ) -> _Batch:
        """Adds an attempt to `filling`, or else sends that batch and begins a new one.

        Returns the batch that has the attempt. `after` and `offset` are as in `_Batch`.
        """
        call = attempt.call
        is_numbered = after is not None
        can_share = is_numbered or (takes_batches and _can_be_batched(call))
        size = len(call.path) + len(call.key) + len(call.body)
        if filling is not None:
            if can_share and filling.can_take(call, size, is_numbered=is_numbered):
                filling.add(attempt, size)
                return filling
            self._start(filling)
        batch = _Batch(self, call, after, offset=offset, can_share=can_share)
        batch.add(attempt, size)
        return batch

    def _start(self, batch: _Batch) -> None:
        for attempt in batch.attempts:
            attempt.batch = batch
        try:
            request = self._request_for(batch)
        except ValueError as error:
            # A header has a character that HTTP does not allow.
            for attempt in batch.attempts:
                attempt.fail(error)
            return
        for attempt in batch.attempts:
            self._batches.setdefault(attempt.call.number, []).append(batch)
        if self._balancer is not None:
            calls = [attempt.call for attempt in batch.attempts]
            batch.trip = _QueryTrip(self._balancer, calls, batch.offset)
            request.url = batch.trip.url
        self._open_batches.add(batch)
        batch.start(request)

    def _request_for(self, batch: _Batch) -> _HttpRequest:
        calls = [attempt.call for attempt in batch.attempts]
        if batch.is_numbered:
            after = batch.after if self._is_ordered else None
            return _batch_request(calls, sequence=self.sequence, after=after)
        if len(calls) > 1:
            return _batch_request(calls)
        return calls[0].single_request()
