# Runs after real.ts, which has left 7 for alice in the first partition, and 5 for bob in the second.

import asyncio
import sys
from collections.abc import Callable

from bank import AsyncCounter as AsyncBank
from bank import Counter as Bank
from bank import QuorateError

urls = sys.argv[1:]
bank = Bank(partitions=urls)
live = bank.live.balance(account="bob")
assert next(live) == 5
assert bank.deposit(account="bob", amount=1) == 6
assert next(live) == 6
live.close()


async def with_asyncio() -> None:
    client = AsyncBank(partitions=urls)
    deposits = [client.deposit(account=account, amount=1) for account in ("alice", "bob")]
    assert await asyncio.gather(*deposits) == [8, 7]
    answers = client.live.balance(account="bob")
    assert await anext(answers) == 7
    await answers.aclose()


def is_refused(call: Callable[[], object]) -> bool:
    try:
        call()
    except QuorateError as error:
        return (error.type, error.applied) == ("wrong-place", "no")
    return False


def check_refusals(partitions: list[str]) -> None:
    wrong = Bank(partitions=partitions)
    assert is_refused(lambda: wrong.deposit(account="alice", amount=1))
    assert is_refused(wrong.partition(1).query.total)
    assert is_refused(lambda: next(wrong.partition(1).live.total()))
    assert is_refused(lambda: asyncio.run(AsyncBank(partitions=partitions).open(account="alice")))


asyncio.run(with_asyncio())
assert is_refused(Bank(*urls).query.total)
check_refusals(urls[:2])
check_refusals([urls[1], urls[0], urls[2]])
assert [it.query.total() for it in bank.partitions()] == [8, 7, 0]
