"""Reads all pages of a module in ../tasks/ through its generated client, and prints the milliseconds that this took.

The arguments are ADDRESS ORDER ROWS.
"""

import sys
import time

from customers import Customers


def count_rows(client: Customers, order: str) -> int:
    count = 0
    after: str | None = None
    while True:
        page = client.query.page(order=order, after=after)
        count += len(page["items"])
        after = page.get("next")
        if after is None:
            return count


def main(address: str, order: str, rows: str) -> None:
    client = Customers(f"http://{address}")
    # The first call opens the connection.
    client.query.score()
    started = time.perf_counter()
    count = count_rows(client, order)
    print(1000 * (time.perf_counter() - started))
    if count != int(rows):
        sys.exit(f"the pages have {count} rows")


main(*sys.argv[1:])
