"""Checks the field `applied` of errors, which may be "no" only if the command has certainly not taken effect.

The arguments are the URLs of five servers in connections.rs: a closed port, a proxy that times out, a node that has
not applied this attempt, one that refuses the payload, and one that never answers.
"""

import asyncio
import sys

from client import AsyncCounter, Counter, QuorateError

closed, proxy, busy, refusing, silent = sys.argv[1:]
# A caller's own idempotency key may have been used before, and a proxy may have sent the request to another node.
# In both cases, even a refusal leaves the outcome unknown. The same holds for `busy`, whose answer is only about one
# attempt, and not about the whole command.
# Each case has the URLs of a client, its idempotency key, and the `type` and `applied` of the expected error.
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
