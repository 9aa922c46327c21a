# A call, and the rules by which it is repeated. This file does no input or output.
#
# Take the command `book`. For each attempt, the caller runs `begin_attempt`, then `authorize` if the
# call needs a login token, and then sends a request. Suppose that the node does not answer. `failed`
# then returns the backoff before the next attempt, which goes to the next node, or it raises the error
# that ends the call. `refused` does the same for a response with an error.
#
# The silent node may have booked the room. So the call's `applied` changes from "no" to "unknown", and
# each later error tells the program so. Repeating `book` is safe, because the cluster recognises it: by
# its idempotency key, or by its number if it travels in a *batch*, a request with a list of calls.

from __future__ import annotations

import builtins as _builtins
import contextlib
import copy
import json
import random as _random
import re as _re
import socket
import ssl
import time
import typing as _typing
import urllib.error
import uuid
from collections import abc
from typing import Any

from .batching import _CallQueue
from .errors import QuorateError, _NotSentError, _OverdueError, _read_refusal, _Refusal
from .link import _Link
from .routes import _Route
from .shapes import ABSENT
from .streams import SILENCE_MAX
from .tokens import _may_replace

_STREAM_PATH = "/v1/stream?ack=client"
_LIVE_PATH = "/v1/live"
_BATCH_PATH = "/v1/calls"
#: No node takes a larger body. On a slow network, the node's refusal would come too late.
_BODY_BYTES_MAX = 4 << 20
#: Shortest wait for a silent node before the next one is tried, in seconds. An election takes as long.
_PATIENCE = 2.0
#: The backoff doubles with each failed node, between these two numbers of seconds.
_BACKOFF_MIN = 0.01
_BACKOFF_MAX = 0.5
#: Bytes that a slow network sends in a second.
_SLOW_UPLOAD_RATE = 50_000
#: Matches a character that HTTP does not allow in a header.
_NOT_IN_HEADERS = _re.compile("[^\t -\xff]")


class _Reply(_typing.NamedTuple):
    """The response to one attempt."""

    status: int
    body: bytes
    #: For a stream that has opened, the response with its events. `body` is then empty.
    stream: Any = None


class _HttpRequest:
    """A POST request to the node that `call` tries next, with the token and session of `call`."""

    def __init__(self, call: _Call, path: str, body: bytes, key: str = "") -> None:
        self.link = call.link
        self.url = call.url
        self.path = path
        self.body = body
        self.is_batch = path.startswith(_BATCH_PATH)
        self._has_commands = call.is_command
        headers = {
            "Content-Type": "application/json",
            "Authorization": "" if call.token is None else f"Bearer {call.token}",
            "Idempotency-Key": key,
            "Quorate-Session": call.link.session if call.is_command else "",
            "Quorate-Place": call.place,
            **call.headers,
        }
        self.headers = {name: value.strip() for name, value in headers.items() if value}
        for name, value in self.headers.items():
            if _NOT_IN_HEADERS.search(value):
                raise ValueError(f"the header {name} has a character that HTTP does not allow")

    def note_response(self, status: int, header: abc.Callable[[str], str | None]) -> None:
        """Learns from a successful response whether numbers suffice to identify commands."""
        if not self._has_commands or status >= 300:
            return
        # A node sends this header if its cluster takes numbered commands. `has_sequences` is `None`
        # while the client does not know whether it can use them.
        if header("quorate-sequences") is None:
            self.link.has_sequences = False
        elif self.is_batch:
            self.link.has_sequences = True
        elif self.link.has_sequences is False:
            # The cluster takes numbers now, but a proxy may still refuse batches. So the answer is
            # unknown until a batch succeeds.
            self.link.has_sequences = None


class _Call:
    """A request that goes to one node after another, until one answers or the deadline passes."""

    is_command = False
    is_query = False
    #: Empty unless this is a command with an idempotency key.
    key = ""
    #: Number of the call among those of its client (`sequences.py`). 0 until it has one.
    number = 0
    applied = "no"
    #: True if an attempt got no clear answer, or a very slow one. This is stronger evidence that the
    #: command has run than `applied == "unknown"`, which a split alone also causes. A command without a
    #: partition key moves to the new cluster of a split only while this is false.
    has_uncertain_attempt = False
    #: True if the program has chosen the idempotency key. Another process may then have run the command.
    has_shared_key = False
    #: Finds a different partition if this one refuses the call. Only commands and queries of the
    #: program have a route.
    route: _Route | None = None
    #: False for a call that has only one attempt.
    is_repeated = True
    #: The header `Retry-After` of the last response, if it had one.
    retry_after: str | None = None
    #: Number of attempts whose node did not answer in time.
    silences = 0
    _attempts = 0
    #: Start of the current attempt, on the wall clock.
    _attempt_began = 0.0
    #: Why the last attempt has failed. This is the message if the call times out.
    _last_reason = ""
    _last_request_id: str | None = None
    _backoff = _BACKOFF_MIN
    #: The URLs whose TLS has failed.
    _unusable_urls: frozenset[str] = frozenset()

    def __init__(self, link: _Link, path: str, content: object, headers: dict[str, str]) -> None:
        #: The client's state for the cluster that gets this call.
        self.link = link
        #: The partition that the requests expect, such as "2 of 4". A split changes `link.place`, but not
        #: this copy. So the cluster refuses the call, instead of running it on half of the data.
        self.place = link.place
        self.path = path
        self.body = b"" if content is ABSENT else json.dumps(content).encode()
        self.headers = headers
        #: The number that is reserved for this command in the queue of another cluster. If a split moves
        #: the command there, it then still runs before later commands.
        self.reserved_numbers: dict[_CallQueue, int] = {}
        #: The node that is asked next. This number only grows, and `url` wraps it around.
        self.node = link.node
        self.deadline = time.monotonic() + link.timeout
        #: The monotonic clock stands still while a machine is suspended, so both clocks count.
        self._wall_deadline = time.time() + link.timeout
        #: True if an attempt waits as long as possible, because there is no other URL to try. A worker
        #: (a client that runs jobs) must reach a node before its session expires. So it tries again
        #: sooner even with one URL, which may be a load balancer that then picks a different node.
        self.is_patient = len(link.urls) == 1 and not link.is_worker

        has_token_function = _builtins.callable(link.token)
        self.token = link.token if isinstance(link.token, str) else None
        #: True if the next attempt must first call the *token function*, the program's callback that
        #: returns the login token of its user.
        self.needs_token = has_token_function
        #: A refused token is replaced at once, but not twice in a row.
        self._may_renew_token = has_token_function

    @property
    def url(self) -> str:
        return self.link.url_of(self.node)

    @property
    def is_first_attempt(self) -> bool:
        return self._attempts == 1

    @property
    def time_left(self) -> float:
        """Seconds until the deadline, but no more than a connection may be silent."""
        # Never return 0, which would make a socket non-blocking instead of letting it time out.
        until_deadline = max(self.deadline - time.monotonic(), 0.001)
        return min(until_deadline, SILENCE_MAX)

    @property
    def time_limit(self) -> float:
        """The time in which the node must respond to the next attempt, in seconds."""
        if self.is_patient:
            return self.time_left
        return min(self.link.patience(self.silences) + self._upload_time, self.time_left)

    @property
    def _upload_time(self) -> float:
        return len(self.body) / _SLOW_UPLOAD_RATE

    def copy_for(self, link: _Link) -> _Call:
        """Returns a call for a different cluster, with the same token, idempotency key and deadline.

        The caller must be sure that this call has had no effect.
        """
        call = copy.copy(self)
        call.link = link
        call.node = link.node
        call.is_patient = len(link.urls) == 1 and not link.is_worker
        call.applied = "unknown" if self.has_shared_key else "no"
        call.has_uncertain_attempt = False
        call.reserved_numbers = {}
        call.silences = 0
        call._backoff = _BACKOFF_MIN
        return call

    def begin_attempt(self) -> None:
        """Raises if the call is too large, or if its deadline has passed during a backoff."""
        if len(self.body) > _BODY_BYTES_MAX:
            message = f"a call has at most {_BODY_BYTES_MAX} bytes"
            raise QuorateError("too-large", message, self.applied)
        if self._attempts > 0 and time.time() > self._wall_deadline:
            raise self._error("timeout", self._last_reason)
        self._attempts += 1
        self._attempt_began = time.time()

    def single_request(self) -> _HttpRequest:
        """Returns a request to the call's own path. It does not carry the call's number."""
        self.ensure_key()
        return _HttpRequest(self, self.path, self.body, self.key)

    def ensure_key(self) -> None:
        """Gives a command an idempotency key, if it has none yet.

        A command that may have been applied gets none. The cluster has never seen the new key, so it
        would run the command a second time.
        """
        if self.is_command and not self.key and self.applied == "no":
            # The cluster remembers idempotency keys with this prefix only for minutes.
            self.key = "quorate-" + uuid.uuid4().hex

    @contextlib.contextmanager
    def asking_for_token(self) -> abc.Iterator[None]:
        """Wraps the errors of the token function, so that the program still learns `applied`."""
        try:
            yield
        except Exception as error:
            message = f"the token function failed: {error!r}"
            raise QuorateError("no-token", message, self.applied) from error

    def authorize(self, token: object) -> None:
        """Takes the result of the token function. Raises if a command would change its user."""
        if token is None:
            # Nobody is signed in. Such a visitor needs a token too, because `quorate dev` treats a
            # request without a token as that of a trusted client.
            token = "visitor"
        if not isinstance(token, str) or not token or _NOT_IN_HEADERS.search(token.strip()):
            raise QuorateError("no-token", "the token function returned no token", self.applied)
        if self.is_command and self.token:
            # A command asks for a second token only after a node has refused its first. `begin_attempt`
            # has already counted the attempt after the refused one.
            refused_attempt = self._attempts - 1
            # The new token must name the same user. A token without a user, such as that of a visitor,
            # is replaced only if the first attempt was refused. Later, somebody else may have signed in.
            if not _may_replace(self.token, token, is_first_attempt=refused_attempt == 1):
                message = "the user who made this command is no longer signed in"
                raise QuorateError("other-user", message, self.applied)
        self.token = token
        # A command keeps its token. A query takes the current one for each attempt.
        self.needs_token = not self.is_command

    def refused(self, reply: _Reply) -> float:
        """Takes a response that is not a success. Raises, or returns the backoff in seconds."""
        status = reply.status
        if self._may_have_been_sent_twice():
            # The cluster may have accepted the first copy, and refused only the second.
            self._note_uncertain_attempt()
        if status == 401 and self._may_renew_token:
            self._may_renew_token = False
            self.needs_token = True
            self._last_reason = "the token was refused"
            return 0.0

        refusal = _read_refusal(self.link.types, status, reply.body)
        self._last_request_id = refusal.request_id or self._last_request_id
        self._note_possible_effect(refusal)
        # Do not repeat a call after `disk-full`. That would hold up later commands, which may free space.
        if self._is_node_unavailable(status) and refusal.slug != "disk-full":
            return self._retry_at_next_node(refusal.message)
        if refusal.slug == "out-of-order":
            # The command has overtaken an earlier one. The node is not at fault.
            return self._retry(refusal.message)

        error = self._error_for(refusal, status)
        if status == 429 and self.is_repeated:
            # The user is at a rate limit. Wait for it, if the deadline allows that.
            error.retry_after = self._rate_limit_time()
            if time.monotonic() + error.retry_after < self.deadline:
                self._last_reason = refusal.message
                return error.retry_after
        raise error

    def _note_possible_effect(self, refusal: _Refusal) -> None:
        """Updates `applied` if the command may have run in spite of the refusal."""
        if not refusal.had_no_effect:
            self._note_uncertain_attempt()
        if refusal.split_off:
            # The cluster has been split. A proxy may have repeated the request, and one copy may have run
            # before the split. Tell the program so, but leave `has_uncertain_attempt` alone: this remote
            # chance exists after every split, and would keep all commands without a partition key from moving.
            self.applied = "unknown"
            self._last_reason = refusal.message

    def _error(self, slug: str, message: str) -> QuorateError:
        error = QuorateError(slug, message, self.applied)
        error.request_id = self._last_request_id
        return error

    def _error_for(self, refusal: _Refusal, status: int) -> QuorateError:
        error = self._error(refusal.slug, refusal.message)
        error._split_off = refusal.split_off
        if not refusal.is_of_node:
            error._proxy_status = status
        return error

    def _note_uncertain_attempt(self) -> None:
        self.has_uncertain_attempt = True
        self.applied = "unknown"

    def _may_have_been_sent_twice(self) -> bool:
        """Tells if the attempt has taken so long that a proxy may have repeated its request."""
        return time.time() - self._attempt_began > _PATIENCE + self._upload_time

    def _is_node_unavailable(self, status: int) -> bool:
        # A node limits the live streams of a user, and may still count one that the client has closed.
        has_too_many_streams = status == 429 and self.path == _LIVE_PATH
        return status in (502, 503, 504) or has_too_many_streams

    def _rate_limit_time(self) -> float:
        """Returns the seconds that `Retry-After` asks for, and at least one."""
        if self.retry_after is None or not self.retry_after.isdecimal():
            return 1.0
        return max(float(self.retry_after), 1.0)

    def failed(self, error: Exception) -> float:
        """Takes an error of the connection. Raises, or returns the backoff in seconds."""
        cause = error.reason if isinstance(error, urllib.error.URLError) else error
        if _is_tls_mismatch(cause):
            return self._retry_after_tls_mismatch(cause)
        if isinstance(cause, _NotSentError):
            return self._retry_at_next_node(str(cause))

        never_connected = isinstance(cause, (_builtins.ConnectionRefusedError, socket.gaierror))
        if not never_connected:
            self._note_uncertain_attempt()
        reason = f"{self.url} does not answer: {str(cause) or repr(cause)}"
        backoff = self._retry_at_next_node(reason)
        if isinstance(cause, (_OverdueError, _builtins.TimeoutError)):
            # The call has already waited for this node, so it needs no backoff.
            self.silences += 1
            return 0.0
        return backoff

    def _retry_after_tls_mismatch(self, cause: object) -> float:
        """Goes on to the next node, or raises if TLS has failed with all nodes."""
        remedy = 'for the TLS of a node, pass `ca`, and perhaps `server_name="node"`'
        message = f"no TLS with {self.url}: {cause}; {remedy}"
        self._unusable_urls |= {self.url}
        if self._unusable_urls.issuperset(self.link.urls):
            raise QuorateError("tls", message, self.applied)
        return self._retry_at_next_node(message)

    def _retry_at_next_node(self, reason: str) -> float:
        self.node += 1
        # Other calls may have moved the link further already.
        self.link.node = max(self.link.node, self.node)
        self._backoff = min(2 * self._backoff, _BACKOFF_MAX)
        return self._retry(reason)

    def _retry(self, reason: str) -> float:
        """Returns the backoff before the next attempt, or raises if there cannot be one."""
        self._last_reason = reason
        # This attempt has not failed for its token, so a later refusal may replace the token again.
        self._may_renew_token = _builtins.callable(self.link.token)
        if self.path in (_STREAM_PATH, _LIVE_PATH) and self.link.is_closed:
            raise QuorateError("aborted", "the session is closed", self.applied)
        if not self.is_repeated or time.monotonic() + self._backoff >= self.deadline:
            raise self._error("timeout", reason)
        return self._backoff * _random.uniform(0.5, 1.0)


def _is_tls_mismatch(cause: object) -> bool:
    """Tells if a node has a certificate that the client does not trust, or speaks no TLS at all."""
    if isinstance(cause, ssl.SSLCertVerificationError):
        return True
    # Only the errors that come from OpenSSL have a `reason`.
    reason = _builtins.getattr(cause, "reason", None)
    return isinstance(cause, ssl.SSLError) and reason == "WRONG_VERSION_NUMBER"
