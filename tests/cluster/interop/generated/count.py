"""Adds 1 for each byte of the input, with both clients in turn, and prints the total."""

import asyncio
import sys

from client import AsyncCounter, Counter

counter = Counter(*sys.argv[1:])
async_counter = AsyncCounter(*sys.argv[1:])
while sys.stdin.read(1):
    print(counter.add(1), flush=True)
    if sys.stdin.read(1):
        print(asyncio.run(async_counter.add(1)), flush=True)
