"""Helpers for the programs of random modules."""

import inspect
import sys
from typing import Any

URL = sys.argv[1]


def same(actual: object, expected: object) -> None:
    """Unlike `==`, this tells 1 from 1.0, and 0.0 from -0.0."""
    assert repr(actual) == repr(expected), f"{actual!r} is not {expected!r}"


def call_unnamed(client: Any, commands: list[Any]) -> None:
    """Calls the last commands and queries, whose names the generator has chosen."""
    for owner in (client, client.query):
        methods = [member for member in vars(type(owner)).values() if inspect.isfunction(member)]
        for method, (_, fields) in zip(methods[-len(commands) :], commands, strict=True):
            names = list(inspect.signature(method).parameters)[1 : 1 + len(fields)]
            result = method(owner, **{name: at for at, name in enumerate(names)})
            same(result, {field: at for at, field in enumerate(fields)})
