# Calls and sessions: the rules of the API, without input and output.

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
from .environment import _TlsContext
from .errors import QuorateError, _error_of, _NotSentError
from .shapes import ABSENT, _sent
from .streams import SILENCE_MAX

_Token = str | abc.Callable[[], str | abc.Awaitable[str | None] | None] | None

#: Time limit for closing a session, in seconds.
_CLOSE_TIME_MAX = 3.0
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
        #: An acknowledgement covers all earlier requests, so a worker sends only some.
        self.acknowledges_every = 1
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

    def stream(self, last: str) -> _Call:
        headers = {
            "Last-Event-ID": last,
            "Quorate-Session": self.session,
            "Quorate-Capability": "" if self.session else self.capabilities,
        }
        return _Call(self, _STREAM, ABSENT, headers)

    def acknowledgement(self, stream: _Call, event: str) -> _Call:
        """Only the node that serves the stream takes this call."""
        call = _Call(self, "/v1/ack", {"id": event}, {})
        call.node = stream.node
        call.is_repeated = False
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
        if not self.has_commands or status >= 500:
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
        self._may_renew = _builtins.callable(link.token)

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
        """Takes the result of the token function."""
        # Without any token, `quorate dev` would take a visitor for a client.
        token = "visitor" if token is None else token
        if not isinstance(token, str) or not token or _NOT_IN_HEADERS.search(token.strip()):
            raise ValueError("it has returned no token")
        self.token = token

    @property
    def url(self) -> str:
        return self.link.urls[self.node % len(self.link.urls)]

    @property
    def time_limit(self) -> float:
        """The time for the next attempt, in seconds."""
        return min(max(self.deadline - time.monotonic(), 0.001), SILENCE_MAX)

    def refused(self, status: int, body: bytes) -> float:
        """Reads an error of HTTP. Raises it, or returns the pause before the next attempt."""
        if status == 401 and self._may_renew:
            self._may_renew = False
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
        else:
            slug, message, had_no_effect = "http", f"status {status}: {text}", False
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
        return self._next(f"{self.url} does not answer: {str(cause) or repr(cause)}")

    def _next(self, reason: str) -> float:
        self.node += 1
        self.link.node = max(self.link.node, self.node)
        self._pause = min(2 * self._pause, 1.0)
        return self._backoff(reason)

    def _backoff(self, reason: str) -> float:
        if self.path in (_STREAM, _LIVE) and self.link.is_closed:
            raise QuorateError("aborted", "the session is closed", self.applied)
        if not self.is_repeated or time.monotonic() + self._pause >= self.deadline:
            raise QuorateError("timeout", reason, self.applied)
        return self._pause * _random.uniform(0.5, 1.0)
