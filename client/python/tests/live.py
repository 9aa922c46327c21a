"""Checks live queries of the module kv, and clients that get their token from a function. live.rs starts it.

The arguments are the URL of a node, a token for it, and the URL of a server that never answers.
"""

import asyncio
import sys
import threading
from collections.abc import Callable
from typing import cast

from client import AsyncKv, Kv, QuorateError

url, token, stalled = sys.argv[1:]


def failure(call: Callable[[], object]) -> str:
    """Returns the type of the call's error and whether the call was applied, as in "timeout no"."""
    try:
        call()
    except QuorateError as error:
        return f"{error.type} {error.applied}"
    return "success"


def signed_out() -> str:
    raise RuntimeError("signed out")


# A live query follows changes, and another thread can close it.
kv = Kv(url, token=token)
live = kv.live.get(key="c")
assert next(live) is None
kv.set(key="c", value="1")
assert next(live) == "1"
threading.Timer(0.1, live.close).start()
assert list(live) == []

# After a timeout at the silent server, the same query goes on at the node.
late = Kv(stalled, url, token=token, timeout=3).live.get(key="c")
assert failure(lambda: next(late)) == "timeout no"
assert next(late) == "1"
late.close()

# A key of the wrong type is refused at the first read.
malformed = kv.live.get(key=cast("str", 5))
assert failure(lambda: next(malformed)) == "invalid-payload no"
malformed.close()

# If a token is refused, the client asks its function for another one, but only once for each call.
# So `set` uses the first two tokens and succeeds, and `delete` uses the next two and fails.
tokens = ["expired", token, "wrong", "wrong", token]
renewing = Kv(url, token=lambda: tokens.pop(0))
renewing.set(key="c", value="2")
assert failure(lambda: renewing.delete(key="c")) == "unauthorized no"
assert tokens == [token]
assert failure(lambda: Kv(url, token=signed_out).delete(key="c")) == "no-token no"


async def main() -> None:
    async def next_token() -> str:
        return tokens.pop() if len(tokens) > 1 else token

    # `tokens` still has the valid token. `next_token` takes from the end, so the expired one comes first.
    tokens.append("expired")
    answers = AsyncKv(url, token=next_token).live.get(key="c")
    assert await anext(answers) == "2"
    kv.delete(key="c")
    assert await anext(answers) is None
    await answers.aclose()


asyncio.run(main())
