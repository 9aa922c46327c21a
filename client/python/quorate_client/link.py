# The link to one cluster: the addresses of its nodes, what the client has learned about them, and a
# session. The link builds the HTTP calls but sends none, so the blocking client and the one for asyncio
# share it.
#
# A program needs a session to receive *requests*, the messages that the module sends to it. For example:
#
# 1. The program begins a `for` loop over the requests, the *loop of requests* (`begin_loop`).
# 2. The loop opens a *stream* of server-sent events (`stream_call`). The first stream creates the session
#    (`connected`). If the connection breaks, a new stream continues the same session.
# 3. Each request arrives as an event. The loop confirms the handled ones (`acknowledgement_call`).
# 4. The program closes the session (`begin_closing`, `close_call`, `finish_closing`).

from __future__ import annotations

import contextlib
import os
import time
import uuid
import weakref
from collections import abc
from typing import Any

from .blocking_io import _close_in_process
from .call import _PATIENCE, _STREAM_PATH, _Call
from .deadline import _Deadline
from .errors import QuorateError
from .module_types import _ModuleTypes
from .options import _check_type
from .partitions import _Partition
from .shapes import ABSENT, _encode_payload
from .streams import SILENCE_MAX
from .tls import _TlsContext

_Token = str | abc.Callable[[], str | abc.Awaitable[str | None] | None] | None

#: Time limit for closing a session, in seconds.
_CLOSE_TIME_MAX = 3.0
#: The cluster recognises a repeated command by its number (`sequences.py`), but only for minutes. So
#: if the timeout exceeds this many seconds, each command gets an idempotency key, which lasts an hour.
_KEYLESS_TIMEOUT_MAX = 240
#: Time for which a node that has refused a batch gets only single calls, in seconds.
_UNBATCHED_TIME = 60.0
#: A *worker*, which runs the module's jobs, acknowledges only every fifth request, because each
#: acknowledgement costs a log entry. That is enough: an acknowledgement covers all earlier requests
#: too, and a node sends up to 10 requests without waiting for one.
_WORKER_ACKNOWLEDGES_EVERY = 5
#: Number of connections to a node that stay open for later calls.
_IDLE_CONNECTIONS_MAX = 16
#: Backoff after a stream of requests that has brought no event, in seconds.
_RECONNECT_BACKOFF = 0.1


class _Link:
    """The nodes of a cluster, and a session with it."""

    def __init__(
        self,
        types: _ModuleTypes,
        urls: list[str],
        token: _Token,
        timeout: float,
        tls: _TlsContext | None,
    ) -> None:
        self.types = types
        self.urls = urls
        #: The partition to which the session belongs, such as "2 of 4".
        self.place = ""
        #: The link to the cluster from which this one was split off, if the client has seen that.
        self.source: _Link | None = None
        self.token = token
        self.timeout = timeout
        self.tls = tls
        #: True if concurrent commands must take effect in the order of their calls.
        self.is_ordered = True
        #: State that only one process or event loop may use, such as idle connections. The key is
        #: that owner and a name.
        self.local: dict[tuple[object, str], Any] = {}

        #: The node that is asked next. This number only grows, and `url_of` wraps it around.
        self.node = 0
        #: Tells if the cluster takes numbered commands (`sequences.py`). `None` until that is known.
        self.has_sequences: bool | None = None
        #: The URLs that have refused a batch, each with the time of the next try.
        self._unbatched_until: dict[str, float] = {}
        #: Duration of the last call that succeeded, and the time of its end.
        self._last_duration = 0.0
        self._last_success = 0.0

        #: Value of the header `Quorate-Capability`: what this client can do, such as "resize=v1".
        self.capabilities = ""
        #: Value of the header `Quorate-Session`. Empty until the first stream has opened.
        self.session = ""
        self.is_closed = False
        #: The deadline of the session, once the program has asked for it.
        self.deadline: _Deadline | None = None
        #: True if this is the session of a worker, which gets the module's jobs as requests.
        self.is_worker = False
        #: Id of the last event that the program has handled. Its next loop continues after that event.
        self._last_event_id = ""
        #: Breaks the connection of the current stream.
        self.disconnect: abc.Callable[[], object] | None = None
        #: Closes the session when this link is garbage collected, or the program ends.
        self._finalizer: weakref.finalize[Any, _Link] | None = None

    def __getstate__(self) -> dict[str, object]:
        """A pickled link takes its session to another process, but not its connections."""
        return {
            **self.__dict__,
            "local": {},
            "_unbatched_until": {},
            "deadline": None,
            "disconnect": None,
            "_finalizer": None,
        }

    def fork(self, capabilities: dict[str, str]) -> _Link:
        """Returns a link to the same nodes, for a new session. `{}` keeps the capabilities."""
        link = _Link(self.types, self.urls, self.token, self.timeout, self.tls)
        pairs = [f"{name}={value}" for name, value in capabilities.items()]
        link.capabilities = ", ".join(pairs) or self.capabilities
        link.place = self.place
        link.is_ordered = self.is_ordered
        link.node = self.node
        link.has_sequences = self.has_sequences
        return link

    def to_new_partition(self, urls: list[str], place: str) -> _Link:
        """Returns a link with the same options, to a cluster that was split off this one."""
        link = _Link(self.types, urls, self.token, self.timeout, self.tls)
        link.place = place
        link.source = self
        link.is_ordered = self.is_ordered
        return link

    def redirect(self, partition: _Partition) -> _Link:
        """Points a link from `fork` at a different partition. The result can close the old session."""
        # A session cannot move to another cluster. So hand it to a copy with the old addresses, through
        # which the caller can close it. This link gets the new addresses, and no session.
        abandoned = self.fork({})
        abandoned.session = self.session
        if self._finalizer is not None:
            self._finalizer.detach()
        self._finalizer = None
        self.session = ""
        self.urls = partition.link.urls
        self.place = partition.place
        self.node = partition.link.node
        self.has_sequences = partition.link.has_sequences
        return abandoned

    def command_call(self, path: str, content: object, key: str | None) -> _Call:
        """`path` is "/NAME", or empty if `content` is the whole command."""
        payload = _encode_payload(self.types, content, "command" + path)
        call = _Call(self, "/v1/call" + path, payload, {})
        call.is_command = True
        if key is not None:
            _check_type("`idempotency_key`", key, "a string")
            # No header can carry such a key, so a repeat would run the command again.
            if not key.strip():
                raise QuorateError("invalid-request", "the idempotency key is empty", "no")
            call.key = key
            # The program has chosen the key, so another process may have run the command already.
            call.has_shared_key = True
            call.applied = "unknown"
        elif self.timeout > _KEYLESS_TIMEOUT_MAX:
            call.key = uuid.uuid4().hex
        return call

    def query_call(self, path: str, content: object) -> _Call:
        payload = _encode_payload(self.types, content, "query" + path)
        call = _Call(self, "/v1/query" + path, payload, {})
        call.is_query = True
        return call

    def stream_call(self) -> _Call:
        """Returns the call that opens a stream. The first stream creates the session."""
        capabilities = "" if self.session else self.capabilities
        headers = {
            "Last-Event-ID": self._last_event_id if self.session else "",
            "Quorate-Session": self.session,
            "Quorate-Capability": capabilities,
        }
        call = _Call(self, _STREAM_PATH, ABSENT, headers)
        # A *patient* call waits for a slow node, instead of trying the next one. If this call moved on,
        # the slow node might still create a session, whose id the client never learns. With
        # capabilities, that session would get work that nobody does, until it expires.
        if capabilities:
            call.is_patient = True
        return call

    def acknowledgement_call(self, stream: _Call, event_id: str) -> _Call:
        """Only the node that serves the stream takes this call, so it has a single attempt."""
        call = _Call(self, "/v1/ack", {"id": event_id}, {})
        call.node = stream.node
        call.is_repeated = False
        call.is_patient = True
        return call

    def close_call(self) -> _Call:
        call = _Call(self, "/v1/close", ABSENT, {"Quorate-Session": self.session})
        call.deadline = time.monotonic() + _CLOSE_TIME_MAX
        return call

    def url_of(self, node: int) -> str:
        return self.urls[node % len(self.urls)]

    def takes_batches(self, url: str) -> bool:
        """Tells if a node takes *batches*: several calls in one request (`sequences.py`)."""
        return time.monotonic() >= self._unbatched_until.get(url, 0.0)

    def note_refused_batch(self, url: str) -> None:
        self._unbatched_until[url] = time.monotonic() + _UNBATCHED_TIME

    def answered_after(self, seconds: float) -> None:
        """Notes how long a successful call has taken."""
        self._last_duration = seconds
        self._last_success = time.monotonic()

    def patience(self, silences: int) -> float:
        """Returns the seconds to wait for a node, before a call tries the next one.

        `silences` is the number of the call's attempts that got no answer in time. Each of the first
        three doubles the wait.
        """
        seconds = _PATIENCE * 2.0 ** min(silences, 3)
        # Repeats would only add load to a slow cluster. So if the last call took 3 s, for example,
        # the calls of the next 3 s wait at least 6 s.
        if time.monotonic() < self._last_success + self._last_duration:
            seconds = max(seconds, 2 * self._last_duration)
        return min(seconds, SILENCE_MAX)

    def begin_loop(self, place: str) -> None:
        """Prepares a loop of requests. If the session is closed, the loop gets a new one."""
        self.place = place
        if self.is_closed:
            self.session = ""
            self.is_closed = False

    def connected(self, session: str) -> None:
        """Notes the session of a stream that has opened. A new session gets a finalizer."""
        if session == self.session:
            return
        self.session = session
        self._last_event_id = ""
        # The finalizer closes the session when this link is garbage collected. A reference to the link
        # would prevent that, so the finalizer gets a copy.
        twin = self.fork({})
        twin.session = session
        self._finalizer = weakref.finalize(self, _close_in_process, os.getpid(), twin)

    def note_stream_error(self, error: QuorateError) -> None:
        if self.deadline is not None:
            self.deadline._note_error(error)

    def note_handled(self, event_id: str) -> None:
        # An id begins with its session. The loop of a closed session must not move the next session on.
        if event_id.startswith(self.session.partition(":")[0]):
            self._last_event_id = event_id

    def needs_acknowledgement(self, event_id: str) -> bool:
        if not self.is_worker:
            return True
        # An id ends with the number of the request, after a dot.
        _, _, number = event_id.rpartition(".")
        return int(number) % _WORKER_ACKNOWLEDGES_EVERY == 0

    def begin_closing(self) -> bool:
        """Ends the loop of requests. Returns true if the caller must send `close_call`."""
        self.is_closed = True
        if self.disconnect is not None:
            with contextlib.suppress(OSError):
                self.disconnect()
        # `finish_closing` detaches the finalizer, so a dead finalizer shows an earlier close.
        was_closed_before = self._finalizer is not None and not self._finalizer.alive
        return bool(self.session) and not was_closed_before

    def finish_closing(self, error: QuorateError | None) -> None:
        """Takes the outcome of `close_call`, and raises its error if that matters."""
        if self._finalizer is not None:
            self._finalizer.detach()
        # With `wrong-place`, a split has ended the session.
        if error is not None and error.type != "wrong-place":
            raise error
