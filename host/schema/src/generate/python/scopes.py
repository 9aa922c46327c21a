# The part of a service that one client object calls, its *scope*. There are three kinds:
#
# - The program's own client reaches all partitions that it was given, and follows their splits.
# - The result of `partition_of(key)` reaches the partition of that key, and follows the key.
# - The result of `partition(number)` or `session()` is *pinned* to one place. It fails after a split of
#   that place, because each half would give only a part of the answer.
#
# A *place* names a partition, such as "2 of 4". A split replaces it by two *halves* (`partitions.py`).
# A *link* has the addresses of one cluster's nodes, and a session (`link.py`).

from __future__ import annotations

import builtins as _builtins

from .errors import QuorateError
from .link import _Link
from .partitions import _Partition


class _Scope:
    def __init__(
        self,
        roots: list[_Partition],
        *,
        is_pinned: bool = False,
        session_link: _Link | None = None,
        key_hash: int | None = None,
    ) -> None:
        #: The partitions with which the scope began. They may have been split since.
        self._roots = roots
        self.is_pinned = is_pinned
        #: The link that replaces that of the pinned partition, so that commands belong to its session.
        self._session_link = session_link
        #: The hash that decides the partition of all calls.
        self.key_hash = key_hash

    @property
    def needs_key(self) -> bool:
        """True if only the key of a call can tell its partition."""
        if self.is_pinned or self.key_hash is not None:
            return False
        return len(self._roots) > 1 or self._roots[0].halves is not None

    def partitions(self) -> list[_Partition]:
        """Returns the partitions that the scope reaches, ordered by their numbers."""
        if self.is_pinned:
            return self._roots
        if self.key_hash is not None:
            return [self.partition_of(self.key_hash)]
        parts = [part for root in self._roots for part in root.parts()]
        return _builtins.sorted(parts, key=lambda part: part.number)

    def whole_service(self) -> list[_Partition]:
        """Like `partitions`, but raises unless these are the whole service."""
        partitions = self.partitions()
        # Each check misses a case. The scope of `partition_of(key)` has all roots, but reaches only one
        # partition. A scope that began with one place of several, such as "2 of 4", lacks roots, but
        # may reach several partitions after a split.
        has_all_roots = len(self._roots) == self._roots[0].count
        is_one_of_several = len(partitions) == 1 and partitions[0].count > 1
        if not has_all_roots or is_one_of_several:
            raise ValueError("this client has only one partition: use that of the whole service")
        return partitions

    def partition_of(self, key_hash: int) -> _Partition:
        return self._roots[key_hash % len(self._roots)].part_of(key_hash)

    def only_partition(self, subject: str, applied: str) -> _Partition:
        """Returns the partition for something without a key, which `subject` names.

        Raises if there are several to choose from. The error then has `applied`, which tells the
        program whether its command may have taken effect.
        """
        if self.key_hash is not None:
            return self.partition_of(self.key_hash)
        first = self._roots[0]
        if len(self._roots) == 1 and first.halves is None:
            return first
        if self.is_pinned:
            remedy = "ask the client of the whole service again"
            message = f"partition {first.place} has been split; {remedy}"
            raise QuorateError("wrong-place", message, applied)
        count = len(self.partitions())
        remedy = f"choose one of the {count} with `partition(number)`, or all with `each_partition`"
        message = f"{subject} has no key to find its partition; {remedy}"
        raise QuorateError("partition-needed", message, applied)

    def link_to(self, partition: _Partition) -> _Link:
        return self._session_link or partition.link

    def links(self) -> list[_Link]:
        return [self.link_to(partition) for partition in self.partitions()]

    def fork(self, partition: _Partition, capabilities: dict[str, str]) -> _Link:
        """Returns a link for a new session. `{}` keeps the capabilities of this scope's session."""
        if self._session_link:
            return self._session_link.fork(capabilities)
        return partition.fork(capabilities)

    def pinned_to(self, partition: _Partition) -> _Scope:
        return self if self.is_pinned else _Scope([partition], is_pinned=True)

    def with_hash(self, key_hash: int) -> _Scope:
        """Returns the scope of `partition_of(key)`. Raises unless this scope has the whole service."""
        self.whole_service()
        return self if self.is_pinned else _Scope(self._roots, key_hash=key_hash)

    def with_session(self, capabilities: dict[str, str]) -> _Scope:
        """Returns a scope for a new session. Raises if there are several partitions to choose from."""
        # "no" is the `applied` of a possible error: no command has run.
        partition = self.only_partition("a session", "no")
        return _Scope([partition], is_pinned=True, session_link=self.fork(partition, capabilities))
