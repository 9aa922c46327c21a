# One attempt of a worker at a job.
#
# The module assigns a job with a request to the worker's session. The worker answers with *reports*,
# which are commands. An attempt goes through these steps:
#
# 1. If the module has only *offered* the job, the worker confirms that it takes it. An offer
#    counts as an attempt only after this confirmation.
# 2. It waits for an earlier attempt at the same job, and until the worker may run another handler.
# 3. The handler runs, until its time limit at most.
# 4. It reports the outcome, until the module takes a report.
#
# A job is assigned for a limited time, its *lease*. During steps 2 and 3, the attempt renews the
# lease. If the module says that the job is no longer assigned to this session, the attempt is
# *lost*, and reports nothing more about the job.

from __future__ import annotations

import asyncio
import builtins as _builtins
import threading as _threading
import typing as _typing
import uuid
from typing import Any

from .client import _AsyncQuorate
from .deadline import _async_deadline, _Deadline, _Stopwatch
from .errors import QuorateError
from .work import _LOG, _JobWorker

#: The module's error code for a report on a job that this session does not have.
_NOT_ASSIGNED = 0xFFFF000A
#: After these errors, repeating a report would not help.
_REPORT_REFUSALS = (
    "application-error",
    "module-trapped",
    "invalid-payload",
    "invalid-request",
    "unknown-command",
    "too-large",
)
#: Backoff before a failed report is repeated, in seconds.
_REPORT_BACKOFF = 1.0
#: The module keeps only 1,024 bytes of an error.
_ERROR_CHARS_MAX = 1024


class _GivenUpError(Exception):
    """The job is not tried again."""


class _TimeLimitError(Exception):
    """The handler has not returned in time."""


class _JobAttempt:
    """An attempt at a job."""

    #: The worker's side of this attempt.
    _runner: _WorkerAttempt

    def __init__(self, request: dict[str, Any]) -> None:
        #: Number of the job. After a restore from a backup, a different job may get the same number.
        self.id: int = request["id"]
        #: Idempotency key for other services, the same in all attempts.
        self.key: str = request["key"]
        #: Number of the attempt, from 1.
        self.attempt: int = request["attempt"]
        #: Becomes true if the worker has lost the job, so that its result would be too late.
        self.is_lost = False

    def __getstate__(self) -> dict[str, object]:
        """A handler may pass its job to another process, but the worker stays behind."""
        return {name: value for name, value in self.__dict__.items() if name != "_runner"}

    def deadline(self) -> _Deadline:
        """Returns a deadline that passes before the job's lease or the worker's session can expire."""
        if _threading.current_thread() is self._runner.thread:
            raise _builtins.RuntimeError("this would block the worker; await `async_deadline()`")
        return asyncio.run_coroutine_threadsafe(self._runner.deadline(), self._runner.loop).result()

    async def async_deadline(self) -> _Deadline:
        """Like `deadline`, for an `async` handler."""
        future = asyncio.run_coroutine_threadsafe(self._runner.deadline(), self._runner.loop)
        return await asyncio.wrap_future(future)

    def give_up(self, reason: str) -> _typing.NoReturn:
        """Raises an error after which the job is not tried again."""
        raise _GivenUpError(reason)


class _WorkerAttempt:
    """Takes one attempt through its steps."""

    def __init__(
        self, worker: _JobWorker, session: _AsyncQuorate[Any, Any], request: dict[str, Any]
    ) -> None:
        #: The attempt as the handler sees it.
        self.job = _JobAttempt(request)
        self.session = session
        self._worker = worker
        self._request = request
        self.job._runner = self
        self.loop = asyncio.get_running_loop()
        self.thread = _threading.current_thread()
        #: Runs since the sending of the last report that has started the lease.
        self._lease_began: _Stopwatch | None = None
        self._has_ended = False
        self._deadline: _Deadline | None = None

    async def deadline(self) -> _Deadline:
        if self._deadline is None:
            # Without an offer, the worker does not know when the lease began.
            if self._lease_began is None:
                await self._send({"outcome": "running"})
            self._deadline = await _async_deadline(self.session._scope.links()[0], self._lease_left)
        return self._deadline

    def _lease_left(self) -> float:
        if self._lease_began is None or self._has_ended or self.job.is_lost:
            return 0
        return float(self._request["lease-seconds"]) - self._lease_began.elapsed()

    async def run(self) -> None:
        if self._request.get("offer"):
            # An offer that is not confirmed goes to another worker.
            if self._worker.is_stopping:
                return
            await self._confirm_offer()
        if self.job.is_lost:
            return

        renewals = asyncio.create_task(self._renew_lease())
        is_overdue = False
        try:
            report = await self._work()
        except Exception as error:
            _LOG.exception("%s job %s", self._worker.name, self.job.id)
            is_overdue = isinstance(error, _TimeLimitError)
            outcome = "given-up" if isinstance(error, _GivenUpError) else "failed"
            report = {"outcome": outcome, "error": _error_text(error)}
        finally:
            renewals.cancel()
            self._has_ended = True
        if report is not None:
            await self._report_outcome(report)
        if is_overdue:
            # A handler in a thread still runs, and only this tells it to stop.
            self.job.is_lost = True

    async def _confirm_offer(self) -> None:
        # The module takes only one confirmation, so its repeats need the same idempotency key.
        key = "quorate-" + uuid.uuid4().hex
        refusal = await self._send({"outcome": "begun"}, key)
        if refusal is not None:
            # The module may have been rolled back to a version that does not know the report "begun".
            # Renew the lease instead, which also shows whether this session still has the job.
            await self._send({"outcome": "running"})
        elif self.job.is_lost:
            # The confirmation came too late. The module now sends no jobs until the worker reports
            # "ready". `_send` does nothing for a lost attempt, so a fresh one sends that report.
            fresh = _WorkerAttempt(self._worker, self.session, self._request)
            await fresh._send({"outcome": "ready"})

    async def _renew_lease(self) -> None:
        while not self.job.is_lost:
            # The report "running" restarts the lease. Send it three times in each lease.
            await asyncio.sleep(self._request["lease-seconds"] / 3)
            await self._send({"outcome": "running"})

    async def _work(self) -> dict[str, Any] | None:
        """Runs the handler, and returns the report on its result. Returns `None` if it never ran."""
        worker = self._worker
        if self.job.attempt > 1:
            # If this worker was blocked for a whole lease, it may get a job again that it is still
            # running. The result of the earlier attempt counts, so wait for it. If that result has
            # ended the job, the module refuses the report "running", and this attempt is lost.
            await worker.wait_for_earlier_attempts(self)
            await self._send({"outcome": "running"})
        async with worker.slots:
            if self.job.is_lost:
                return None
            if worker.is_stopping:
                # The handler will not run. Keep the lease until the worker closes its session: an
                # expired lease would count as a failed attempt, but closing the session does not.
                worker.renew_until_stopped(asyncio.create_task(self._renew_lease()))
                return None
            lease = self._request["lease-seconds"]
            result = await worker.run_handler(self._request["payload"], self.job, lease)
        return {"outcome": "done", "result": result}

    async def _report_outcome(self, report: dict[str, Any]) -> None:
        """Sends the outcome. If the module refuses it, sends it again with `later`.

        The module then only stores the outcome, and runs its own function for it later. If the module
        refuses that too, a result is reported as a failure instead.
        """
        refusal = await self._send(report)
        if refusal is None:
            # The module has taken the report, or the attempt is lost and has nothing to report.
            return
        # The module's own function for this outcome may have failed. With "later", the module accepts
        # the report without running it. "error" is the refusal, unless `report` has its own error.
        second_refusal = await self._send({"error": refusal, **report, "later": True})
        if second_refusal is not None and report["outcome"] == "done":
            await self._report_outcome({"outcome": "failed", "error": second_refusal})

    async def _send(self, report: dict[str, Any], key: str | None = None) -> str | None:
        """Repeats a report until the module takes or refuses it, or until the attempt is lost.

        Returns the reason if the report is refused, and otherwise `None`. Sets `job.is_lost` if the
        session no longer has the job, or if a stopping worker would have to repeat the report.
        """
        job = self.job
        worker = self._worker
        sent = _Stopwatch()
        while not job.is_lost:
            try:
                await self.session._call(f"/{worker.tag}", {"job": job.id, **report}, None, key)
                if report["outcome"] in ("begun", "running"):
                    self._lease_began = sent
                return None
            except (_builtins.TypeError, ValueError) as error:
                # The handler's result cannot be written as JSON.
                _LOG.exception("%s job %s", worker.name, job.id)
                return _error_text(error)
            except QuorateError as error:
                _LOG.warning("%s job %s: %s", worker.name, job.id, error)
                # A split ends all sessions.
                has_session_ended = error.type in ("session-ended", "wrong-place")
                is_job_gone = error.code == _NOT_ASSIGNED or has_session_ended
                is_refused = error.code is not None or error.type in _REPORT_REFUSALS

                if is_job_gone or job.is_lost:
                    # Another report may have lost the attempt meanwhile. A refusal then means nothing.
                    await self._become_lost()
                elif is_refused:
                    return _error_text(error)
                elif worker.is_stopping:
                    # A stopping worker repeats no report.
                    await self._become_lost()
                else:
                    await asyncio.sleep(_REPORT_BACKOFF)
        return None

    async def _become_lost(self) -> None:
        """Marks the attempt as lost, and lets other tasks run."""
        self.job.is_lost = True
        await asyncio.sleep(0)


def _error_text(error: _builtins.BaseException) -> str:
    """Describes an error for the module."""
    shortened = (str(error) or repr(error))[:_ERROR_CHARS_MAX]
    # A string can have a lone surrogate, and the module refuses half a character.
    return shortened.encode(errors="replace").decode()
