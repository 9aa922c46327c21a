"""Reads the pages that pages.ts has written, concurrently. connections.rs checks which nodes get the queries.

The arguments are the URLs of the nodes.
"""

import asyncio
import sys

from client import AsyncKv

ENTRIES = 1000
CALLERS = 32
ROUNDS = 4


async def main() -> None:
    kv = AsyncKv(*sys.argv[1:])

    async def read(value: str) -> None:
        page = await kv.query.range(limit=ENTRIES)
        assert page["entries"][0]["value"] == value

    for number in range(ROUNDS):
        # Every node must see the command that has just returned.
        value = f"py {number}"
        await kv.set(key="key 0", value=value)
        await read(value)
        await asyncio.gather(*(read(value) for _ in range(CALLERS)))


asyncio.run(main())
