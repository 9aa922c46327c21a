# The errors of calls, and how the error responses of nodes are read.
#
# A node describes an error as a *problem*: a JSON object in the format of RFC 9457. Programs see
# only `QuorateError`, and its subclasses for the module's named errors.
#
# A service can have several clusters, its partitions. A *place* such as "2 of 4" names one of them.
# After a split, a cluster refuses its old place with the problem `wrong-place`.

from __future__ import annotations

import builtins as _builtins
import http.client
import json
import typing as _typing
from collections import abc
from typing import Any, cast

from .module_types import _ModuleTypes
from .shapes import _decode

#: Is appended to a message if the client may be out of date.
ADVICE = "; if the module has changed, run `quorate generate` again"
_CONNECTION_ERRORS = (OSError, _builtins.EOFError, http.client.HTTPException)
#: The `type` of a node's problem is this prefix and a stable name.
_PROBLEM_PREFIX = "urn:quorate:"
#: With these problems, the cluster has judged the command itself, so a repeat would fail too.
_FINAL_REFUSALS = ("application-error", "module-trapped", "key-used", "paused")
#: The HTTP statuses of refusals that depend on the moment, such as a rate limit or an overload.
_TEMPORARY_REFUSALS = (409, 429, 503)
#: The module's error code for an id whose row is in a different partition.
_MOVED = 0xFFFF0018


class QuorateError(Exception):
    """A call that failed.

    `type` is a stable name, such as `application-error`. `applied` tells if the command took
    effect: "yes", "no" or "unknown". It means nothing after a query. `code` is the error code of
    the module, if the module refused the call.
    """

    #: Seconds to wait, if the user was at a rate limit until the call timed out.
    retry_after: float | None = None
    #: The id of the last request that a node has answered with an error. Its log lines have the same id.
    request_id: str | None = None
    #: The status of a response that does not come from a node, but from a proxy.
    _proxy_status: int | None = None
    #: If the code is `_MOVED`, a hash that selects the partition to which the call must go instead.
    _forward_hash: int | None = None
    #: With `wrong-place`, the URLs of the partitions that were split off the cluster, by their places.
    _split_off: abc.Mapping[str, list[str]] = {}

    def __init__(self, type: str, message: str, applied: str, code: int | None = None) -> None:
        super().__init__(message)
        self.type = type
        self.applied = applied
        self.code = code

    def __reduce__(self) -> tuple[Any, ...]:
        # By default, `pickle` and `copy` would call the constructor with the message alone.
        return self.__class__, (self.type, str(self), self.applied, self.code), self.__dict__


class _NotSentError(OSError):
    """Ends an attempt that no node has run."""


class _OverdueError(OSError):
    """Ends an attempt whose node has been silent for too long. Its request keeps running."""


def _error_of(types: _ModuleTypes, problem: dict[str, Any]) -> QuorateError:
    """Returns the error for a node's problem. A named error of the module has its own class."""
    slug = str(problem.get("type")).removeprefix(_PROBLEM_PREFIX)
    may_be_outdated_client = slug == "invalid-payload" or slug.startswith("unknown-")
    advice = ADVICE if may_be_outdated_client else ""
    message = f"{problem.get('title')}: {problem.get('detail')}{advice}"
    applied = problem.get("applied", "unknown")
    # Only the module's own errors keep their code. A pause is not the module's verdict on the call.
    code = None if slug == "paused" else problem.get("code")
    if code is None or code not in types.errors:
        error = QuorateError(slug, message, applied, code)
        error.request_id = problem.get("request")
        if code == _MOVED and applied == "no":
            error._forward_hash = problem.get("fields", {}).get("hash")
        error._split_off = {
            f"{new['partition']} of {new['count']}": new["http"] for new in problem.get("splits", [])
        }
        return error
    named = types.errors[code](slug, message, applied, code)
    named.request_id = problem.get("request")
    fields = problem.get("fields", {})
    named.fields = _decode(types, fields, types.shapes.get(f"error/{code}", "any"))
    return cast("QuorateError", named)


class _Refusal(_typing.NamedTuple):
    """An error response that ends one attempt, and does not tell the outcome of the command."""

    #: The `type` of the `QuorateError`, if the call ends with this refusal.
    slug: str
    message: str
    #: True if this attempt has certainly not run the command. Earlier attempts may have.
    had_no_effect: bool
    #: False if the response comes from a proxy.
    is_of_node: bool
    #: The URLs of the partitions that were split off the cluster, by their places.
    split_off: abc.Mapping[str, list[str]]
    #: Proxies send no id.
    request_id: str | None = None


def _read_refusal(types: _ModuleTypes, status: int, body: bytes) -> _Refusal:
    """Reads a response that is not a success.

    If the response tells the final outcome of the command, raises it as a `QuorateError`.
    """
    text = body.decode(errors="replace")
    problem = _parse_problem(text)
    if problem is None:
        is_too_large = status == 413
        slug = "too-large" if is_too_large else "http"
        message = f"status {status}: {text}"
        return _Refusal(slug, message, had_no_effect=is_too_large, is_of_node=False, split_off={})

    error = _error_of(types, problem)
    # Only the module's own errors have a code.
    is_refused = error.type in _FINAL_REFUSALS or error.code is not None
    if error.applied == "yes" or (error.applied == "no" and is_refused):
        raise error
    # A problem has two fields about the effect. `applied` covers all attempts at the command, and
    # `attempt` only this one.
    says_no_effect = error.applied == "no" or problem.get("attempt") == "not-applied"
    # A proxy may repeat a request by itself. The node may then have run the first copy, and refused
    # only the second. So a temporary refusal does not prove that the attempt had no effect.
    had_no_effect = says_no_effect and status not in _TEMPORARY_REFUSALS
    return _Refusal(
        error.type,
        str(error),
        had_no_effect,
        is_of_node=True,
        split_off=error._split_off,
        request_id=error.request_id,
    )


def _parse_problem(text: str) -> dict[str, Any] | None:
    """Returns `None` unless the body comes from a node. A proxy may answer with any body."""
    try:
        body = json.loads(text)
    except ValueError:
        return None
    if isinstance(body, dict) and str(body.get("type")).startswith(_PROBLEM_PREFIX):
        return body
    return None
