"""Client of kv 0.1.0, written by `quorate generate py`. Do not edit."""

from __future__ import annotations

import copy
import http.client
import json
import time
import urllib.error
import urllib.request
import uuid
from collections.abc import Callable, Iterator
from typing import (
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

#: A node that is silent for this time is dead, in seconds. Nodes write a line to idle streams every 5 s.
SILENCE_MAX = 15.0
#: Content of a command without fields.
ABSENT = object()
ADVICE = "; if the module has changed, run `quorate generate` again"


class QuorateError(Exception):
    """A call that failed.

    `type` is a stable name, such as `application-error`. `applied` tells if the command took effect: "yes",
    "no" or "unknown". It means nothing after a query. `code` is the error code of the module, if the module
    refused the call.
    """

    def __init__(self, type: str, message: str, applied: str, code: int | None = None) -> None:
        super().__init__(message)
        self.type = type
        self.applied = applied
        self.code = code


class Quorate(Generic[_Command, _Request]):
    """Calls a module through any node of its cluster.

    `urls` are the addresses of one or more nodes, such as "http://127.0.0.1:7450". `timeout` is the time limit for
    a call and its retries, in seconds.
    """

    def __init__(self, *urls: str, token: str | None = None, timeout: float = 30.0) -> None:
        if not urls:
            raise ValueError("the address of a node is missing")
        self._urls = [url.rstrip("/") for url in urls]
        self._timeout = timeout
        self._node = 0
        self._headers = {"Content-Type": "application/json"}
        if token is not None:
            self._headers["Authorization"] = f"Bearer {token}"

    def session(self, capabilities: dict[str, str] | None = None) -> Self:
        """Returns a client with a session, such as a worker.

        The session begins with `requests()`, and the commands of this client then belong to it.
        `capabilities` tell the module what the client can do.
        """
        session = copy.copy(self)
        session._headers = dict(self._headers)
        if capabilities:
            pairs = [f"{name}={value}" for name, value in capabilities.items()]
            session._headers["Quorate-Capability"] = ", ".join(pairs)
        return session

    def stream(self, command: _Command) -> Iterator[_Request]:
        """Runs a command in a new session, and returns what the module sends to it."""
        return self.session().requests(command)

    def requests(self, command: _Command | None = None) -> Iterator[_Request]:
        """Returns what the module sends to this session, each request once and in order.

        A request is acknowledged when the next one is asked for. Lost connections are replaced.
        """
        last = ""
        while True:
            headers = {"Last-Event-ID": last} if last else {}
            url, response = self._send("/v1/stream?ack=client", b"", headers, lambda stream: stream)
            with response:
                self._headers["Quorate-Session"] = response.headers["Quorate-Session"]
                self._headers.pop("Quorate-Capability", None)
                if command is not None:
                    self._call("", command, None, None)
                    command = None
                for event, data in _events(response):
                    yield json.loads(data)
                    last = event
                    # If this fails, the next connection begins after `last`, which acknowledges it too.
                    if not self._acknowledge(url, event):
                        break
            self._node += 1

    def _call(self, path: str, content: object, returns: str | None, key: str | None) -> Any:
        """Runs a command. `returns` is the variant of the response that holds the result."""
        # The cluster remembers keys with this prefix for minutes, and others for hours.
        prefix = "quorate-" if self._timeout <= 60 else ""
        headers = {"Idempotency-Key": key or prefix + uuid.uuid4().hex}
        return self._exchange("/v1/call" + path, content, returns, headers)

    def _ask(self, path: str, content: object, returns: str | None) -> Any:
        """Answers a query."""
        return self._exchange("/v1/query" + path, content, returns, {})

    def _exchange(
        self, path: str, content: object, returns: str | None, headers: dict[str, str]
    ) -> Any:
        body = b"" if content is ABSENT else json.dumps(content).encode()
        _, result = self._send(path, body, headers, _read_json)
        if returns is None:
            return result
        if result == returns:
            return None
        if isinstance(result, dict) and returns in result:
            return result[returns]
        message = f"expected `{returns}`, not {json.dumps(result)}{ADVICE}"
        raise QuorateError("other-module", message, "yes")

    def _send(
        self,
        path: str,
        body: bytes,
        headers: dict[str, str],
        read: Callable[[http.client.HTTPResponse], _Result],
    ) -> tuple[str, _Result]:
        """Sends a request to one node after the other, until one answers or the time is over."""
        deadline = time.monotonic() + self._timeout
        applied = "no"
        pause = 0.02
        while True:
            url = self._urls[self._node % len(self._urls)]
            request = urllib.request.Request(url + path, body, {**self._headers, **headers})
            limit = SILENCE_MAX
            if not path.startswith("/v1/stream"):
                limit = min(max(deadline - time.monotonic(), 0.001), SILENCE_MAX)
            try:
                response = _open(request, limit)
                if response.status < 400:
                    return url, read(response)
                error = _problem(response, applied)
                if response.status not in (502, 503, 504):
                    raise error
                if error.applied == "unknown":
                    applied = "unknown"
                reason = str(error)
            except (OSError, http.client.HTTPException) as failure:
                applied = "unknown"
                reason = f"{url} does not answer: {failure}"
            self._node += 1
            if time.monotonic() + pause >= deadline:
                raise QuorateError("timeout", reason, applied)
            time.sleep(pause)
            pause = min(2 * pause, 1.0)

    def _acknowledge(self, url: str, event: str) -> bool:
        """Returns false if the node does not serve the stream."""
        body = json.dumps({"id": event}).encode()
        request = urllib.request.Request(url + "/v1/ack", body, self._headers)
        try:
            with _open(request, SILENCE_MAX) as response:
                return response.status < 400
        except (OSError, http.client.HTTPException):
            return False


def _open(request: urllib.request.Request, timeout: float) -> http.client.HTTPResponse:
    """Returns the response, also if its status is an error."""
    try:
        return cast(http.client.HTTPResponse, urllib.request.urlopen(request, timeout=timeout))
    except urllib.error.HTTPError as response:
        return cast(http.client.HTTPResponse, response)


def _read_json(response: http.client.HTTPResponse) -> Any:
    with response:
        return json.load(response)


def _problem(response: http.client.HTTPResponse, earlier: str) -> QuorateError:
    """Reads an error. `earlier` tells if an earlier attempt may have been applied."""
    with response:
        text = response.read().decode(errors="replace")
    try:
        problem = json.loads(text)
        slug = problem["type"].removeprefix("urn:quorate:")
        advice = ADVICE if slug.startswith(("invalid-payload", "unknown-")) else ""
        applied = problem["applied"]
        # Only these are outcomes of the command. Other errors say nothing about earlier attempts.
        if applied == "no" and response.status not in (410, 422, 500):
            applied = earlier
        message = f"{problem['title']}: {problem['detail']}{advice}"
        return QuorateError(slug, message, applied, problem.get("code"))
    except (ValueError, KeyError, TypeError, AttributeError):
        return QuorateError("http", f"status {response.status}: {text}", "unknown")


def _events(response: http.client.HTTPResponse) -> Iterator[tuple[str, str]]:
    """Reads server-sent events, until the connection breaks. Returns their ids and data."""
    event, kind, data = "", "", ""
    while True:
        try:
            line = response.readline().decode()
        except (OSError, http.client.HTTPException):
            return
        if not line:
            return
        name, _, value = line.rstrip("\r\n").partition(": ")
        if name == "id":
            event = value
        elif name == "event":
            kind = value
        elif name == "data":
            data += value
        elif not name and data:
            if kind == "error":
                raise QuorateError("no-json", data, "no")
            yield event, data
            event, kind, data = "", "", ""


def _given(fields: dict[str, Any]) -> dict[str, Any]:
    """Leaves out the fields that the caller has not given."""
    return {name: value for name, value in fields.items() if value is not None}


@final
class AnswerValue(TypedDict):
    value: str | None

@final
class AnswerRangeFields(TypedDict):
    entries: list[Entry]
    more: bool

@final
class AnswerRange(TypedDict):
    range: AnswerRangeFields

# Answer to a query.
Answer: TypeAlias = "AnswerValue | AnswerRange"

@final
class CommandSetFields(TypedDict):
    key: str
    value: str

@final
class CommandSet(TypedDict):
    set: CommandSetFields

@final
class CommandGetFields(TypedDict):
    key: str

@final
class CommandGet(TypedDict):
    get: CommandGetFields

@final
class CommandDeleteFields(TypedDict):
    key: str

@final
class CommandDelete(TypedDict):
    delete: CommandDeleteFields

@final
class CommandCompareAndSetFields(TypedDict):
    key: str
    value: str
    expected: NotRequired[str | None]

CommandCompareAndSet = TypedDict("CommandCompareAndSet", {
    "compare-and-set": "CommandCompareAndSetFields",
})

@final
class CommandWatchFields(TypedDict):
    key: str

@final
class CommandWatch(TypedDict):
    watch: CommandWatchFields

@final
class CommandUnwatchFields(TypedDict):
    key: str

@final
class CommandUnwatch(TypedDict):
    unwatch: CommandUnwatchFields

# A command.
Command: TypeAlias = "CommandSet | CommandGet | CommandDelete | CommandCompareAndSet | CommandWatch | CommandUnwatch"

# A key and its value.
@final
class Entry(TypedDict):
    key: str
    value: str

@final
class NotificationValueFields(TypedDict):
    key: str
    value: str

@final
class NotificationValue(TypedDict):
    value: NotificationValueFields

@final
class NotificationDeletedFields(TypedDict):
    key: str

@final
class NotificationDeleted(TypedDict):
    deleted: NotificationDeletedFields

# Request to a session that watches a key.
Notification: TypeAlias = "NotificationValue | NotificationDeleted"

@final
class QueryGetFields(TypedDict):
    key: str

@final
class QueryGet(TypedDict):
    get: QueryGetFields

@final
class QueryRangeFields(TypedDict):
    end: NotRequired[str | None]
    limit: NotRequired[int]
    start: NotRequired[str]

@final
class QueryRange(TypedDict):
    range: QueryRangeFields

# A query.
Query: TypeAlias = "QueryGet | QueryRange"

@final
class ResponseValue(TypedDict):
    value: str | None

@final
class ResponseDeleted(TypedDict):
    deleted: bool

@final
class ResponseCompareAndSetFields(TypedDict):
    previous: str | None
    swapped: bool

ResponseCompareAndSet = TypedDict("ResponseCompareAndSet", {
    "compare-and-set": "ResponseCompareAndSetFields",
})

# Response to a command.
Response: TypeAlias = "Literal['done'] | ResponseValue | ResponseDeleted | ResponseCompareAndSet"

@final
class CompareAndSetResult(TypedDict):
    previous: str | None
    swapped: bool

@final
class RangeResult(TypedDict):
    entries: list[Entry]
    more: bool


class Kv(Quorate["Command", "Notification"]):
    """Calls the module kv through any node of its cluster."""

    def set(
        self,
        *,
        key: str,
        value: str,
        idempotency_key: str | None = None,
    ) -> None:
        """Sets a key."""
        self._call("/set", {"key": key, "value": value}, "done", idempotency_key)

    def get(
        self,
        *,
        key: str,
        idempotency_key: str | None = None,
    ) -> str | None:
        """Reads a key, in order with the other commands."""
        return cast("str | None", self._call("/get", {"key": key}, "value", idempotency_key))

    def delete(
        self,
        *,
        key: str,
        idempotency_key: str | None = None,
    ) -> bool:
        """Deletes a key."""
        return cast("bool", self._call("/delete", {"key": key}, "deleted", idempotency_key))

    def compare_and_set(
        self,
        *,
        key: str,
        value: str,
        expected: str | None = None,
        idempotency_key: str | None = None,
    ) -> CompareAndSetResult:
        """Sets a key if it has the expected value."""
        return cast("CompareAndSetResult", self._call("/compare-and-set", {"key": key, "value": value, **_given({"expected": expected})}, "compare-and-set", idempotency_key))

    def watch(
        self,
        *,
        key: str,
        idempotency_key: str | None = None,
    ) -> None:
        """Sends the value to this session, now and after every change."""
        self._call("/watch", {"key": key}, "done", idempotency_key)

    def unwatch(
        self,
        *,
        key: str,
        idempotency_key: str | None = None,
    ) -> None:
        """Ends a watch."""
        self._call("/unwatch", {"key": key}, "done", idempotency_key)

    @property
    def query(self) -> KvQueries:
        """The queries."""
        return KvQueries(self)


class KvQueries:
    """The queries of kv."""

    def __init__(self, client: Kv) -> None:
        self._ask = client._ask

    def get(
        self,
        *,
        key: str,
    ) -> str | None:
        """The value of a key."""
        return cast("str | None", self._ask("/get", {"key": key}, "value"))

    def range(
        self,
        *,
        end: str | None = None,
        limit: int | None = None,
        start: str | None = None,
    ) -> RangeResult:
        """Keys and values, ordered by the bytes of the keys."""
        return cast("RangeResult", self._ask("/range", {**_given({"end": end, "limit": limit, "start": start})}, "range"))
