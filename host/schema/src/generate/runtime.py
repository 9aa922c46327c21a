from __future__ import annotations

import asyncio
import builtins as _builtins
import contextlib
import copy
import functools
import http.client
import io
import json
import os
import random as _random
import socket
import ssl
import time
import typing as _typing  # noqa: F401
import urllib.error
import urllib.parse
import urllib.request
import uuid
import weakref
from collections import abc
from typing import (  # noqa: F401
    Any,
    Generic,
    Literal,
    NotRequired,
    Self,
    TypeAlias,
    TypedDict,
    TypeVar,
    cast,
    final,
)

_Command = TypeVar("_Command")
_Request = TypeVar("_Request")
_Result = TypeVar("_Result")
_Token = str | abc.Callable[[], str | abc.Awaitable[str]] | None

#: A node that is silent for this time is dead, in seconds. Idle streams get a line every 5 s.
SILENCE_MAX = 15.0
#: Content of a command without fields, and default of a field that the caller has not given.
ABSENT: Any = object()
ADVICE = "; if the module has changed, run `quorate generate` again"
#: Time limit for closing a session, in seconds.
_CLOSE_TIME_MAX = 3.0
_STREAM = "/v1/stream?ack=client"
_LIVE = "/v1/live"
_CONNECTION_ERRORS = (OSError, _builtins.EOFError, http.client.HTTPException)
#: The types of the module, if lists in its JSON must become tuples.
_SHAPES: dict[str, Any] = {}


class QuorateError(Exception):
    """A call that failed.

    `type` is a stable name, such as `application-error`. `applied` tells if the command took
    effect: "yes", "no" or "unknown". It means nothing after a query. `code` is the error code of
    the module, if the module refused the call.
    """

    def __init__(self, type: str, message: str, applied: str, code: int | None = None) -> None:
        super().__init__(message)
        self.type = type
        self.applied = applied
        self.code = code


#: The classes of the module's named errors, by code.
_ERRORS: dict[int, Any] = {}


class _Client:
    """The parts that the blocking client and the client for asyncio share."""

    def __init__(
        self,
        *urls: str,
        token: _Token = None,
        timeout: float = 30.0,
        ca: str | os.PathLike[str] | None = None,
        server_name: str | None = None,
    ) -> None:
        """`urls` are the addresses of one or more nodes, such as "http://127.0.0.1:7450".

        `token` is that of the client, or a function that returns the present token of a user.
        `timeout` is the time limit for a call and its retries, in seconds. For nodes with their
        own TLS, `ca` is the path of the cluster's `ca.crt`. `server_name` is the name in the
        certificate, if it lacks the host of the URL. Every node has the name "node".
        """
        if not urls:
            raise ValueError("the address of a node is missing")
        tls = None if ca is None and server_name is None else _TlsContext.trusting(ca, server_name)
        self._link = _Link([url.rstrip("/") for url in urls], token, timeout, tls)

    def session(self, capabilities: dict[str, str] | None = None) -> Self:
        """Returns a client with a session, such as a worker.

        The session begins with `requests()`, and the commands of this client then belong to it.
        `capabilities` tell the module what the client can do.
        """
        session = copy.copy(self)
        session._link = self._link.fork(capabilities or {})
        return session


class Quorate(_Client, Generic[_Command, _Request]):
    """Calls a module through any node of its cluster."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        _close_quietly(self._link)

    def close_session(self) -> None:
        """Ends `requests()`, also in another thread, and closes the session.

        The module releases its locks and jobs at once.
        """
        _close(self._link)

    def stream(self, command: _Command) -> abc.Iterator[_Request]:
        """Runs a command in a new session, and returns what the module sends to it.

        Leaving the loop closes the session.
        """
        link = self._link.fork({})
        return _Requests(link, _requests(link, command, owns_session=True))

    def requests(self, command: _Command | None = None) -> abc.Iterator[_Request]:
        """Returns what the module sends to this session, each request once and in order.

        A request is acknowledged when the next one is asked for. Lost connections are replaced.
        After the loop, the session lasts until it is closed or the client is gone.
        """
        self._link.begin_loop()
        return _Requests(self._link, _requests(self._link, command, owns_session=False))

    def _call(self, path: str, content: object, returns: str | None, key: str | None) -> Any:
        """Runs a command. `returns` is the variant of the response that holds the result."""
        text = _exchange(self._link.command(path, content, key))
        return _result(text, "response" + path, returns)

    def _ask(self, path: str, content: object, returns: str | None) -> Any:
        """Answers a query."""
        return _result(_exchange(self._link.query(path, content)), "answer" + path, returns)

    def _live(self, path: str, content: object, returns: str | None) -> _Live[Any]:
        """Answers a query now, and again whenever the answer changes."""
        link = self._link.fork({})
        return _Live(link, _live_results(_LiveQuery(link, path, content, returns)))


class _AsyncQuorate(_Client, Generic[_Command, _Request]):
    """Calls a module through any node of its cluster, with asyncio."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        with contextlib.suppress(QuorateError):
            await _async_close(self._link)

    async def close_session(self) -> None:
        """Ends `requests()`, and closes the session.

        The module releases its locks and jobs at once.
        """
        await _async_close(self._link)

    def stream(self, command: _Command) -> abc.AsyncGenerator[_Request, None]:
        """Runs a command in a new session, and returns what the module sends to it.

        Leaving the loop closes the session.
        """
        return _async_requests(self._link.fork({}), command, owns_session=True)

    def requests(self, command: _Command | None = None) -> abc.AsyncGenerator[_Request, None]:
        """Returns what the module sends to this session, each request once and in order.

        A request is acknowledged when the next one is asked for. Lost connections are replaced.
        Cancelling the wait for a request closes the session. After the loop, the session lasts
        until it is closed or the client is gone.
        """
        self._link.begin_loop()
        return _async_requests(self._link, command, owns_session=False)

    async def _call(self, path: str, content: object, returns: str | None, key: str | None) -> Any:
        """Runs a command. `returns` is the variant of the response that holds the result."""
        text = await _async_exchange(self._link.command(path, content, key))
        return _result(text, "response" + path, returns)

    async def _ask(self, path: str, content: object, returns: str | None) -> Any:
        """Answers a query."""
        text = await _async_exchange(self._link.query(path, content))
        return _result(text, "answer" + path, returns)

    def _live(self, path: str, content: object, returns: str | None) -> _AsyncLive[Any]:
        """Answers a query now, and again whenever the answer changes."""
        query = _LiveQuery(self._link.fork({}), path, content, returns)
        return _AsyncLive(_async_live_results(query))


# The rules of the API, without input and output.


class _Link:
    """The nodes of a cluster, and a session with it."""

    def __init__(
        self, urls: list[str], token: _Token, timeout: float, tls: _TlsContext | None
    ) -> None:
        self.urls = urls
        self.token = token
        self.timeout = timeout
        self.tls = tls
        #: Position in `urls` of the node that is asked next.
        self.node = 0
        self.capabilities = ""
        #: Value of the header `Quorate-Session`. Empty before the first stream.
        self.session = ""
        self.is_closed = False
        #: Breaks the connection of the stream.
        self.disconnect: abc.Callable[[], object] | None = None
        self._at_exit: weakref.finalize[Any, _Link] | None = None

    def __getstate__(self) -> dict[str, object]:
        """Another process gets the session, but not its stream."""
        return {**self.__dict__, "disconnect": None, "_at_exit": None}

    def fork(self, capabilities: dict[str, str]) -> _Link:
        """Returns a link to the same nodes, for a new session."""
        link = _Link(self.urls, self.token, self.timeout, self.tls)
        pairs = [f"{name}={value}" for name, value in capabilities.items()]
        link.capabilities = ", ".join(pairs) or self.capabilities
        link.node = self.node
        return link

    def command(self, path: str, content: object, key: str | None) -> _Call:
        # The cluster remembers keys with this prefix for minutes, and others for hours.
        prefix = "quorate-" if self.timeout <= 60 else ""
        headers = {"Idempotency-Key": key or prefix + uuid.uuid4().hex}
        call = _Call(self, "/v1/call" + path, content, {**headers, "Quorate-Session": self.session})
        if key:
            # Another process may have used the caller's key.
            call.applied = "unknown"
        return call

    def query(self, path: str, content: object) -> _Call:
        return _Call(self, "/v1/query" + path, content, {})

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


class _Call:
    """A request that goes to one node after the other, until one answers or the time is over."""

    def __init__(self, link: _Link, path: str, content: object, headers: dict[str, str]) -> None:
        self.link = link
        self.path = path
        self.body = b"" if content is ABSENT else json.dumps(content).encode()
        self.headers: dict[str, str] = {}
        self._add_headers({"Content-Type": "application/json", **headers})
        if isinstance(link.token, str):
            self._add_headers({"Authorization": f"Bearer {link.token}"})
        self.node = link.node
        self.deadline = time.monotonic() + link.timeout
        self.applied = "no"
        self.is_repeated = True
        self._pause = 0.01
        self._unusable: set[str] = set()
        self._may_renew = _builtins.callable(link.token)

    def _add_headers(self, headers: dict[str, str]) -> None:
        self.headers |= {name: value.strip() for name, value in headers.items() if value}
        for name, value in self.headers.items():
            if not all(char == "\t" or " " <= char <= "\xff" for char in value):
                raise ValueError(f"the header {name} has a character that HTTP does not allow")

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
        if not isinstance(token, str) or not token:
            raise ValueError("it has returned no token")
        self._add_headers({"Authorization": f"Bearer {token}"})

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
        if status not in (502, 503, 504) and (status, self.path) != (429, _LIVE):
            raise QuorateError(slug, message, self.applied)
        return self._next(message)

    def failed(self, error: Exception) -> float:
        """Reads an error of the connection. Raises it, or returns the pause."""
        cause = error.reason if isinstance(error, urllib.error.URLError) else error
        if isinstance(cause, ssl.SSLCertVerificationError) or (
            isinstance(cause, ssl.SSLError) and "WRONG_VERSION_NUMBER" in str(cause)
        ):
            remedy = 'for the TLS of a node, pass `ca`, and perhaps `server_name="node"`'
            message = f"no TLS with {self.url}: {cause}; {remedy}"
            self._unusable.add(self.url)
            if self._unusable.issuperset(self.link.urls):
                raise QuorateError("tls", message, self.applied)
            return self._next(message)
        if not isinstance(cause, (_builtins.ConnectionRefusedError, socket.gaierror)):
            self.applied = "unknown"
        return self._next(f"{self.url} does not answer: {str(cause) or repr(cause)}")

    def _next(self, reason: str) -> float:
        self._pause = min(2 * self._pause, 1.0)
        self.node += 1
        self.link.node = self.node
        if self.path in (_STREAM, _LIVE) and self.link.is_closed:
            raise QuorateError("aborted", "the session is closed", self.applied)
        if not self.is_repeated or time.monotonic() + self._pause >= self.deadline:
            raise QuorateError("timeout", reason, self.applied)
        return self._pause * _random.uniform(0.5, 1.0)


def _error_of(problem: dict[str, Any]) -> QuorateError:
    """Returns the error for a problem of a node, with the class of the module's error."""
    slug = str(problem.get("type")).removeprefix("urn:quorate:")
    advice = ADVICE if slug.startswith(("invalid-payload", "unknown-")) else ""
    message = f"{problem.get('title')}: {problem.get('detail')}{advice}"
    applied, code = problem.get("applied", "unknown"), problem.get("code")
    if code not in _ERRORS:
        return QuorateError(slug, message, applied, code)
    named = _ERRORS[code](slug, message, applied, code)
    # Old nodes send no fields.
    named.fields = _decode(problem.get("fields", {}), _SHAPES.get(f"error/{code}", "any"))
    return cast("QuorateError", named)


class _LiveQuery:
    """A live query, through one stream after the other. A result is an answer or an error."""

    def __init__(self, link: _Link, path: str, content: object, returns: str | None) -> None:
        self.link = link
        name = urllib.parse.unquote(path[1:])
        self._query = content if not path else name if content is ABSENT else {name: content}
        self._kind = "answer" + path
        self._returns = returns
        #: The newest event, which a new stream may repeat, and its log index.
        self._data = b""
        self._index = 0
        #: Numbers of streams in a row that were short, and that began with older data.
        self._short = 0
        self._older = 0
        self._began = 0.0
        #: Time at which the wait for a first answer becomes an error. `None` after this answer.
        self._deadline: float | None = None

    def call(self) -> _Call:
        self._began = time.monotonic()
        self._deadline = self._deadline or self._began + self.link.timeout
        if self._began > self._deadline:
            raise QuorateError("timeout", "the nodes accept the query, but send no answer", "no")
        return _Call(self.link, _LIVE, {"q": self._query}, {})

    def results(self, event: dict[bytes, bytes]) -> list[Any]:
        """Returns the new result in an event, if it has one. Raises if the stream must end."""
        if not event:
            # Comments do not replace the first answer.
            if self._deadline and time.monotonic() > min(self._deadline, self._began + SILENCE_MAX):
                raise _builtins.EOFError
            return []
        data = event[b"data"]
        if event.get(b"event") == b"end":
            problem = _parse(data)
            if problem["status"] != 401 and problem["status"] < 500:
                raise _error_of(problem)
            raise _builtins.EOFError
        if b"event" in event:
            return []
        if int(event[b"id"]) < self._index:
            self._older += 1
            if self._older < len(self.link.urls):
                raise _builtins.EOFError
            message = "the nodes have older data than before; the cluster may have been restored"
            raise QuorateError("older-data", message, "no")
        self._index, self._older, self._deadline = int(event[b"id"]), 0, None
        if data == self._data:
            return []
        self._data = data
        result = _parse(data)["q"]
        if "problem" in result:
            return [_error_of(result["problem"])]
        return [_typed(result["answer"], self._kind, self._returns)]

    def unreachable(self, error: QuorateError) -> QuorateError:
        """Raises the error of a call, unless a later call may succeed."""
        if error.type != "timeout":
            raise error
        # The next answer is news after this error, even if it has not changed.
        self._data, self._deadline = b"", None
        return error

    def ended(self) -> float:
        """Returns the backoff. It is random, because all clients of a node lose it together."""
        self.link.node += 1
        self._short = min(self._short + 1, 4) if time.monotonic() - self._began < 1 else 0
        return _random.uniform(0.0, min(0.5 * 2.0**self._short, 5.0))


def _request_of(event: dict[bytes, bytes]) -> list[tuple[str, Any]]:
    """Returns the id and the request in the event of a session."""
    if event.get(b"event") == b"error":
        raise QuorateError("no-json", event[b"data"].decode(), "unknown")
    return [(event[b"id"].decode(), _result(event[b"data"], "request", None))] if event else []


class _EventParser(Generic[_Result]):
    """Reads server-sent events. `read` returns the values in an event. A comment has no fields."""

    def __init__(self, read: abc.Callable[[dict[bytes, bytes]], list[_Result]]) -> None:
        self._read = read
        self._rest = b""
        self._fields: dict[bytes, bytes] = {}

    def feed(self, chunk: bytes) -> abc.Iterator[_Result]:
        """Returns the values of each event that is complete now."""
        *lines, self._rest = (self._rest + chunk).split(b"\n")
        for line in lines:
            name, _, value = line.rstrip(b"\r").partition(b": ")
            if name and name != b":":
                self._fields[name] = self._fields.get(name, b"") + value
            elif line.startswith(b":"):
                yield from self._read({})
            elif b"data" in self._fields:
                fields, self._fields = self._fields, {}
                yield from self._read(fields)


class _TlsContext(ssl.SSLContext):
    """Checks certificates against `server_name`. urllib has no option for this."""

    server_name: str | None = None

    @classmethod
    def trusting(cls, ca: str | os.PathLike[str] | None, server_name: str | None) -> Self:
        context = cls(ssl.PROTOCOL_TLS_CLIENT)
        context.server_name = server_name
        if ca is None:
            context.load_default_certs()
        else:
            context.load_verify_locations(ca)
        return context

    def wrap_socket(self, *args: Any, **kwargs: Any) -> ssl.SSLSocket:
        kwargs["server_hostname"] = self.server_name or kwargs.get("server_hostname")
        return super().wrap_socket(*args, **kwargs)


def _parse(text: bytes) -> Any:
    try:
        return json.loads(text)
    except ValueError:
        raise QuorateError("http", f"the response is not JSON: {text!r}", "unknown") from None


def _result(text: bytes, kind: str, returns: str | None) -> Any:
    return _typed(_parse(text), kind, returns)


def _typed(value: Any, kind: str, returns: str | None) -> Any:
    """`kind` may end with the path of a command or query, which can have a result of its own."""
    shape = _SHAPES.get(kind) or _SHAPES.get(kind.partition("/")[0], "any")
    result = _decode(value, shape)
    if returns is None:
        return result
    if result == returns:
        return None
    if isinstance(result, dict) and returns in result:
        return result[returns]
    message = f"expected `{returns}`, not {json.dumps(result)}{ADVICE}"
    raise QuorateError("other-module", message, "yes")


def _decode(value: Any, shape: Any) -> Any:
    """Turns the lists that the module declares as tuples into tuples."""
    if isinstance(shape, str) or not isinstance(value, (list, dict)):
        return value
    if shape[0] == "named":
        return _decode(value, _SHAPES[shape[1]])
    if shape[0] == "union":
        variants = (it for strict in (True, False) for it in shape[1] if _fits(value, it, strict))
        return _decode(value, next(variants, "any"))
    if isinstance(value, dict):
        return {name: _decode(item, _part(shape, name)) for name, item in value.items()}
    items = [_decode(item, _part(shape, at)) for at, item in enumerate(value)]
    return tuple(items) if shape[0] == "tuple" else items


def _part(shape: Any, key: int | str) -> Any:
    """Returns the shape of an item or a field."""
    if shape[0] == "list":
        return shape[1]
    if shape[0] == "tuple":
        return dict(enumerate(shape[1])).get(cast("int", key), "any")
    if shape[0] != "object":
        return "any"
    others = shape[2] if len(shape) > 2 else "any"
    return next((field for name, field, _ in shape[1] if name == key), others)


def _fits(value: Any, shape: Any, is_strict: bool) -> bool:
    """Without `is_strict`, unknown fields do not matter."""
    if isinstance(shape, str):
        types = {"null": [type(None)], "boolean": [bool], "string": [str], "float": [int, float]}
        return shape == "any" or type(value) in cast("list[type]", types.get(shape, [int]))
    if shape[0] == "constant":
        return bool(value == shape[1])
    if shape[0] == "named":
        return _fits(value, _SHAPES[shape[1]], is_strict)
    if shape[0] == "union":
        return any(_fits(value, variant, is_strict) for variant in shape[1])
    if shape[0] != "object":
        return (
            isinstance(value, list)
            and (shape[0] == "list" or len(value) == len(shape[1]))
            and all(_fits(item, _part(shape, at), is_strict) for at, item in enumerate(value))
        )
    if not isinstance(value, dict) or any(it[2] and it[0] not in value for it in shape[1]):
        return False
    known = [name for name, _, _ in shape[1] if name in value]
    unknown = list(value.keys() - known)
    if unknown and is_strict and len(shape) == 2:
        return False
    return all(_fits(value[name], _part(shape, name), is_strict) for name in known + unknown)


def _given(fields: dict[str, Any], nullable: abc.Container[str] = ()) -> dict[str, Any]:
    """Leaves out the fields that the caller has not given. `None` is a value if it is allowed."""
    return {
        name: value
        for name, value in fields.items()
        if value is not ABSENT and (value is not None or name in nullable)
    }


# Blocking input and output.


def _send(call: _Call, read: abc.Callable[[http.client.HTTPResponse], _Result]) -> _Result:
    while True:
        if _builtins.callable(call.link.token):
            with call.asking_for_token():
                call.authorize(call.link.token())
        request = urllib.request.Request(call.url + call.path, call.body, call.headers)
        # The limit also holds for each read of a stream.
        limit = SILENCE_MAX if call.path in (_STREAM, _LIVE) else call.time_limit
        try:
            try:
                return read(urllib.request.urlopen(request, timeout=limit, context=call.link.tls))
            except urllib.error.HTTPError as response:
                with response:
                    status, body = response.code, response.read()
        except _CONNECTION_ERRORS as error:
            pause = call.failed(error)
        else:
            pause = call.refused(status, body)
        time.sleep(pause)


def _exchange(call: _Call) -> bytes:
    def read(response: http.client.HTTPResponse) -> bytes:
        with response:
            return response.read()

    return _send(call, read)


@contextlib.contextmanager
def _stream(call: _Call) -> abc.Iterator[http.client.HTTPResponse]:
    with (
        _send(call, lambda response: response) as response,
        # Shutting down this copy wakes a thread that reads the response.
        socket.fromfd(response.fileno(), socket.AF_INET, socket.SOCK_STREAM) as twin,
    ):
        call.link.disconnect = functools.partial(twin.shutdown, socket.SHUT_RDWR)
        yield response


def _requests(
    link: _Link, command: object, *, owns_session: bool
) -> abc.Generator[Any, None, None]:
    last = ""
    try:
        while not link.is_closed:
            call, before = link.stream(last), last
            with _stream(call) as response:
                link.connected(response.headers["Quorate-Session"])
                if command is not None and not link.is_closed:
                    _exchange(link.command("", command, None))
                    command = None
                for last, request in _events(link, response, _EventParser(_request_of)):
                    yield request
                    try:
                        _exchange(link.acknowledgement(call, last))
                    except QuorateError:
                        # The next connection begins after `last`, which acknowledges it too.
                        break
            link.node = call.node + 1
            if last == before and not link.is_closed:
                time.sleep(0.1)
    except QuorateError:
        if not link.is_closed:
            raise
    finally:
        if owns_session or link.is_closed:
            _close_quietly(link)


def _live_results(query: _LiveQuery) -> abc.Generator[Any, None, None]:
    link = query.link
    while not link.is_closed:
        try:
            with _stream(query.call()) as response:
                yield from _events(link, response, _EventParser(query.results))
        except QuorateError as error:
            if not link.is_closed:
                yield query.unreachable(error)
        else:
            time.sleep(0 if link.is_closed else query.ended())


def _events(
    link: _Link, response: http.client.HTTPResponse, parser: _EventParser[_Result]
) -> abc.Iterator[_Result]:
    """Reads events, until the connection breaks."""
    with contextlib.suppress(*_CONNECTION_ERRORS):
        while not link.is_closed and (chunk := response.read1(1 << 16)):
            for event in parser.feed(chunk):
                if link.is_closed:
                    return
                yield event


class _Requests(Generic[_Request]):
    """A loop of requests. Unlike a generator, it can be closed while another thread waits in it."""

    def __init__(self, link: _Link, generator: abc.Generator[_Request, None, None]) -> None:
        self._link = link
        self._generator = generator

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> _Request:
        return next(self._generator)

    def close(self) -> None:
        """Ends the loop, and closes the session."""
        _close_quietly(self._link)
        # Fails if another thread runs the generator. That thread then ends it.
        with contextlib.suppress(ValueError):
            self._generator.close()


class _Live(_Requests[_Result]):
    """The answers of a live query. After a refusal or a `timeout`, another loop can go on."""

    def __next__(self) -> _Result:
        result = super().__next__()
        if isinstance(result, QuorateError):
            raise result
        return result


def _close(link: _Link) -> None:
    if link.stop():
        try:
            _exchange(link.closing())
        except QuorateError as error:
            link.closed(error)
        link.closed(None)


def _close_quietly(link: _Link) -> None:
    """A session that cannot be closed expires."""
    with contextlib.suppress(QuorateError):
        _close(link)


def _close_in_process(process: int, link: _Link) -> None:
    """The child of a fork leaves the session to its parent."""
    if os.getpid() == process:
        _close_quietly(link)


# Input and output with asyncio, which has no client for HTTP.


class _AsyncResponse:
    """A response of HTTP/1.1, on a connection of its own."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        # Python closes the connection when it collects the writer.
        self._writer = writer
        self.close = writer.transport.abort
        self.status = 0
        self.headers = http.client.HTTPMessage()

    @classmethod
    async def to(cls, call: _Call) -> Self:
        """Sends a request, and reads the head of the response."""
        url = urllib.parse.urlsplit(call.url + call.path)
        if url.scheme not in ("http", "https"):
            raise ValueError(f"{call.url} does not begin with http:// or https://")
        tls: dict[str, Any] = {}
        if url.scheme == "https":
            context = call.link.tls = call.link.tls or _TlsContext.trusting(None, None)
            tls = {"ssl": context, "server_hostname": context.server_name}
        port = url.port or (443 if tls else 80)
        reader, writer = await asyncio.open_connection(url.hostname, port, **tls)
        response = cls(reader, writer)
        with contextlib.ExitStack() as on_error:
            on_error.callback(response.close)
            headers = {"Host": url.netloc, "Content-Length": len(call.body), "Connection": "close"}
            lines = [f"{name}: {value}\r\n" for name, value in {**headers, **call.headers}.items()]
            target = url.path + (f"?{url.query}" if url.query else "")
            head = f"POST {target} HTTP/1.1\r\n{''.join(lines)}\r\n"
            writer.write(head.encode("latin-1") + call.body)
            with _framing():
                status, _, fields = (await reader.readuntil(b"\r\n\r\n")).partition(b"\r\n")
                response.status = int(status.partition(b" ")[2][:3])
            response.headers = http.client.parse_headers(io.BytesIO(fields))
            on_error.pop_all()
        return response

    async def chunk(self) -> bytes:
        """Returns the next part of a body without a length, or nothing at its end."""
        if self.headers.get("Transfer-Encoding", "").lower() != "chunked":
            return await self._reader.read(1 << 16)
        with _framing():
            size = int((await self._reader.readuntil(b"\r\n")).partition(b";")[0], 16)
            return (await self._reader.readexactly(size + 2))[:size] if size else b""

    async def body(self) -> bytes:
        with contextlib.closing(self), _framing():
            if length := self.headers.get("Content-Length"):
                return await self._reader.readexactly(int(length))
            chunks = []
            while self.status != 204 and (chunk := await self.chunk()):
                chunks.append(chunk)
            return b"".join(chunks)


@contextlib.contextmanager
def _framing() -> abc.Iterator[None]:
    try:
        yield
    except (ValueError, asyncio.LimitOverrunError) as error:
        raise http.client.HTTPException(f"the response is not HTTP: {error}") from error


async def _async_send(
    call: _Call, read: abc.Callable[[_AsyncResponse], abc.Awaitable[_Result]]
) -> _Result:
    while True:
        if _builtins.callable(call.link.token):
            with call.asking_for_token():
                async with asyncio.timeout(call.time_limit):
                    token = call.link.token()
                    call.authorize(await token if isinstance(token, abc.Awaitable) else token)
        try:
            async with asyncio.timeout(call.time_limit):
                response = await _AsyncResponse.to(call)
                if response.status < 300:
                    return await read(response)
                body = await response.body()
        except _CONNECTION_ERRORS as error:
            pause = call.failed(error)
        else:
            pause = call.refused(response.status, body)
        await asyncio.sleep(pause)


async def _async_exchange(call: _Call) -> bytes:
    return await _async_send(call, _AsyncResponse.body)


async def _async_requests(
    link: _Link, command: object, *, owns_session: bool
) -> abc.AsyncGenerator[Any, None]:
    async def connected(response: _AsyncResponse) -> _AsyncResponse:
        link.disconnect = response.close
        link.connected(response.headers["Quorate-Session"])
        return response

    last = ""
    try:
        while not link.is_closed:
            call, before = link.stream(last), last
            with contextlib.closing(await _async_send(call, connected)) as response:
                if command is not None and not link.is_closed:
                    await _async_exchange(link.command("", command, None))
                    command = None
                async for last, request in _AsyncEvents(link, response, _EventParser(_request_of)):
                    yield request
                    try:
                        await _async_exchange(link.acknowledgement(call, last))
                    except QuorateError:
                        # The next connection begins after `last`, which acknowledges it too.
                        break
            link.node = call.node + 1
            if last == before and not link.is_closed:
                await asyncio.sleep(0.1)
    except QuorateError:
        if not link.is_closed:
            raise
    except asyncio.CancelledError:
        link.is_closed = True
        raise
    finally:
        if owns_session or link.is_closed:
            with contextlib.suppress(QuorateError):
                await _async_close(link)


async def _async_live_results(query: _LiveQuery) -> abc.AsyncGenerator[Any, None]:
    async def connected(response: _AsyncResponse) -> _AsyncResponse:
        return response

    while True:
        try:
            with contextlib.closing(await _async_send(query.call(), connected)) as response:
                async for result in _AsyncEvents(query.link, response, _EventParser(query.results)):
                    yield result
        except QuorateError as error:
            yield query.unreachable(error)
        else:
            await asyncio.sleep(query.ended())


class _AsyncLive(Generic[_Result]):
    """The answers of a live query. After a refusal or a `timeout`, another loop can go on."""

    def __init__(self, results: abc.AsyncGenerator[_Result, None]) -> None:
        self._results = results

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> _Result:
        result = await self._results.__anext__()
        if isinstance(result, QuorateError):
            raise result
        return result

    async def aclose(self) -> None:
        """Ends the live query. Cancelling the task that waits for an answer does so too."""
        await self._results.aclose()


class _AsyncEvents(Generic[_Result]):
    """Reads events, until the connection breaks."""

    def __init__(
        self, link: _Link, response: _AsyncResponse, parser: _EventParser[_Result]
    ) -> None:
        self._link = link
        self._response = response
        self._parser = parser
        self._parsed: abc.Iterator[_Result] = iter(())

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> _Result:
        with contextlib.suppress(*_CONNECTION_ERRORS):
            while not self._link.is_closed:
                for event in self._parsed:
                    return event
                async with asyncio.timeout(SILENCE_MAX):
                    chunk = await self._response.chunk()
                if not chunk:
                    break
                self._parsed = self._parser.feed(chunk)
        raise _builtins.StopAsyncIteration


async def _async_close(link: _Link) -> None:
    if link.stop():
        try:
            await _async_exchange(link.closing())
        except QuorateError as error:
            link.closed(error)
        link.closed(None)
