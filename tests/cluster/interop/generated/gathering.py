"""Sends many calls at once. The argument is the URL of a node with a counter."""

import asyncio
import sys

from client import AsyncCounter, QuorateError

CALLS = 300


async def main() -> None:
    counter = AsyncCounter(*sys.argv[1:])

    async def add_all() -> list[int]:
        keys = [f"py-{key}" for key in range(CALLS)]
        return await asyncio.gather(*(counter.add(1, idempotency_key=key) for key in keys))

    before = await counter.query()
    totals, wrong = await asyncio.gather(add_all(), counter.add(-1), return_exceptions=True)
    assert isinstance(wrong, QuorateError), wrong
    assert (wrong.type, wrong.applied) == ("invalid-payload", "no")
    assert isinstance(totals, list), totals
    assert sorted(totals) == list(range(before + 1, before + CALLS + 1))
    # A repeat gets its own response, alone or with others.
    assert await counter.add(1, idempotency_key="py-7") == totals[7]
    assert await add_all() == totals
    assert set(await asyncio.gather(*(counter.query() for _ in totals))) == {before + CALLS}


asyncio.run(main())
