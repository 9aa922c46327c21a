"""For each byte of the input, adds 1 in 45 commands, and prints the totals."""

import asyncio
import sys

from client import AsyncCounter, Counter

urls = sys.argv[1:]


async def add_in_loop(counter: AsyncCounter) -> None:
    totals = [await counter.add(1) for _ in range(5)]
    totals += await asyncio.gather(*(counter.add(1) for _ in range(10)))
    print(*totals, sep="\n", flush=True)


numbered = Counter(*urls)
# A command with such a long timeout gets an idempotency key.
keyed = Counter(*urls, timeout=300)
while sys.stdin.read(1):
    for blocking in [numbered] * 10 + [keyed] * 5:
        print(blocking.add(1), flush=True)
    for ordered in (True, False):
        asyncio.run(add_in_loop(AsyncCounter(*urls, ordered=ordered)))
