# Follows a feed of the module: yields each event once and in order.
#
# The events come from ordinary queries, one page at a time, so a slow loop costs no memory. A live query
# for the position "now" says when there are new ones.

from __future__ import annotations

import contextlib
from collections import abc
from typing import Any

from .async_io import _AsyncLive
from .blocking_io import _Live


def _feed_events(
    content: abc.Mapping[str, Any],
    ask: abc.Callable[[abc.Mapping[str, Any]], Any],
    newest_pages: _Live[Any],
) -> abc.Generator[Any, None, None]:
    """`content` has the arguments of the feed's query, and `ask` returns the page for such arguments."""
    with contextlib.closing(newest_pages):
        for newest in newest_pages:
            while content.get("after") != newest["next"]:
                page = ask(content)
                yield from page["events"]
                # The pages have overtaken the live query.
                if page["next"] == content.get("after"):
                    break
                content = {**content, "after": page["next"]}


async def _async_feed_events(
    content: abc.Mapping[str, Any],
    ask: abc.Callable[[abc.Mapping[str, Any]], abc.Awaitable[Any]],
    newest_pages: _AsyncLive[Any],
) -> abc.AsyncGenerator[Any, None]:
    """Like `_feed_events`, with asyncio."""
    async with contextlib.aclosing(newest_pages):
        async for newest in newest_pages:
            while content.get("after") != newest["next"]:
                page = await ask(content)
                for event in page["events"]:
                    yield event
                if page["next"] == content.get("after"):
                    break
                content = {**content, "after": page["next"]}
