# Errors of calls.

from __future__ import annotations

import builtins as _builtins
import http.client
from typing import Any, cast

from .shapes import _SHAPES, _decode

ADVICE = "; if the module has changed, run `quorate generate` again"
_CONNECTION_ERRORS = (OSError, _builtins.EOFError, http.client.HTTPException)


class QuorateError(Exception):
    """A call that failed.

    `type` is a stable name, such as `application-error`. `applied` tells if the command took
    effect: "yes", "no" or "unknown". It means nothing after a query. `code` is the error code of
    the module, if the module refused the call.
    """

    #: Seconds to wait, if the user was at a limit until the call's time ended.
    retry_after: float | None = None

    def __init__(self, type: str, message: str, applied: str, code: int | None = None) -> None:
        super().__init__(message)
        self.type = type
        self.applied = applied
        self.code = code


class _NotSentError(OSError):
    """An attempt that no node has run."""


class _OverdueError(OSError):
    """An attempt whose node has been silent for too long. Its request goes on."""


#: The classes of the module's named errors, by code.
_ERRORS: dict[int, Any] = {}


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
