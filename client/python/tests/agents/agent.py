"""Checks the sessions of the Python clients against the mock in node.js. The argument is its URL."""

import asyncio
import sys
import time
from collections.abc import Callable
from typing import Any
from unittest import mock

from client import AsyncKv, Kv, QuorateError

url = sys.argv[1]
# The program leaves its loop at these keys. It closes the session after "c".
# A request without JSON ends the second loop.
FAILURES = "b-ca"
SEEN = ["a", "b", "b", "no-json", "c", "a"]


def has_passed_after(deadline: Any, seconds: float) -> bool:
    """Tells if the deadline has passed after the machine was suspended for this time."""
    with mock.patch("time.time", return_value=time.time() + seconds):
        return bool(deadline.has_passed())


def error_type(call: Callable[[], object]) -> object:
    try:
        return call()
    except QuorateError as error:
        return error.type


def opened(mode: str) -> Kv:
    session = Kv(f"{url}/{mode}").session()
    next(session.requests())
    return session


def check_blocking() -> None:
    session: Any = Kv(f"{url}/sound").session()
    assert error_type(session.session_deadline) == "no-session"
    seen = []
    for failure in FAILURES:
        try:
            for request in session.requests():
                seen.append(request["value"]["key"])
                if seen[-1] == failure:
                    break
        except QuorateError as error:
            seen.append(error.type)
        if failure == "c":
            session.close_session()
    assert seen == SEEN, seen

    assert error_type(opened("no-path").session_deadline) == "not-found"
    assert opened("buffering").session_deadline().has_passed()
    opened("cut-off").session_deadline().wait()
    first = session.session_deadline()
    assert [has_passed_after(first, seconds) for seconds in (1800, 3600, 0)] == [False, True, True]
    second = session.session_deadline()
    assert not second.has_passed()
    session.close_session()
    assert second.has_passed()


async def check_asyncio() -> None:
    session: Any = AsyncKv(f"{url}/cut-off").session()
    seen = []
    for failure in FAILURES:
        try:
            async for request in session.requests():
                seen.append(request["value"]["key"])
                if seen[-1] == failure:
                    break
        except QuorateError as error:
            seen.append(error.type)
        if failure == "c":
            await session.close_session()
    assert seen == SEEN, seen
    await (await session.session_deadline()).async_wait()

    # The job's lease ends before the session.
    passed: list[bool] = []

    async def handler(_: object, job: Any) -> None:
        worker.cancel()
        deadline = await job.async_deadline()
        assert deadline is await asyncio.to_thread(job.deadline)
        passed.extend(has_passed_after(deadline, seconds) for seconds in (0, 600))

    worker = asyncio.create_task(AsyncKv(f"{url}/jobs")._work("mails", handler, 1, has_result=False))
    await asyncio.wait([worker])
    assert passed == [False, True], passed


check_blocking()
asyncio.run(check_asyncio())
