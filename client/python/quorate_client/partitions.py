# The partitions that a client knows, and how it learns of new ones.
#
# A service has one or more partitions, each of which is a cluster of its own. The *place* "2 of 4" has
# the keys whose `hash % 4 + 1` is 2. A client that was created without a list has the place "1 of 1".
# Each request names the place that the client expects. A node of a different place refuses the request,
# so addresses in a wrong order do no harm.
#
# A *split* divides a place into two *halves*: "2 of 4" becomes "2 of 8", which *stays* in the old
# cluster, and "6 of 8", which *moves* to a new one. The old cluster then refuses the old place, and
# names the new cluster. The client learns of the split of each place separately. So for a while it may
# know "1 of 2" together with "2 of 4" and "4 of 4". Its places always cover each hash exactly once.
#
# A restore can take the service back to a time before a split. The client does not follow that, because it
# cannot know whether the moved half was restored too. It is then *outdated*, and refuses all further calls.
#
# A *link* is the client's state for one cluster: the addresses of its nodes, and a session.

from __future__ import annotations

import os
import re as _re
import threading as _threading
import typing as _typing
from collections import abc

from .errors import QuorateError
from .link import _Link
from .options import _check_type

#: The client's option `partition_urls`: a function from the number of a new partition to its addresses.
_PartitionUrls = abc.Callable[[int], str | abc.Sequence[str] | None]

_PARTITIONS_MAX = 64
#: The place of a cluster that is a whole service.
_ONLY_PARTITION = "1 of 1"
#: Makes sure that all threads get the same halves of a partition.
_SPLIT_LOCK = _threading.Lock()


class _Halves(_typing.NamedTuple):
    staying: _Partition
    moving: _Partition


class _Partition:
    """One place, and the link to its cluster."""

    def __init__(
        self,
        link: _Link,
        place: str,
        partition_urls: _PartitionUrls | None,
        parent: _Partition | None = None,
    ) -> None:
        #: After a split, the staying half uses the same link. Pending commands thus keep the numbers by
        #: which the cluster recognises their repeats.
        self.link = link
        self.place = place
        number, _, count = place.partition(" of ")
        self.number = int(number)
        self.count = int(count)
        #: Is set once `learn_split` has found that this place is split.
        self.halves: _Halves | None = None
        self._partition_urls = partition_urls
        #: The place that the client was given, and from which splits have led to this one.
        self._root: _Partition = self if parent is None else parent._root
        #: For a staying half, the place of the half that has moved out of its cluster.
        self._moved_place: str | None = None
        if parent is not None and parent.link is link:
            self._moved_place = f"{parent.number + parent.count} of {self.count}"
        #: Is set at the root, to the half that its cluster no longer knows.
        self._forgotten_half: _Partition | None = None

    def fork(self, capabilities: dict[str, str]) -> _Link:
        """Returns a link for a new session at this place."""
        link = self.link.fork(capabilities)
        link.place = self.place
        return link

    def parts(self) -> list[_Partition]:
        """Returns this partition or, after splits, all partitions that have replaced it."""
        if self.halves is None:
            return [self]
        return self.halves.staying.parts() + self.halves.moving.parts()

    def part_of(self, key_hash: int) -> _Partition:
        """Returns the one of `parts` that has the keys with this hash."""
        if self.halves is None:
            return self
        staying, moving = self.halves
        has_moved = key_hash % moving.count + 1 == moving.number
        return (moving if has_moved else staying).part_of(key_hash)

    def staying_part(self) -> _Partition:
        """Returns the part that is still in the cluster of this place."""
        return self if self.halves is None else self.halves.staying.staying_part()

    def learn_split(self, error: QuorateError) -> bool:
        """Takes the error of a request to this place, and returns true if a split has caused it.

        If the error names the new cluster, this sets `halves`.
        Raises if the client cannot follow that split, because the new partition has no usable address.
        """
        # A refusal names all splits of the cluster, unless a restore has removed them.
        has_forgotten = self._moved_place is not None and self._moved_place not in error._split_off
        if error.type == "wrong-place" and self.halves is None and has_forgotten:
            self._root._forgotten_half = self
        if self.halves is None:
            moving_number = self.number + self.count
            # `_split_off` has the addresses that the refusal names, by the places of the new clusters.
            named_urls = error._split_off.get(f"{moving_number} of {2 * self.count}")
            if named_urls is not None:
                self._split(self._urls_of(moving_number, named_urls, error))
        # Without a known split, "wrong-place" has a different cause, such as a wrong address.
        return error.type == "wrong-place" and self.halves is not None

    def check_not_outdated(self, applied: str) -> None:
        """Raises if the client is outdated. The moved halves may still run with abandoned data."""
        half = self._root._forgotten_half
        if half is not None:
            cause = "was restored to a time before its split, or replaced"
            message = f"the cluster of partition {half.place} {cause}; restart this client"
            raise QuorateError("wrong-place", message, applied)

    def _split(self, urls: list[str]) -> None:
        count = 2 * self.count
        link = self.link.to_new_partition(urls, f"{self.number + self.count} of {count}")
        staying = _Partition(self.link, f"{self.number} of {count}", self._partition_urls, self)
        moving = _Partition(link, link.place, self._partition_urls, self)
        with _SPLIT_LOCK:
            if self.halves is None:
                self.halves = _Halves(staying, moving)

    def _urls_of(self, number: int, named_urls: list[str], refusal: QuorateError) -> list[str]:
        """Returns the addresses of the new partition `number`, or raises if it has no usable one.

        The program's `partition_urls` has priority over the `named_urls` from the old cluster's refusal.
        """

        def cannot_follow(problem: str) -> QuorateError:
            # The program needs a `QuorateError`, whose `applied` says if the command took effect.
            return QuorateError(refusal.type, f"{refusal}; {problem}", refusal.applied)

        chosen = None
        failure = None
        if self._partition_urls is not None:
            try:
                returned = self._partition_urls(number)
                chosen = _node_urls(returned) if returned else None
            except Exception as error:  # noqa: BLE001
                failure = f"`partition_urls` failed: {error!r}"
        if failure is not None:
            raise cannot_follow(failure) from None
        if chosen:
            return chosen

        # The client's token goes to these addresses too, so they must be as secure as the old ones.
        needs_tls = any(url.lower().startswith("https:") for url in self.link.urls)
        schemes = ("https:",) if needs_tls else ("https:", "http:")
        usable = [url for url in named_urls if url.lower().startswith(schemes)]
        if not usable:
            missing = "address with HTTPS" if needs_tls else "address"
            problem = f"the new partition {number} has no {missing}, so pass `partition_urls`"
            raise cannot_follow(problem) from None
        return _node_urls(usable)


def _urls_by_place(
    urls: abc.Sequence[str], partitions: abc.Sequence[str | abc.Sequence[str]] | None
) -> dict[str, list[str]]:
    """Returns each partition's URLs by its place, in order."""
    if partitions is None:
        return {_place_of_cluster(urls): _node_urls(urls)}
    if urls:
        raise ValueError("pass either the addresses of nodes, or `partitions`")
    if isinstance(partitions, str) or not 1 <= len(partitions) <= _PARTITIONS_MAX:
        raise ValueError(f"`partitions` must be a list of 1 to {_PARTITIONS_MAX} partitions")
    return {
        f"{number} of {len(partitions)}": _node_urls(nodes)
        for number, nodes in enumerate(partitions, 1)
    }


def _place_of_cluster(urls: abc.Sequence[str]) -> str:
    """Returns the place that a client without a list of partitions expects.

    This is usually "1 of 1". If the cluster is really one of several partitions, it then refuses the
    client, instead of giving a partial answer.

    The exception is a client whose addresses are those in QUORATE_URL. It expects QUORATE_PLACE, if that
    is set. In this way, `quorate dev` starts a worker for one partition.
    """
    is_named_by_environment = ",".join(urls) == os.environ.get("QUORATE_URL")
    place = os.environ.get("QUORATE_PLACE") if is_named_by_environment else None
    if place and not _re.fullmatch("[1-9][0-9]* of [1-9][0-9]*", place):
        raise ValueError("QUORATE_PLACE must be a place such as `2 of 4`")
    return place or _ONLY_PARTITION


def _node_urls(nodes: str | abc.Sequence[str]) -> list[str]:
    urls = nodes if isinstance(nodes, abc.Collection) and not isinstance(nodes, str) else [nodes]
    if not urls:
        raise ValueError("the address of a node is missing")
    for url in urls:
        _check_type("the address of a node", url, "a string")
    return [url.rstrip("/") for url in urls]


def _hash_of_key(key: str | int) -> int:
    """Returns the hash of a partition key. Letters of ASCII count as lower case.

    All clients and modules compute the same hash, so this function never changes.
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
    return state ^ (state >> 16)
