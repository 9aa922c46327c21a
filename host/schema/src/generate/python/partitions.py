# Chooses the partition of a call. A client that has no list of partitions has a single one.

from __future__ import annotations

import urllib.parse
from collections import abc
from typing import Any

from .errors import QuorateError
from .link import _Link
from .shapes import _sent

_PARTITIONS_MAX = 64
#: The path from the arguments of a function to its key.
_KEY_PATHS: dict[str, list[str]] = {}


def _places(
    urls: abc.Sequence[str], partitions: abc.Sequence[str | abc.Sequence[str]] | None
) -> dict[str, list[str]]:
    """Returns the nodes of each place. Nodes do not check an empty place."""
    if partitions is None:
        # The addresses of several partitions must not pass for the nodes of one cluster.
        places = {"1 of 1" if len(urls) > 1 and _KEY_PATHS else "": urls}
    elif urls:
        raise ValueError("pass either the addresses of nodes, or `partitions`")
    elif isinstance(partitions, str) or not 1 <= len(partitions) <= _PARTITIONS_MAX:
        raise ValueError(f"`partitions` must be a list of 1 to {_PARTITIONS_MAX} partitions")
    else:
        places = {
            f"{number} of {len(partitions)}": [nodes] if isinstance(nodes, str) else nodes
            for number, nodes in enumerate(partitions, 1)
        }
    if not all(places.values()):
        raise ValueError("the address of a node is missing")
    return {place: [url.rstrip("/") for url in nodes] for place, nodes in places.items()}


def _partition_of_key(key: str | int, count: int) -> int:
    """Returns a number from 1 to `count`: FNV-1a, then the finalizer of MurmurHash3."""
    if not isinstance(key, (str, int)):
        raise ValueError("a key is a string or an integer")
    state = 0x811C9DC5
    for byte in key.encode(errors="replace").lower() if isinstance(key, str) else b"%d" % key:
        state = (state ^ byte) * 0x01000193 & 0xFFFFFFFF
    state = (state ^ state >> 16) * 0x85EBCA6B & 0xFFFFFFFF
    state = (state ^ state >> 13) * 0xC2B2AE35 & 0xFFFFFFFF
    return (state ^ state >> 16) % count + 1


def _route(
    links: list[_Link], kind: str, path: str, content: object, idempotency_key: str | None = None
) -> _Link:
    """Returns the link for a call. Without a `path`, `content` is the whole command or query."""
    if len(links) == 1:
        return links[0]
    # Another process may have used the caller's idempotency key.
    applied = "unknown" if idempotency_key else "no"
    name = urllib.parse.unquote(path[1:])
    key: Any = _sent(content, kind + path)
    if not path:
        name, key = next(iter(key.items())) if key and isinstance(key, dict) else (key, None)
    steps = _KEY_PATHS.get(f"{kind}/{name}")
    if steps is None:
        raise _partition_needed(f"`{name or 'this call'}` has no key", links, applied)
    for step in steps:
        key = key.get(step) if isinstance(key, dict) else None
    if not isinstance(key, (str, int)):
        message = f"the key `{'.'.join([name, *steps])}` must be a string or an integer"
        raise QuorateError("invalid-payload", message, applied)
    return links[_partition_of_key(key, len(links)) - 1]


def _partition_needed(reason: str, links: list[_Link], applied: str = "no") -> QuorateError:
    remedy = f"choose one of the {len(links)} with `partition(number)`, or all with `partitions()`"
    return QuorateError("partition-needed", f"{reason} to find its partition; {remedy}", applied)
