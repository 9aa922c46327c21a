"""A load program that calls the module kv through its generated asyncio client. loops.py makes the calls."""

import asyncio

import loops
from kv import AsyncKv


async def main() -> None:
    kv = AsyncKv(f"http://{loops.address()}")
    await loops.run(lambda key, value: kv.set(key=key, value=value), lambda key: kv.query.get(key=key))


asyncio.run(main())
