"""The loops that the load programs in Python share. Each loop makes one call after the other.

The benchmark starts a load program with the arguments ADDRESS WORK IN_FLIGHT KEYS, and asks for a report with each
line on standard input. ../src/load_program.rs describes this protocol.
"""

import asyncio
import json
import random
import sys
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

VALUE = "v" * 128


@dataclass
class Tally:
    """The calls since the last report: the microseconds of each success, the number of failures, the first error."""

    latencies: list[int] = field(default_factory=list)
    failed: int = 0
    failure: str | None = None


def address() -> str:
    return sys.argv[1]


def key_of(number: int) -> str:
    return f"key-{number:07}"


async def run(
    write: Callable[[str, str], Awaitable[object]],
    read: Callable[[str], Awaitable[str | None]],
) -> None:
    """Does the work that the arguments name: `fill` sets each key once. `writes` and `reads` run until stdin closes."""
    work = sys.argv[2]
    in_flight = int(sys.argv[3])
    keys = int(sys.argv[4])
    # All loops of `fill` take their keys from this one iterator.
    unset = iter(range(keys))
    tally = Tally()
    has_ended = False

    async def fill() -> None:
        for number in unset:
            await write(key_of(number), VALUE)

    async def call() -> None:
        while not has_ended:
            key = key_of(random.randrange(keys))
            started = time.perf_counter_ns()
            try:
                if work == "writes":
                    await write(key, VALUE)
                elif await read(key) != VALUE:
                    raise ValueError(f"{key} has a wrong value")
                tally.latencies.append((time.perf_counter_ns() - started) // 1000)
            except Exception as error:
                tally.failed += 1
                tally.failure = tally.failure or repr(error)
                # Without a backoff, calls that fail at once would starve the reports.
                await asyncio.sleep(0.01)

    async def report() -> None:
        nonlocal tally, has_ended
        while await asyncio.to_thread(sys.stdin.readline):
            print(json.dumps(vars(tally)), flush=True)
            tally = Tally()
        has_ended = True

    if work == "fill":
        await asyncio.gather(*(fill() for _ in range(in_flight)))
    else:
        await asyncio.gather(report(), *(call() for _ in range(in_flight)))
