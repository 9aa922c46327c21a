# The *deadline* of a session: the time until which the cluster certainly does not let it expire.
#
# An open stream proves nothing, because its node may be cut off, or a proxy may have buffered its bytes.
# So the client asks the leader, through any node, how long the session lasts. The time counts from the
# sending of the question, so a delayed answer never moves the deadline too far.
#
# A thread asks, also for asyncio. So the deadline moves on while the program is busy.

from __future__ import annotations

import asyncio
import builtins as _builtins
import math as _math
import threading as _threading
import time
from collections import abc

from .async_io import _async_ask_for_token
from .blocking_io import _attempt_singly, _repeat
from .call import _Call, _Reply
from .errors import QuorateError
from .link import _Link, _Token
from .shapes import ABSENT, _parse

#: The client uses this share of the time. The rest allows for the drift of clocks, and for late timers.
_DEADLINE_SHARE = 0.9
#: Longest time between two questions, in seconds.
_DEADLINE_INTERVAL_MAX = 5.0
#: Shortest time between two questions, and longest time between two looks of a waiter, in seconds.
_DEADLINE_TICK = 0.05


class _Stopwatch:
    def __init__(self) -> None:
        self._wall = time.time()
        self._monotonic = time.monotonic()

    def elapsed(self) -> float:
        # The wall clock can be set back, and the monotonic clock stands still in a suspended machine.
        return max(time.time() - self._wall, time.monotonic() - self._monotonic)


class _Deadline:
    """Moves on while the cluster confirms the session. Once it has passed, it stays so."""

    def __init__(
        self, link: _Link, token: _Token, limit: abc.Callable[[], float] = lambda: _math.inf
    ) -> None:
        """Blocks until the cluster answers. The deadline never lies more than `limit()` seconds ahead."""
        if not link.session or link.is_closed:
            raise QuorateError("no-session", "no session is open; `requests()` opens one", "no")
        self._link = link
        self._session = link.session
        self._asking_link = link.fork({})
        self._asking_link.token = token
        self._limit = limit
        self._is_over = False
        self._confirmed_time = self._ask()
        _threading.Thread(target=self._keep_extending, daemon=True).start()

    def has_passed(self) -> bool:
        """Reads the clocks, so it is right even after the program was blocked or suspended."""
        return self._time_left() <= 0

    def wait(self) -> None:
        """Blocks until the deadline has passed."""
        while (seconds := self._time_left()) > 0:
            time.sleep(min(seconds, _DEADLINE_TICK))

    async def async_wait(self) -> None:
        """Like `wait`, for asyncio."""
        while not self.has_passed():
            seconds = self._time_left()
            await asyncio.sleep(min(seconds, _DEADLINE_TICK))

    def _time_left(self) -> float:
        seconds = min(self._confirmed_time(), self._limit())
        if seconds <= 0 or self._link.is_closed or self._link.session != self._session:
            self._is_over = True
        return 0 if self._is_over else seconds

    def _keep_extending(self) -> None:
        while True:
            time.sleep(max(min(self._time_left() / 5, _DEADLINE_INTERVAL_MAX), _DEADLINE_TICK))
            if self.has_passed():
                return
            try:
                confirmed_time = self._ask()
            except QuorateError as error:
                self._note_error(error)
            else:
                if not self.has_passed():
                    self._confirmed_time = confirmed_time

    def _note_error(self, error: QuorateError) -> None:
        # A split ends all sessions.
        if error.type in ("session-ended", "wrong-place"):
            self._is_over = True

    def _ask(self) -> abc.Callable[[], float]:
        """Returns a function that gives the seconds which are left of the cluster's answer."""
        sent = _Stopwatch()

        def attempt(call: _Call) -> _Reply:
            nonlocal sent
            sent = _Stopwatch()
            return _attempt_singly(call)

        call = _Call(self._asking_link, "/v1/deadline", ABSENT, {"Quorate-Session": self._session})
        # A single URL may be a load balancer, which sends the next attempt to a different node.
        call.is_patient = False
        milliseconds: float = _parse(_repeat(call, attempt).body)["milliseconds"]
        seconds = _DEADLINE_SHARE * min(milliseconds / 1000, self._limit())
        return lambda: seconds - sent.elapsed()


async def _async_deadline(
    link: _Link, limit: abc.Callable[[], float] = lambda: _math.inf
) -> _Deadline:
    loop = asyncio.get_running_loop()

    async def current_token() -> str | None:
        # This call is never sent.
        call = link.query_call("", ABSENT)
        await _async_ask_for_token(call)
        return call.token

    def token_for_thread() -> str | None:
        return asyncio.run_coroutine_threadsafe(current_token(), loop).result()

    # The program's token function may need this event loop.
    token: _Token = token_for_thread if _builtins.callable(link.token) else link.token
    return await asyncio.to_thread(_Deadline, link, token, limit)
