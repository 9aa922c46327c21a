# Spreads queries over the nodes of a cluster, where that is quicker. This file does no input or output.
# `spreading.ts` has the same rule.
#
# Every node runs linearizable queries, so the choice of the node cannot change an answer. Commands,
# streams, retries and lone queries go to the *home node*, `link.node`, to which the client is already
# connected.
#
# Once queries have queued there, each further query goes to the node that should answer it soonest,
# judging by the node's recent pace and its unanswered queries. A query that leaves the home node is
# *diverted*. A node that gets no queries, because it is unknown, slow or has failed, gets a single *trial*
# query from time to time.
#
# A diverted query cannot fail because of its node. After an error or a short silence, the caller sends it
# to the home node, and that does not count as a retry.

from __future__ import annotations

import builtins as _builtins
import math as _math
import threading as _threading
import time

from .call import _Call, _Reply
from .errors import _read_refusal

#: Smaller gains are not worth splitting a batch, in seconds.
_SPREADING_GAIN_MIN = 0.01
#: Time for which queries are spread after they have queued at the home node, in seconds.
_SPREADING_TIME = 10.0
#: A node's next trial comes after this multiple of its last response time, so slow nodes delay few queries.
_TRIAL_INTERVAL_FACTOR = 50
#: Limit for that interval, and the interval after a failure, in seconds.
_TRIAL_INTERVAL_MAX = 10.0
#: Seconds that a diverted query waits, on top of twice the expected time at the home node.
_DIVERTED_PATIENCE = 0.25


class _BalancedNode:
    """The load and the speed of one node."""

    #: Number of unanswered queries.
    queries = 0
    open_requests = 0
    #: Seconds for each unanswered query. Infinite until the first answer, and after a failure.
    pace = _math.inf
    next_trial_at = 0.0

    def expected_time(self, planned: int) -> float:
        """Returns the expected response time of a query that follows `planned` unsent ones, in seconds."""
        return self.pace * (self.queries + planned + 1)


class _QueryBalancer:
    """Chooses the nodes for queries. Threads can share it."""

    def __init__(self, urls: list[str]) -> None:
        self.lock = _threading.RLock()
        self._nodes = [_BalancedNode() for _ in urls]
        #: The shortest response time so far. It approximates a round trip, which spreading cannot shorten.
        self._quickest = _math.inf
        self._spreads_until = 0.0

    @property
    def is_spreading(self) -> bool:
        return time.monotonic() < self._spreads_until

    def node_at(self, node: int) -> _BalancedNode:
        return self._nodes[node % len(self._nodes)]

    def divide(self, home: int, count: int, staying: int) -> list[int]:
        """Divides `count` queries among the nodes, and returns the size of each node's *share*.

        The first share is that of the node `home`, and has at least `staying` queries. The others follow in
        the order of the URLs.
        """
        now = time.monotonic()
        offsets = _builtins.range(len(self._nodes))
        shares = [staying if offset == 0 else 0 for offset in offsets]

        def time_at(offset: int) -> float:
            node = self.node_at(home + offset)
            is_idle = node.queries + shares[offset] == 0
            gets_one_anyway = is_idle and (offset == 0 or now >= node.next_trial_at)
            return 0.0 if gets_one_anyway else node.expected_time(shares[offset])

        times = [time_at(offset) for offset in offsets]
        chosen = 0
        for _ in _builtins.range(staying, count):
            # If all times are infinite, this chooses the home node.
            if times[chosen] >= min(times) + _SPREADING_GAIN_MIN:
                chosen = times.index(min(times))
            shares[chosen] += 1
            times[chosen] = time_at(chosen)
        return shares

    def begin_single(self, call: _Call, *, may_divert: bool) -> _QueryTrip:
        """Chooses the node for a query that has a request of its own."""
        with self.lock:
            offset = 0
            if may_divert and self.is_spreading:
                offset = self.divide(call.node, count=1, staying=0).index(1)
            return _QueryTrip(self, [call], offset)

    def note_response_time(self, seconds: float, load: int, *, is_diverted: bool) -> None:
        """Notes the response time of a query, which was sent when its node had `load` unanswered ones."""
        self._quickest = min(self._quickest, seconds)
        has_queued = load > 1 and seconds > 2 * self._quickest + _SPREADING_GAIN_MIN
        if has_queued and not is_diverted:
            self._spreads_until = time.monotonic() + _SPREADING_TIME


class _QueryTrip:
    """The balancer's record of one request with queries."""

    def __init__(self, balancer: _QueryBalancer, calls: list[_Call], offset: int) -> None:
        """`offset` is the distance from the home node in the list of URLs."""
        home = calls[0].node
        self._link = calls[0].link
        self._balancer = balancer
        self._node = balancer.node_at(home + offset)
        self._sent_at = time.monotonic()
        self.url = self._link.url_of(home + offset)
        self.is_diverted = offset != 0
        #: Seconds of silence after which diverted queries go to the home node.
        self.patience = _math.inf
        if self.is_diverted:
            patience = _DIVERTED_PATIENCE + 2 * balancer.node_at(home).expected_time(0)
            # Leave the home node at least half of the time.
            self.patience = min(patience, min(call.time_left for call in calls) / 2)
        self._unanswered = len(calls)
        self._node.queries += len(calls)
        self._node.open_requests += 1
        #: The node's unanswered queries when this request was sent, including its own.
        self._load = self._node.queries

    def accepts(self, reply: _Reply) -> bool:
        """Notes a reply, which may come after `end`. Returns false if its query must go to the home node."""
        if reply.status != 200:
            try:
                _read_refusal(self._link.types, reply.status, reply.body)
                return not self.is_diverted
            except Exception:  # noqa: BLE001 - the call reads the reply again, and gets this error
                # The module has refused the query, and would do so at any node.
                pass
        self._note_answer()
        return True

    def _note_answer(self) -> None:
        node = self._node
        now = time.monotonic()
        seconds = now - self._sent_at
        pace = seconds / self._load
        with self._balancer.lock:
            if self._unanswered > 0:
                self._unanswered -= 1
                node.queries -= 1
            if node.pace == _math.inf:
                node.pace = pace
            # This moving average covers about as many answers as the node has queries at once.
            node.pace += (pace - node.pace) / self._load
            node.next_trial_at = now + min(_TRIAL_INTERVAL_FACTOR * seconds, _TRIAL_INTERVAL_MAX)
            self._balancer.note_response_time(seconds, self._load, is_diverted=self.is_diverted)

    def end(self) -> None:
        """Notes that the request is no longer open.

        Any missing answer counts as a failure of the node, even that of a cancelled query: a program may
        cancel its queries before a silence becomes apparent.
        """
        node = self._node
        with self._balancer.lock:
            node.open_requests -= 1
            if self._unanswered == 0:
                return
            node.queries -= self._unanswered
            self._unanswered = 0
            node.pace = _math.inf
            node.next_trial_at = time.monotonic() + _TRIAL_INTERVAL_MAX
