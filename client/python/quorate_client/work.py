# A worker, which runs the program's handler for the *typed jobs* of a module: jobs whose payload and
# result have types in the schema. It sends their outcomes to the module in commands, its *reports*.
#
# A worker has a *reader* for each partition: a task that keeps a session open, and reads the module's
# requests to it. Each request starts an attempt at a job (`job_attempt.py`). The attempt must renew the
# job's *lease* regularly. It is *lost* once the job is no longer assigned to its session.
# If a partition is split, a reader for each half replaces its reader.
#
# The worker limits how many handlers run at the same time: each occupies a *slot*. It always uses
# asyncio, and runs blocking handlers in threads.
#
# A worker is *running* until SIGTERM, until it is cancelled, or until a cluster refuses it. It is then
# *stopping*: it finishes the handlers that have begun, and gives all other jobs back by closing its
# sessions. The functions at the end of this file handle SIGTERM for all workers of the process.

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
from collections import abc
from typing import Any

from .client import _AsyncQuorate
from .errors import QuorateError
from .job_attempt import _JobAttempt, _TimeLimitError, _WorkerAttempt
from .options import _check_optional, _check_type
from .partitions import _Partition
from .scopes import _Scope
from .shapes import _decode_result

_CONCURRENCY_MAX = 32
#: The time limit of an attempt in seconds, unless the program sets one, or the lease is longer.
_DEFAULT_TIME_LIMIT = 600
#: Nothing can stop a thread, so a handler that hangs keeps its thread, and the next one needs another.
_HANDLER_THREADS_MAX = 1024
#: Backoff after a stream has failed, in seconds.
_WORKER_BACKOFF = 1.0
#: With these errors, a cluster refuses the worker for good.
_WORKER_REFUSALS = (
    "session-refused",
    "unauthorized",
    "not-allowed",
    "forbidden",
    "tls",
    "invalid-request",
    "wrong-place",
)
_LOG = _logging.getLogger("quorate")
#: The running workers of this process.
_WORKERS: set[_JobWorker] = set()


class _JobWorker:
    def __init__(
        self,
        partitions: list[_Partition],
        name: str,
        concurrency: int,
        time_limit: float | None,
        *,
        has_result: bool,
    ) -> None:
        _check_type("`concurrency`", concurrency, "an integer")
        _check_optional("`time_limit`", time_limit, "a number")
        if time_limit is not None and not time_limit > 0:
            raise ValueError(f"time_limit must be a number of seconds above 0, not {time_limit}")
        if not 1 <= concurrency <= _CONCURRENCY_MAX:
            allowed = f"1 to {_CONCURRENCY_MAX}"
            raise ValueError(f"a worker runs {allowed} jobs at the same time, not {concurrency}")
        #: The name of the jobs in the module.
        self.name = name
        #: A request for one of these jobs is a JSON object with this key. It also names the reports.
        self.tag = f"quorate.jobs.{name}"
        #: Limits the running handlers. The module's own limit for a session is not enough: it sends the
        #: next job as soon as one is cancelled, while the handler of the cancelled job may still run.
        self.slots = asyncio.Semaphore(concurrency)
        #: The partitions with which the worker begins.
        self._partitions = partitions
        self._readers: list[asyncio.Task[None]] = []
        self._concurrency = concurrency
        self._time_limit = time_limit
        self._has_result = has_result
        #: All attempts that have not ended, by their tasks.
        self._attempts: dict[asyncio.Task[None], _WorkerAttempt] = {}
        #: The tasks that `renew_until_stopped` keeps running.
        self._held_renewals: set[asyncio.Task[None]] = set()
        self._stopping = asyncio.Event()

    @property
    def is_stopping(self) -> bool:
        return self._stopping.is_set()

    def run_in_threads(self, handler: abc.Callable[..., object]) -> None:
        """Like `run`, for the blocking client. Each running handler has a thread."""

        def call_handler(payload: object, job: _JobAttempt) -> object:
            try:
                result = handler(payload, job)
            except _builtins.StopIteration as error:
                # A future cannot hold this exception, so the attempt would never end.
                raise _builtins.RuntimeError("the handler raised StopIteration") from error
            # If the program has passed an `async` handler, the call has not run it yet.
            return asyncio.run(result) if asyncio.iscoroutine(result) else result

        threads = _futures.ThreadPoolExecutor(_HANDLER_THREADS_MAX)

        def call_in_thread(payload: object, job: _JobAttempt) -> abc.Awaitable[object]:
            return asyncio.wrap_future(threads.submit(call_handler, payload, job))

        try:
            asyncio.run(self.run(call_in_thread))
        finally:
            # A handler that has exceeded its time limit may never return.
            threads.shutdown(wait=False)

    async def run(self, handler: abc.Callable[..., abc.Awaitable[object]]) -> None:
        """Works until SIGTERM or until it is cancelled, and then finishes the running jobs."""
        self._handler = handler
        self._loop = asyncio.get_running_loop()
        for partition in self._partitions:
            self._start_reader(partition)
        with _stopped_by_sigterm(self):
            try:
                await self._stopping.wait()
            finally:
                await self._shut_down()
        for reader in self._readers:
            if not reader.cancelled():
                # This raises the reader's error.
                reader.result()

    def _start_reader(self, partition: _Partition) -> None:
        def stop_after_failure(reader: asyncio.Task[None]) -> None:
            if reader.cancelled() or reader.exception() is not None:
                self._stopping.set()

        reader = asyncio.create_task(self._read_partition(partition))
        reader.add_done_callback(stop_after_failure)
        self._readers.append(reader)

    async def _shut_down(self) -> None:
        self._stopping.set()
        try:
            # The sessions must stay open until the running jobs have reported their outcomes.
            await asyncio.gather(*self._attempts)
        finally:
            for reader in self._readers:
                reader.cancel()
            await asyncio.gather(*self._readers, return_exceptions=True)
            for renewals in self._held_renewals:
                renewals.cancel()

    def stop(self) -> None:
        """Can be called from any thread, and from a signal handler."""
        self._loop.call_soon_threadsafe(self._stopping.set)

    def renew_until_stopped(self, renewals: asyncio.Task[None]) -> None:
        """Keeps renewing the lease of a job that a stopping worker will not begin.

        An expired lease counts as a failed attempt at the job, while closing the session does not.
        """
        self._held_renewals.add(renewals)

    async def _read_partition(self, partition: _Partition) -> None:
        """Takes the jobs of one partition, in one session after another, until it is split."""
        # These tell the module which jobs the session takes, how many at once, and that it confirms
        # each job before it begins.
        capabilities = {
            "work-on": self.name,
            "work-slots": str(self._concurrency),
            "work-confirms": "yes",
        }
        while partition.halves is None:
            # A *link* holds the addresses of a cluster and one session, so each session needs a new one.
            link = partition.fork(capabilities)
            link.is_worker = True
            # A slow report must not hold up the others.
            link.is_ordered = False
            # The client below calls only this partition, through this link.
            scope = _Scope([partition], is_pinned=True, session_link=link)
            # Leaving this block closes the session, which gives its jobs to other workers at once.
            async with _AsyncQuorate[Any, Any](*link.urls)._with_scope(scope) as session:
                await self._read_session(partition, session)
        if not self.is_stopping:
            for part in partition.parts():
                self._start_reader(part)

    async def _read_session(self, partition: _Partition, session: _AsyncQuorate[Any, Any]) -> None:
        """Starts an attempt for each request, until the session has ended."""
        while True:
            try:
                async for message in session.requests():
                    if isinstance(message, dict) and self.tag in message:
                        self._start(_WorkerAttempt(self, session, message[self.tag]))
            except QuorateError as error:
                # A split ends the session. The caller then starts a reader for each half.
                if partition.halves is not None:
                    return
                if error.type in _WORKER_REFUSALS:
                    raise
                _LOG.warning("%s: %s", self.name, error)
                await asyncio.sleep(_WORKER_BACKOFF)
                # "no-json" means that the node cannot convert one of the session's requests to JSON.
                needs_new_session = error.type in ("session-ended", "no-json")
                if needs_new_session:
                    return

    def _start(self, attempt: _WorkerAttempt) -> None:
        for other in self._attempts_with_same_job_id(attempt).values():
            # After a reinstall of the module, job ids start over, and only the idempotency keys tell two
            # jobs apart. Reports name only the id, so the old job's result would end the new job. An
            # attempt that is marked as lost does not report its result.
            if other.job.key != attempt.job.key:
                other.job.is_lost = True
        task = asyncio.create_task(attempt.run())
        self._attempts[task] = attempt
        # The callback gets the task, and so removes its entry.
        task.add_done_callback(self._attempts.pop)

    def _attempts_with_same_job_id(
        self, attempt: _WorkerAttempt
    ) -> dict[asyncio.Task[None], _WorkerAttempt]:
        return {
            task: other
            for task, other in self._attempts.items()
            if other.session is attempt.session and other.job.id == attempt.job.id
        }

    async def wait_for_earlier_attempts(self, attempt: _WorkerAttempt) -> None:
        """Waits until this session's earlier attempts at the same job have ended or are lost."""
        for task, other in self._attempts_with_same_job_id(attempt).items():
            if other.job.attempt >= attempt.job.attempt:
                continue
            # Nothing signals that an attempt is lost, so this looks once a second.
            while not task.done() and not other.job.is_lost:
                await asyncio.wait([task], timeout=1)

    async def run_handler(self, raw_payload: object, job: _JobAttempt, lease: float) -> object:
        """Returns the handler's result, or `None` if the module expects none.

        If the handler exits, is cancelled or exceeds its time limit, this raises an ordinary
        `Exception`. So only the attempt fails, and the worker continues.
        """
        types = self._partitions[0].link.types
        payload = _decode_result(types, raw_payload, f"job/{self.name}", None)

        async def call_handler() -> object:
            try:
                return await self._handler(payload, job)
            except _builtins.SystemExit as error:
                raise _builtins.RuntimeError(f"the handler has exited: {error}") from error

        # The handler gets its own task, so that its cancellation can be told from that of the worker.
        task = asyncio.create_task(call_handler())
        limit = self._time_limit or _builtins.max(_DEFAULT_TIME_LIMIT, lease)
        try:
            await asyncio.wait([task], timeout=limit)
        finally:
            # This has an effect only if the handler is still running.
            task.cancel()
        if not task.done():
            text = f"the attempt has exceeded its time limit of {limit} s, which `time_limit` sets"
            raise _TimeLimitError(text)
        if task.cancelled():
            raise _builtins.RuntimeError("the handler was cancelled")
        result = task.result()
        return result if self._has_result else None


@contextlib.contextmanager
def _stopped_by_sigterm(worker: _JobWorker) -> abc.Iterator[None]:
    """Lets the first SIGTERM stop all workers, unless the program has a handler of its own."""
    # Only the main thread can install a signal handler.
    is_main = _threading.current_thread() is _threading.main_thread()
    if is_main and _signal.getsignal(_signal.SIGTERM) == _signal.SIG_DFL:
        _signal.signal(_signal.SIGTERM, _stop_workers)
    _WORKERS.add(worker)
    try:
        yield
    finally:
        _WORKERS.discard(worker)


def _stop_workers(*_: object) -> None:
    """Handles the first SIGTERM. A second one ends the process."""
    _signal.signal(_signal.SIGTERM, _signal.SIG_DFL)
    for worker in list(_WORKERS):
        worker.stop()
    _threading.Thread(target=_repeat_sigterm, daemon=True).start()


def _repeat_sigterm() -> None:
    """Sends SIGTERM again once all workers have stopped, now with its default action.

    Otherwise a process that does more than run workers, such as a server, would survive the signal.
    """
    while _WORKERS:
        time.sleep(0.1)
    # In this second, the program can end by itself.
    time.sleep(1)
    os.kill(os.getpid(), _signal.SIGTERM)
