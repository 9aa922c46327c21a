"""Checks that each entry point of the client for kv refuses wrong options. connections.rs starts it.

No server is needed, because nothing may be sent.
"""

import asyncio
import uuid
from collections.abc import Callable

from client import AsyncKv, Kv

NODE = "http://127.0.0.1:1"


def refuses(begin: Callable[[], object], message: str) -> None:
    try:
        result = begin()
        if asyncio.iscoroutine(result):
            asyncio.run(result)
    except TypeError as error:
        assert message in str(error), error
    else:
        raise AssertionError(f"no error with {message}")


for Client in (Kv, AsyncKv):
    refuses(lambda: Client([NODE, NODE]), "the address of a node must be a string, not list")
    refuses(lambda: Client(None), "the address of a node")
    refuses(lambda: Client(partitions=[NODE, None]), "the address of a node")
    refuses(lambda: Client(partitions=[[NODE, 7450]]), "the address of a node")
    refuses(lambda: Client(partitions={NODE}), "`partitions` must be a list")
    refuses(lambda: Client(NODE, token=b"secret"), "`token` must be a string or a function, not bytes")
    refuses(lambda: Client(NODE, timeout=float("nan")), "`timeout` must be a number, not nan")
    for name, value in [
        ("timeout", "5"),
        ("timeout", None),
        ("timeout", True),
        ("ordered", "false"),
        ("ca", True),
        ("server_name", b"node"),
        ("partition_urls", {2: NODE}),
        ("retries", 3),
    ]:
        refuses(lambda: Client(NODE, **{name: value}), name)

    kv = Client(NODE, timeout=1)
    for key in (7, 0, b"order-7", uuid.uuid4()):
        refuses(lambda: kv.delete(key="a", idempotency_key=key), "`idempotency_key` must be a string")
    refuses(lambda: kv.session("resize=v1"), "`capabilities` must be a dictionary")
    refuses(lambda: kv.session({"resize": None}), "the capability `resize` must be a string")
    # The module has no jobs, so call the method behind each generated worker.
    refuses(lambda: kv._work("mails", None, 1, has_result=False), "the handler must be a function")
    refuses(lambda: kv._work("mails", print, 1.5, has_result=False), "`concurrency` must be an integer")
    refuses(lambda: kv._work("mails", print, 1, "5", has_result=False), "`time_limit` must be a number")
