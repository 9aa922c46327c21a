"""Prints each event of the module ticker, and the error that ends the loop. feeds.rs checks these lines.

The arguments are `blocking` or `asyncio`, the position after which to begin (or nothing), and the URLs of the nodes.
"""

import asyncio
import os
import sys

from client import AsyncTicker, QuorateError, Ticker


def show(line: str) -> None:
    """Writes a whole line at once, because the program may be killed at any moment."""
    os.write(1, f"{line}\n".encode())


async def follow_with_asyncio(after: str | None, urls: list[str]) -> None:
    async for tick in AsyncTicker(*urls).follow.ticks(after=after):
        show(f"{tick['position']} {tick['event']['number']}")


def main() -> None:
    mode, start, *urls = sys.argv[1:]
    if mode == "asyncio":
        asyncio.run(follow_with_asyncio(start or None, urls))
        return
    for tick in Ticker(*urls).follow.ticks(after=start or None):
        show(f"{tick['position']} {tick['event']['number']}")


try:
    main()
except QuorateError as error:
    show(f"error {error.type}")
