"""Checks the client of `shop` without `--exact`: null and flattened keys can be sent."""

import sys

from shop import Shop

shop = Shop(*sys.argv[1:])
assert shop.page(limit=None) == {"limit": None}
assert dict(shop.extra(id=1, extra={"colour": "red"})) == {"id": 1, "colour": "red"}
