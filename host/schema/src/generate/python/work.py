# A worker for the typed jobs of a module.
#
# A worker has one session in each partition, and opens another if it ends. Each request of the
# module starts an attempt, which goes through these steps:
#
# 1. It confirms the offer. The module counts the attempt only from then on.
# 2. It waits for an earlier attempt at the same job, and for a free slot.
# 3. The handler runs.
# 4. It reports the outcome, until the module takes a report.
#
# The lease is renewed during steps 2 and 3. If the module says that the job is no longer assigned
# to this session, the attempt is *lost*, and sends nothing more. A worker that is *stopping*
# finishes the handlers that run, and gives all other jobs back by closing its session.

from __future__ import annotations

import asyncio
import builtins as _builtins
import concurrent.futures as _futures
import contextlib
import logging as _logging
import os
import signal as _signal
import threading as _threading
import time
import typing as _typing
import uuid
from collections import abc
from typing import Any

from .client import _AsyncQuorate
from .errors import QuorateError
from .link import _Link
from .shapes import _typed

_NOT_ASSIGNED = 0xFFFF000A
#: Errors with which a cluster refuses a worker, and those with which it refuses a report.
_WORKER_REFUSED = (
    "session-refused", "unauthorized", "not-allowed", "forbidden", "tls", "wrong-place",
)  # fmt: skip
_REPORT_REFUSED = (
    "application-error", "module-trapped", "invalid-payload", "invalid-request", "unknown-command",
    "too-large",
)  # fmt: skip
_LOG = _logging.getLogger("quorate")
#: The workers of this process.
_WORKERS: set[_JobWorker] = set()


class _GivenUpError(Exception):
    """The job is not tried again."""


class _JobAttempt:
    """An attempt at a job."""

    def __init__(self, request: dict[str, Any]) -> None:
        #: Number of the job. After a restore from a backup, another job may get it.
        self.id: int = request["id"]
        #: Idempotency key for other services, equal in all attempts.
        self.key: str = request["key"]
        #: Number of the attempt, from 1.
        self.attempt: int = request["attempt"]
        #: Becomes true if the worker has lost the job, so that its result would be too late.
        self.is_lost = False

    def give_up(self, reason: str) -> _typing.NoReturn:
        """Raises an error after which the job is not tried again."""
        raise _GivenUpError(reason)


class _JobWorker:
    def __init__(
        self, links: list[_Link], name: str, concurrency: int, *, has_result: bool
    ) -> None:
        if not 1 <= concurrency <= 32:
            raise ValueError(f"a worker runs 1 to 32 jobs at the same time, not {concurrency}")
        #: A link for each partition.
        self._links = links
        self._name = name
        self._tag = f"quorate.jobs.{name}"
        self._concurrency = concurrency
        self._has_result = has_result
        #: A cancelled job frees its slot in the module, but not here.
        self._slots = asyncio.Semaphore(concurrency)
        self._attempts: dict[asyncio.Task[None], tuple[object, _JobAttempt]] = {}
        #: The renewals of jobs that arrive while the worker stops. Otherwise they lose an attempt.
        self._held: set[asyncio.Task[None]] = set()
        self._stopping = asyncio.Event()

    def run_in_threads(self, handler: abc.Callable[..., object]) -> None:
        def call(*job: object) -> object:
            try:
                result = handler(*job)
            except _builtins.StopIteration as error:
                # A future cannot hold this exception, so the attempt would never end.
                raise _builtins.RuntimeError("the handler raised StopIteration") from error
            # The job of an `async` handler must not count as done before it has run.
            return asyncio.run(result) if asyncio.iscoroutine(result) else result

        with _futures.ThreadPoolExecutor(self._concurrency) as threads:
            asyncio.run(self.run(lambda *job: asyncio.wrap_future(threads.submit(call, *job))))

    async def run(self, handler: abc.Callable[..., abc.Awaitable[object]]) -> None:
        """Works until SIGTERM or until it is cancelled, and then finishes the running jobs."""
        self._handler, self._loop = handler, asyncio.get_running_loop()
        readers = [asyncio.create_task(self._read(link)) for link in self._links]
        for reading in readers:
            reading.add_done_callback(lambda _: self._stopping.set())
        with _stopped_by_sigterm(self):
            try:
                await self._stopping.wait()
            finally:
                self._stopping.set()
                try:
                    await asyncio.gather(*self._attempts)
                finally:
                    for reading in readers:
                        reading.cancel()
                    await asyncio.gather(*readers, return_exceptions=True)
                    for renewals in self._held:
                        renewals.cancel()
        for reading in readers:
            if not reading.cancelled():
                reading.result()

    def stop(self) -> None:
        self._loop.call_soon_threadsafe(self._stopping.set)

    async def _read(self, link: _Link) -> None:
        """Starts the jobs of one session after the other."""
        while True:
            capabilities = {"work-on": self._name, "work-slots": str(self._concurrency)}
            own = link.fork({**capabilities, "work-confirms": "yes"})
            own.is_worker = True
            # A slow report must not hold up the others.
            own.is_ordered = False
            async with _AsyncQuorate[Any, Any](*own.urls)._with(own) as session:
                await self._read_session(session)

    async def _read_session(self, session: _AsyncQuorate[Any, Any]) -> None:
        while True:
            try:
                async for message in session.requests():
                    if isinstance(message, dict) and self._tag in message:
                        self._start(session, message[self._tag])
            except QuorateError as error:
                if error.type in _WORKER_REFUSED:
                    raise
                _LOG.warning("%s: %s", self._name, error)
                await asyncio.sleep(1)
                if error.type in ("session-ended", "no-json"):
                    return

    def _start(self, session: _AsyncQuorate[Any, Any], request: dict[str, Any]) -> None:
        job = _JobAttempt(request)
        for own, other in self._attempts.values():
            # After a reinstallation, numbers begin again. The old result must not end the new job.
            if own is session and other.id == job.id and other.key != job.key:
                other.is_lost = True
        attempt = asyncio.create_task(self._attempt(session, request, job))
        self._attempts[attempt] = (session, job)
        attempt.add_done_callback(self._attempts.pop)

    async def _confirm(
        self, session: _AsyncQuorate[Any, Any], request: dict[str, Any], job: _JobAttempt
    ) -> None:
        """Confirms an offer. If the module has taken it back, the attempt is lost."""
        # The module takes only one confirmation, so its repeats need the same idempotency key.
        key = "quorate-" + uuid.uuid4().hex
        if await self._send(session, job, {"outcome": "begun"}, key) is not None:
            # After a rollback, the module may not know offers.
            await self._send(session, job, {"outcome": "running"})
        elif job.is_lost:
            # Without this report, the worker would get no more jobs. It needs an attempt that is not lost.
            await self._send(session, _JobAttempt(request), {"outcome": "ready"})

    async def _wait_for_turn(self, session: _AsyncQuorate[Any, Any], job: _JobAttempt) -> None:
        """A worker that was blocked for a lease gets the job again, but its first result counts."""
        for task, (own, other) in list(self._attempts.items()):
            if own is session and other.id == job.id and other.attempt < job.attempt:
                while not (task.done() or other.is_lost):
                    await asyncio.wait([task], timeout=1)
        await self._send(session, job, {"outcome": "running"})

    async def _attempt(
        self, session: _AsyncQuorate[Any, Any], request: dict[str, Any], job: _JobAttempt
    ) -> None:
        async def renew() -> None:
            while not job.is_lost:
                await asyncio.sleep(request["lease-seconds"] / 3)
                await self._send(session, job, {"outcome": "running"})

        if request.get("offer"):
            # An offer that is not confirmed goes to another worker.
            if self._stopping.is_set():
                return
            await self._confirm(session, request, job)
        if job.is_lost:
            return
        renewals = asyncio.create_task(renew())
        try:
            if job.attempt > 1:
                await self._wait_for_turn(session, job)
            async with self._slots:
                if self._stopping.is_set() or job.is_lost:
                    if not job.is_lost:
                        self._held.add(asyncio.create_task(renew()))
                    return
                payload = _typed(request["payload"], f"job/{self._name}", None)
                result = await self._handle(payload, job)
            report = {"outcome": "done", "result": result if self._has_result else None}
        except Exception as error:
            _LOG.exception("%s job %s", self._name, job.id)
            outcome = "given-up" if isinstance(error, _GivenUpError) else "failed"
            report = {"outcome": outcome, "error": _error_text(error)}
        finally:
            renewals.cancel()
        # With `later`, the module only stores the outcome. If it cannot, a result is a failure.
        while (refusal := await self._send(session, job, report)) is not None:
            if not report.get("later"):
                report = {"error": refusal, **report, "later": True}
            elif report["outcome"] == "done":
                report = {"outcome": "failed", "error": refusal}
            else:
                return

    async def _handle(self, payload: object, job: _JobAttempt) -> object:
        """Turns the ends of a handler that are no `Exception` into one, so that they cost an attempt."""

        async def call() -> object:
            try:
                return await self._handler(payload, job)
            except _builtins.SystemExit as error:
                raise _builtins.RuntimeError(f"the handler has exited: {error}") from error

        # In a task of its own, a cancelled handler differs from a cancelled worker.
        task = asyncio.create_task(call())
        try:
            await asyncio.wait([task])
        finally:
            task.cancel()
        if task.cancelled():
            raise _builtins.RuntimeError("the handler was cancelled")
        return task.result()

    async def _send(
        self,
        session: _AsyncQuorate[Any, Any],
        job: _JobAttempt,
        report: dict[str, Any],
        key: str | None = None,
    ) -> str | None:
        """Returns the reason, if the module refuses the report."""
        while not job.is_lost:
            try:
                await session._call(f"/{self._tag}", {"job": job.id, **report}, None, key)
                break
            except (_builtins.TypeError, ValueError) as error:
                _LOG.exception("%s job %s", self._name, job.id)
                return _error_text(error)
            except QuorateError as error:
                _LOG.warning("%s job %s: %s", self._name, job.id, error)
                job.is_lost |= error.code == _NOT_ASSIGNED or error.type == "session-ended"
                if not job.is_lost and (error.code is not None or error.type in _REPORT_REFUSED):
                    return _error_text(error)
                job.is_lost |= self._stopping.is_set()
                await asyncio.sleep(0 if job.is_lost else 1)
        return None


def _error_text(error: _builtins.BaseException) -> str:
    """The module keeps only 1,024 bytes, and refuses half a character."""
    return (str(error) or repr(error))[:1024].encode(errors="replace").decode()


@contextlib.contextmanager
def _stopped_by_sigterm(worker: _JobWorker) -> abc.Iterator[None]:
    """Lets the first SIGTERM stop all workers, unless the program has a handler of its own."""
    is_main = _threading.current_thread() is _threading.main_thread()
    if is_main and _signal.getsignal(_signal.SIGTERM) == _signal.SIG_DFL:
        _signal.signal(_signal.SIGTERM, _stop_workers)
    _WORKERS.add(worker)
    try:
        yield
    finally:
        _WORKERS.discard(worker)


def _stop_workers(*_: object) -> None:
    _signal.signal(_signal.SIGTERM, _signal.SIG_DFL)
    for worker in list(_WORKERS):
        worker.stop()

    def end() -> None:
        """The signal must still end a process that has other things to do, such as a server."""
        while _WORKERS:
            time.sleep(0.1)
        time.sleep(1)
        os.kill(os.getpid(), _signal.SIGTERM)

    _threading.Thread(target=end, daemon=True).start()
