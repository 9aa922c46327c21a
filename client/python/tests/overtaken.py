"""The second program in Python for repeats.rs. It prints the length of a large response of the module `kv`."""

import asyncio
import sys

from client import AsyncKv

value = asyncio.run(AsyncKv(*sys.argv[1:]).get(key="large"))
print(len(value or ""), flush=True)
