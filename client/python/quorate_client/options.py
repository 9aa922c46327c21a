# Checks the types of the options that a program passes. Python itself refuses unknown ones.
#
# Each entry point checks its options before it starts any work. Otherwise a wrong value would be ignored,
# or would raise later in a batch, where it fails other calls too.

from __future__ import annotations

import builtins as _builtins
import math as _math
import os
from collections import abc


def _is_number(value: object) -> bool:
    return _is_integer(value) or (isinstance(value, float) and not _math.isnan(value))


def _is_integer(value: object) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)


#: The types of options, by the words with which an error describes them.
_OPTION_TYPES: dict[str, abc.Callable[[object], bool]] = {
    "a bool": lambda value: isinstance(value, bool),
    "an integer": _is_integer,
    "a number": _is_number,
    "a string": lambda value: isinstance(value, str),
    "a path": lambda value: isinstance(value, (str, os.PathLike)),
    "a dictionary": lambda value: isinstance(value, abc.Mapping),
    "a function": _builtins.callable,
    "a string or a function": lambda value: isinstance(value, str) or _builtins.callable(value),
    "a list": lambda value: isinstance(value, abc.Sequence),
}


def _check_type(subject: str, value: object, expected: str) -> None:
    """Raises a `TypeError` unless `value` has the type. `subject` names the value in that error."""
    if _OPTION_TYPES[expected](value):
        return
    # The error names only the type, because the value may be a secret.
    is_nan = isinstance(value, float) and _math.isnan(value)
    found = "nan" if is_nan else type(value).__name__
    raise _builtins.TypeError(f"{subject} must be {expected}, not {found}")


def _check_optional(subject: str, value: object, expected: str) -> None:
    if value is not None:
        _check_type(subject, value, expected)
