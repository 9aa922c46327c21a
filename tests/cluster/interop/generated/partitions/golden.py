# Checks that the generated client for Python sends each call to the partition of its key.
#
# The arguments are the URL of the fake server in ../partitions.rs, and the file of golden keys. Partition N is
# below the path `/pN/`. The server answers each call with that part of the path and the header `Quorate-Place`, as
# in "p2: 2 of 3".

import asyncio
import datetime
import json
import sys
from collections.abc import Callable
from pathlib import Path

from keys import AsyncKeys, Keys, QuorateError

url, file = sys.argv[1:]


def urls(count: int) -> list[str]:
    return [f"{url}/p{number}/" for number in range(1, count + 1)]


def failure(call: Callable[[], object]) -> str:
    """Returns the type of the error that a call raises, or "none"."""
    try:
        call()
    except QuorateError as error:
        return error.type
    except ValueError:
        return "ValueError"
    return "none"


# Each golden key has its partition for several numbers of partitions. An integer is routed like its digits.
for case in json.loads(Path(file).read_text()):
    key = case["key"]
    for count, partition in case["partitions"].items():
        keys = Keys(partitions=urls(int(count)))
        expected = f"p{partition}: {partition} of {count}"
        assert keys.query.text(to={"name": key}) == expected, key
        assert keys.partition_of(key).reset() == expected, key
        if key.removeprefix("-").isdecimal():
            assert keys.query.integer(int(key)) == expected, key
            query = AsyncKeys(partitions=urls(int(count))).query.integer(int(key))
            assert asyncio.run(query) == expected, key

# A time is routed like its microseconds.
keys = Keys(partitions=urls(64))
time = datetime.datetime.fromtimestamp(42, datetime.UTC)
assert keys.query.time(time) == keys.query.integer(42_000_000)

# Mistakes are refused: a call without a key, a partition that does not exist, and a wrong list of partitions.
assert failure(keys.reset) == failure(keys.session) == "partition-needed"
assert failure(lambda: keys.query.text(to=json.loads("{}"))) == "invalid-payload"
assert failure(lambda: keys.partition(0)) == "ValueError"
assert failure(lambda: Keys(partitions=urls(65))) == "ValueError"
assert failure(lambda: Keys(partitions=url)) == "ValueError"

# `partitions()` has a client for each partition. A client of a single cluster cannot choose partitions.
answers = [partition.reset() for partition in Keys(partitions=urls(2)).partitions()]
assert answers == ["p1: 1 of 2", "p2: 2 of 2"]
assert failure(Keys(url).partitions) == failure(keys.partition(2).partitions) == "ValueError"
assert failure(lambda: keys.partition(2).partition_of("a")) == "ValueError"
assert failure(lambda: keys.partition_of(json.loads("1.5"))) == "ValueError"

# A client without partitions sends no place.
assert Keys(f"{url}/alone").reset() == "alone: "
