"""A load program that calls etcd through the package aetcd. loops.py makes the calls."""

import asyncio

import aetcd  # type: ignore[import-untyped]
import loops


async def main() -> None:
    host, port = loops.address().split(":")
    async with aetcd.Client(host, int(port)) as etcd:

        async def read(key: str) -> str | None:
            found = await etcd.get(key.encode())
            return found.value.decode() if found else None

        await loops.run(lambda key, value: etcd.put(key.encode(), value.encode()), read)


asyncio.run(main())
