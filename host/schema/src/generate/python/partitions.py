# Chooses the partition of a call.
#
# A service can be split into partitions, each of which is a cluster of its own. A command or query has
# a *partition key*, one of its fields, and the hash of that key decides which partition gets it. A
# client that was created without a list of partitions has a single one.
#
# Each request names the *place* that the client expects, such as "2 of 4". A node of a different
# partition refuses the request, so addresses in a wrong order do no harm.

from __future__ import annotations

import urllib.parse
from collections import abc
from typing import Any

from .errors import QuorateError
from .link import _Link
from .shapes import _encode_payload

_PARTITIONS_MAX = 64
#: The place of a cluster that is a whole service.
_ONLY_PARTITION = "1 of 1"
#: The field path from the arguments to the partition key, by "command/NAME" or "query/NAME".
_KEY_PATHS: dict[str, list[str]] = {}


def _urls_by_place(
    urls: abc.Sequence[str], partitions: abc.Sequence[str | abc.Sequence[str]] | None
) -> dict[str, list[str]]:
    """Returns each partition's URLs by its place, in order. Any node accepts an empty place."""
    if partitions is None:
        # A program may list the addresses of several partitions by mistake, as if they were the
        # nodes of one cluster. So expect the place "1 of 1", which such nodes refuse.
        may_be_partitions = len(urls) > 1 and bool(_KEY_PATHS)
        place = _ONLY_PARTITION if may_be_partitions else ""
        return {place: _node_urls(urls)}
    if urls:
        raise ValueError("pass either the addresses of nodes, or `partitions`")
    if isinstance(partitions, str) or not 1 <= len(partitions) <= _PARTITIONS_MAX:
        raise ValueError(f"`partitions` must be a list of 1 to {_PARTITIONS_MAX} partitions")
    return {
        f"{number} of {len(partitions)}": _node_urls([nodes] if isinstance(nodes, str) else nodes)
        for number, nodes in enumerate(partitions, 1)
    }


def _node_urls(urls: abc.Sequence[str]) -> list[str]:
    if not urls:
        raise ValueError("the address of a node is missing")
    return [url.rstrip("/") for url in urls]


def _partition_of_key(key: str | int, count: int) -> int:
    """Returns a partition number from 1 to `count`. Letters of ASCII count as lower case.

    All clients and modules compute the same number, so this function never changes.
    """
    if not isinstance(key, (str, int)):
        raise ValueError("a key is a string or an integer")
    key_bytes = key.encode(errors="replace").lower() if isinstance(key, str) else b"%d" % key
    # FNV-1a with 32 bits.
    state = 0x811C9DC5
    for byte in key_bytes:
        state = ((state ^ byte) * 0x01000193) & 0xFFFFFFFF
    # The finalizer of MurmurHash3.
    state = ((state ^ (state >> 16)) * 0x85EBCA6B) & 0xFFFFFFFF
    state = ((state ^ (state >> 13)) * 0xC2B2AE35) & 0xFFFFFFFF
    state ^= state >> 16
    return state % count + 1


def _route(
    links: list[_Link], kind: str, path: str, content: object, idempotency_key: str | None = None
) -> _Link:
    """Returns the link for a call. If `path` is empty, `content` is the whole command or query."""
    if len(links) == 1:
        return links[0]
    # Errors tell if the command took effect. With an idempotency key, another process may have run it.
    applied = "unknown" if idempotency_key else "no"

    # A key such as a date is hashed in the form that it has in JSON.
    payload: Any = _encode_payload(content, kind + path)
    name: Any
    if path:
        name = urllib.parse.unquote(path[1:])
        arguments = payload
    elif isinstance(payload, dict) and payload:
        name, arguments = next(iter(payload.items()))
    else:
        # A function without arguments is only its name.
        name = payload
        arguments = None

    key_path = _KEY_PATHS.get(f"{kind}/{name}")
    if key_path is None:
        raise _partition_needed(f"`{name or 'this call'}` has no key", links, applied)
    key = arguments
    for field in key_path:
        key = key.get(field) if isinstance(key, dict) else None
    if not isinstance(key, (str, int)):
        whole_path = ".".join([name, *key_path])
        message = f"the key `{whole_path}` must be a string or an integer"
        raise QuorateError("invalid-payload", message, applied)
    return links[_partition_of_key(key, len(links)) - 1]


def _partition_needed(reason: str, links: list[_Link], applied: str = "no") -> QuorateError:
    remedy = f"choose one of the {len(links)} with `partition(number)`, or all with `partitions()`"
    return QuorateError("partition-needed", f"{reason} to find its partition; {remedy}", applied)
