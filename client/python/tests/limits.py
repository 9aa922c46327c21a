"""Checks that a client can send null, and the keys of a flattened map.

values.rs starts it with the URL of a node. The module `shop` returns each command as its response.
"""

import sys

from shop import Shop

shop = Shop(*sys.argv[1:])
assert shop.page(limit=None) == {"limit": None}
assert dict(shop.extra(id=1, extra={"colour": "red"})) == {"id": 1, "colour": "red"}
