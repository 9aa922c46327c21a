"""A program for the clients that 386b63d generates. The arguments are URLs of three clusters."""

import copy
import itertools
import pickle
import sys
import uuid

from kv import Command, Kv, KvQueries, Notification, Quorate, QuorateError, RangeResult
from work_queue import JobTotals, WorkQueue

import shop

kv_url, queue_url, shop_url = sys.argv[1:]


def keys_and_values() -> None:
    kv = Kv(kv_url, token="unused", timeout=60)
    kv.set(key="py", value="1", idempotency_key=uuid.uuid4().hex)
    queries: KvQueries = pickle.loads(pickle.dumps(copy.copy(kv))).query
    found: RangeResult = queries.range(start="py", end=None, limit=1)
    assert found["entries"] == [{"key": "py", "value": "1"}]
    assert queries.range(limit=None)["entries"]
    assert not kv.compare_and_set(key="py", value="2", expected=None)["swapped"]
    base: Quorate[Command, Notification] = kv
    changes = base.stream({"watch": {"key": "py"}})
    changes = itertools.islice(changes, 2)
    for change in changes:
        assert kv.delete(key="py") == ("value" in change)
    try:
        kv.query.range(limit=-1)
        outcome = None
    except QuorateError as error:
        outcome = (error.type, error.applied, error.code)
    assert outcome == ("invalid-payload", "no", None)


def jobs() -> None:
    queue = WorkQueue(queue_url)
    name = f"py{uuid.uuid4().hex[:8]}"
    job = queue.submit(capability=f"{name}=v1", payload="x", attempts=None)["job"]
    worker = queue.session({name: "v1"})
    request = next(worker.requests())
    # The session outlives the loop.
    worker.done(job=request["id"], result="ok")
    assert queue.query.job(job=job) == {"done": {"attempt": 1, "job": job, "result": "ok"}}
    totals: JobTotals = queue.query.totals()
    assert totals["submitted"] == job


def unusual_types() -> None:
    client = shop.Shop(shop_url)
    assert client.open(name="a") == {"name": "a"}
    assert client.send(amount=2**64 - 1)["amount"] == 2**64 - 1
    assert (client.sum(-(2**127)), client.weigh(1e16)) == (-(2**127), 1e16)
    assert (client.close(id=1), client.close_session(id=2)) == ({"id": 1}, {"id": 2})
    pair: list[int | str] = client.tuple([1, "a"])
    assert pair == [1, "a"]
    untyped = {"id": 1, "kind": "circle", "r": 2}
    assert client.flat(untyped)["r"] == 2
    item: shop.CommandExtraFields = client.extra(id=1)
    assert (client.page(), client.page(limit=2, size=None)) == ({}, {"limit": 2})
    error: shop.TimeoutError = item
    other: shop.AsyncShop = item
    assert client.names(signal=item, error=error, map=item, client=other)["map"] == item


keys_and_values()
jobs()
unusual_types()
