# Calls and sessions: the rules of the API, without input and output.
#
# A call begins with `applied = "no"`. That becomes "unknown" with the first attempt that may have
# taken effect, and never changes back. Each failed attempt ends the call, or is followed by a
# backoff and an attempt at the next node. No attempt follows after the deadline.
#
# A link has no session until its first stream. The session then outlasts any number of connections.
# Once the link is closed, the next loop of requests begins a new session.

from __future__ import annotations

import builtins as _builtins
import contextlib
import json
import os
import random as _random
import re as _re
import socket
import ssl
import time
import urllib.error
import uuid
import weakref
from collections import abc
from typing import Any

from .blocking_io import _close_in_process
from .tls import _TlsContext
from .errors import QuorateError, _error_of, _NotSentError, _OverdueError
from .shapes import ABSENT, _sent
from .streams import SILENCE_MAX
from .tokens import _may_replace

_Token = str | abc.Callable[[], str | abc.Awaitable[str | None] | None] | None

#: No node takes more. On a slow network, its refusal would come too late.
_BODY_BYTES_MAX = 4 << 20
#: Time limit for closing a session, in seconds.
_CLOSE_TIME_MAX = 3.0
#: Time after which a client tries the next node, in seconds. An election takes as long.
_PATIENCE = 2.0
_BACKOFF_MAX = 0.5
#: A slow network sends so many bytes in a second.
_SLOW_UPLOAD_RATE = 50_000
#: An acknowledgement is an entry of the log, and covers all earlier requests. A node sends 10 ahead.
_WORKER_ACKNOWLEDGES_EVERY = 5
#: Number of connections to a node that stay open for later calls.
_IDLE_CONNECTIONS_MAX = 16
_STREAM = "/v1/stream?ack=client"
_LIVE = "/v1/live"
_NOT_IN_HEADERS = _re.compile("[^\t -\xff]")


class _Link:
    """The nodes of a cluster, and a session with it."""

    def __init__(
        self, urls: list[str], token: _Token, timeout: float, tls: _TlsContext | None
    ) -> None:
        self.urls = urls
        #: The partition that the nodes must be, such as "2 of 4". Empty if any will do.
        self.place = ""
        self.token = token
        self.timeout = timeout
        self.tls = tls
        #: Position in `urls` of the node that is asked next.
        self.node = 0
        self.capabilities = ""
        #: Value of the header `Quorate-Session`. Empty before the first stream.
        self.session = ""
        #: Nodes that have refused gathered calls, each with the time of the next try.
        self.alone_until: dict[str, float] = {}
        #: Tells if numbered commands reach the cluster. `None` until one has.
        self.has_sequences: bool | None = None
        self.is_ordered = True
        #: Sequences, queues and idle connections. Each belongs to a process or an event loop.
        self.local: dict[tuple[object, str], Any] = {}
        self.is_closed = False
        #: True if the session is that of a worker for typed jobs.
        self.is_worker = False
        #: Id of the last event that the worker has taken. Its next loop goes on from there.
        self.worker_position = ""
        #: Duration of the last call that succeeded, and the time of its end.
        self._last_duration = 0.0
        self._last_success = 0.0
        #: Breaks the connection of the stream.
        self.disconnect: abc.Callable[[], object] | None = None
        self._at_exit: weakref.finalize[Any, _Link] | None = None

    def __getstate__(self) -> dict[str, object]:
        """Another process gets the session, but not its stream."""
        return {
            **self.__dict__,
            "local": {},
            "alone_until": {},
            "disconnect": None,
            "_at_exit": None,
        }

    def fork(self, capabilities: dict[str, str]) -> _Link:
        """Returns a link to the same nodes, for a new session."""
        link = _Link(self.urls, self.token, self.timeout, self.tls)
        pairs = [f"{name}={value}" for name, value in capabilities.items()]
        link.capabilities = ", ".join(pairs) or self.capabilities
        link.node, link.is_ordered = self.node, self.is_ordered
        link.has_sequences, link.place = self.has_sequences, self.place
        return link

    def command(self, path: str, content: object, key: str | None) -> _Call:
        call = _Call(self, "/v1/call" + path, _sent(content, "command" + path), {})
        call.is_command = True
        # The cluster remembers numbers for minutes, and keys for hours.
        call.key = key or ("" if self.timeout <= 240 else uuid.uuid4().hex)
        if key:
            # Another process may have used the caller's key.
            call.applied = "unknown"
        return call

    def query(self, path: str, content: object) -> _Call:
        return _Call(self, "/v1/query" + path, _sent(content, "query" + path), {})

    def gathers(self, url: str) -> bool:
        """Tells if a node takes several calls in one request."""
        return time.monotonic() >= self.alone_until.get(url, 0.0)

    def answered_after(self, seconds: float) -> None:
        self._last_duration, self._last_success = seconds, time.monotonic()

    def patience(self, silences: int) -> float:
        """Returns the time to wait for a node, after so many attempts were too slow."""
        seconds = _PATIENCE * 2.0 ** min(silences, 3)
        # While all answers are slow, repeats would only add load.
        if time.monotonic() < self._last_success + self._last_duration:
            seconds = max(seconds, 2 * self._last_duration)
        return min(seconds, SILENCE_MAX)

    def must_acknowledge(self, event: str) -> bool:
        """Notes that the program has taken an event."""
        if not self.is_worker:
            return True
        self.worker_position = event
        return int(event.rpartition(".")[2]) % _WORKER_ACKNOWLEDGES_EVERY == 0

    def stream(self, last: str) -> _Call:
        headers = {
            "Last-Event-ID": last,
            "Quorate-Session": self.session,
            "Quorate-Capability": "" if self.session else self.capabilities,
        }
        call = _Call(self, _STREAM, ABSENT, headers)
        # Only the response names a new session, and without the name it cannot be closed. With
        # capabilities, it would get work until it expires.
        call.is_patient |= bool(headers["Quorate-Capability"])
        return call

    def acknowledgement(self, stream: _Call, event: str) -> _Call:
        """Only the node that serves the stream takes this call."""
        call = _Call(self, "/v1/ack", {"id": event}, {})
        call.node = stream.node
        call.is_repeated = False
        call.is_patient = True
        return call

    def closing(self) -> _Call:
        call = _Call(self, "/v1/close", ABSENT, {"Quorate-Session": self.session})
        call.deadline = time.monotonic() + _CLOSE_TIME_MAX
        return call

    def begin_loop(self) -> None:
        if self.is_closed:
            self.session, self.is_closed = "", False

    def connected(self, session: str) -> None:
        if session == self.session:
            return
        self.session = session
        # The finalizer must not keep this link alive, so it gets a copy.
        twin = self.fork({})
        twin.session = session
        self._at_exit = weakref.finalize(self, _close_in_process, os.getpid(), twin)

    def stop(self) -> bool:
        """Ends the loop of requests. Returns true if there is a session to close."""
        self.is_closed = True
        if self.disconnect is not None:
            with contextlib.suppress(OSError):
                self.disconnect()
        return bool(self.session) and (self._at_exit is None or self._at_exit.alive)

    def closed(self, error: QuorateError | None) -> None:
        if self._at_exit is not None:
            self._at_exit.detach()
        # With `not-found`, the node is too old to close sessions.
        if error is not None and error.type != "not-found":
            raise error


class _HttpRequest:
    """A POST request to the node that `call` tries next, with the token and session of `call`."""

    def __init__(self, call: _Call, path: str, body: bytes, key: str = "") -> None:
        self.link, self.url, self.path, self.body = call.link, call.url, path, body
        self.has_commands = call.is_command
        headers = {
            "Content-Type": "application/json",
            "Authorization": "" if call.token is None else f"Bearer {call.token}",
            "Idempotency-Key": key,
            "Quorate-Session": call.link.session if call.is_command else "",
            "Quorate-Place": call.link.place,
            **call.headers,
        }
        self.headers = {name: value.strip() for name, value in headers.items() if value}
        for name, value in self.headers.items():
            if _NOT_IN_HEADERS.search(value):
                raise ValueError(f"the header {name} has a character that HTTP does not allow")

    def answered(self, status: int, header: abc.Callable[[str], str | None]) -> None:
        """Takes the head of the response."""
        if not self.has_commands or status >= 300:
            return
        if header("quorate-sequences") is None:
            self.link.has_sequences = False
        else:
            # After another path, a proxy may still lack the one for numbered commands.
            is_proven = self.link.has_sequences or self.path.startswith("/v1/calls")
            self.link.has_sequences = is_proven or None


class _Call:
    """A request that goes to one node after the other, until one answers or the time is over."""

    is_command = False
    #: Empty unless this is a command with an idempotency key.
    key = ""
    #: Number of a command in its sequence.
    number = 0
    applied = "no"
    is_repeated = True
    #: The header `Retry-After` of the last response, if it had one.
    retry_after: str | None = None
    #: Number of attempts whose node did not answer in time.
    silences = 0
    #: True while the next attempt must call the token function.
    needs_token = False
    _attempts = 0
    _began = 0.0
    _last_reason = ""
    _pause = 0.01
    _unusable: frozenset[str] = frozenset()

    def __init__(self, link: _Link, path: str, content: object, headers: dict[str, str]) -> None:
        self.link = link
        self.path = path
        self.body = b"" if content is ABSENT else json.dumps(content).encode()
        self.headers = headers
        self.token = link.token if isinstance(link.token, str) else None
        self.node = link.node
        self.deadline = time.monotonic() + link.timeout
        #: The monotonic clock stands still while a machine is suspended.
        self._wall_deadline = time.time() + link.timeout
        #: True if each node gets the longest time, because an attempt cannot be repeated for free.
        #: A worker has only seconds to continue its session, also behind a balancer.
        self.is_patient = len(link.urls) == 1 and not link.is_worker
        self.needs_token = self._may_renew = _builtins.callable(link.token)

    def begin_attempt(self) -> None:
        """Raises if the call is too large, or its deadline has passed during a backoff."""
        if len(self.body) > _BODY_BYTES_MAX:
            message = f"a call has at most {_BODY_BYTES_MAX} bytes"
            raise QuorateError("too-large", message, self.applied)
        if self._attempts > 0 and time.time() > self._wall_deadline:
            raise QuorateError("timeout", self._last_reason, self.applied)
        self._attempts += 1
        self._began = time.time()

    def alone(self) -> _HttpRequest:
        """Returns a request that has only this call, without its number."""
        self.choose_key()
        return _HttpRequest(self, self.path, self.body, self.key)

    def choose_key(self) -> None:
        if self.is_command and not self.key and self.applied == "no":
            # The cluster remembers keys with this prefix for minutes.
            self.key = "quorate-" + uuid.uuid4().hex

    @contextlib.contextmanager
    def asking_for_token(self) -> abc.Iterator[None]:
        """An earlier attempt may have been applied, and the caller must learn that."""
        try:
            yield
        except Exception as error:
            message = f"the token function failed: {error!r}"
            raise QuorateError("no-token", message, self.applied) from error

    def authorize(self, token: object) -> None:
        """Takes the result of the token function. A command keeps it for its next attempts."""
        # Without any token, `quorate dev` would take a visitor for a client.
        token = "visitor" if token is None else token
        if not isinstance(token, str) or not token or _NOT_IN_HEADERS.search(token.strip()):
            raise QuorateError("no-token", "the token function returned no token", self.applied)
        refused = self.token if self.is_command else None
        if refused and not _may_replace(refused, token, is_first_attempt=self._attempts == 2):
            message = "the user who made this command is no longer signed in"
            raise QuorateError("other-user", message, self.applied)
        self.token = token
        self.needs_token = not self.is_command

    @property
    def url(self) -> str:
        return self.link.urls[self.node % len(self.link.urls)]

    @property
    def time_left(self) -> float:
        """The longest time that a step of an attempt may take, in seconds."""
        return min(max(self.deadline - time.monotonic(), 0.001), SILENCE_MAX)

    @property
    def time_limit(self) -> float:
        """The time in which the node must respond to the next attempt, in seconds."""
        if self.is_patient:
            return self.time_left
        upload_time = len(self.body) / _SLOW_UPLOAD_RATE
        return min(self.link.patience(self.silences) + upload_time, self.time_left)

    def refused(self, status: int, body: bytes) -> float:
        """Reads an error of HTTP. Raises it, or returns the pause before the next attempt."""
        if time.time() - self._began > _PATIENCE + len(self.body) / _SLOW_UPLOAD_RATE:
            # A proxy may have sent the request before, when the cluster would have accepted it.
            self.applied = "unknown"
        if status == 401 and self._may_renew:
            self._may_renew, self.needs_token = False, True
            self._last_reason = "the token was refused"
            return 0.0
        text = body.decode(errors="replace")
        try:
            problem = json.loads(text)
        except ValueError:
            problem = None
        # A proxy may answer with any body.
        if isinstance(problem, dict) and str(problem.get("type")).startswith("urn:quorate:"):
            error = _error_of(problem)
            slug, message, applied = error.type, str(error), error.applied
            # Only the module's own errors have a code.
            outcomes = ("application-error", "module-trapped", "key-used")
            is_refused = slug in outcomes or error.code is not None
            # Only these are outcomes of the command. Others say nothing about earlier attempts.
            if applied == "yes" or (applied == "no" and is_refused):
                raise error
            had_no_effect = applied == "no" or problem.get("attempt") == "not-applied"
            # A proxy may have sent the request before, and then a passing refusal proves nothing.
            if status in (409, 429, 503):
                had_no_effect = False
        else:
            had_no_effect = status == 413
            slug, message = "too-large" if had_no_effect else "http", f"status {status}: {text}"
        if not had_no_effect:
            self.applied = "unknown"
        # With 429, the node may not have noticed yet that the last stream is closed.
        is_passing = status in (502, 503, 504) or (status, self.path) == (429, _LIVE)
        # Commands that free space must not wait behind one that needs it.
        if is_passing and slug != "disk-full":
            return self._next(message)
        if slug == "out-of-order":
            return self._backoff(message)
        final = QuorateError(slug, message, self.applied)
        if status == 429 and self.is_repeated:
            seconds = self.retry_after or ""
            final.retry_after = pause = max(float(seconds), 1.0) if seconds.isdecimal() else 1.0
            if time.monotonic() + pause < self.deadline:
                self._last_reason = message
                return pause
        raise final

    def failed(self, error: Exception) -> float:
        """Reads an error of the connection. Raises it, or returns the pause."""
        cause = error.reason if isinstance(error, urllib.error.URLError) else error
        if isinstance(cause, ssl.SSLCertVerificationError) or (
            isinstance(cause, ssl.SSLError) and "WRONG_VERSION_NUMBER" in str(cause)
        ):
            remedy = 'for the TLS of a node, pass `ca`, and perhaps `server_name="node"`'
            message = f"no TLS with {self.url}: {cause}; {remedy}"
            self._unusable |= {self.url}
            if self._unusable.issuperset(self.link.urls):
                raise QuorateError("tls", message, self.applied)
            return self._next(message)
        if isinstance(cause, _NotSentError):
            return self._next(str(cause))
        if not isinstance(cause, (_builtins.ConnectionRefusedError, socket.gaierror)):
            self.applied = "unknown"
        pause = self._next(f"{self.url} does not answer: {str(cause) or repr(cause)}")
        if not isinstance(cause, (_OverdueError, _builtins.TimeoutError)):
            return pause
        self.silences += 1
        return 0.0

    def _next(self, reason: str) -> float:
        self.node += 1
        self.link.node = max(self.link.node, self.node)
        self._pause = min(2 * self._pause, _BACKOFF_MAX)
        return self._backoff(reason)

    def _backoff(self, reason: str) -> float:
        self._last_reason = reason
        self._may_renew = _builtins.callable(self.link.token)
        if self.path in (_STREAM, _LIVE) and self.link.is_closed:
            raise QuorateError("aborted", "the session is closed", self.applied)
        if not self.is_repeated or time.monotonic() + self._pause >= self.deadline:
            raise QuorateError("timeout", reason, self.applied)
        return self._pause * _random.uniform(0.5, 1.0)
