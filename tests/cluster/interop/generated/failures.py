"""Checks `applied` after failures. The arguments are the URLs of servers that fail."""

import asyncio
import sys

from client import AsyncCounter, Counter, QuorateError

closed, proxy, busy, refusing, silent = sys.argv[1:]
for urls, key, expected in [
    ([closed, refusing], None, "invalid-payload no"),
    ([closed], "used-before", "timeout unknown"),
    ([proxy], None, "timeout unknown"),
    ([silent], None, "timeout unknown"),
    ([busy, refusing], None, "invalid-payload unknown"),
    ([proxy, refusing], None, "invalid-payload unknown"),
    ([refusing], "used-before", "invalid-payload unknown"),
]:
    timeout = 0.2 if expected.startswith("timeout") else 60
    for is_async in (False, True):
        try:
            if is_async:
                asyncio.run(AsyncCounter(*urls, timeout=timeout).add(1, idempotency_key=key))
            else:
                Counter(*urls, timeout=timeout).add(1, idempotency_key=key)
            actual = "success"
        except QuorateError as error:
            actual = f"{error.type} {error.applied}"
        assert actual == expected, (urls, key, is_async, actual)
