"""A program for the generated client of the module depot. Its arguments are the address of a node."""

import asyncio
import sys
import time

from depot import AsyncDepot, Depot, NoParcelError, Parcel, QuorateError

owner = f"py-{time.time()}"
client, user = Depot(*sys.argv[1:]), Depot(*sys.argv[1:], token=lambda: f"dev:{owner}")

try:
    user.query.parcels(owner=owner)
    sys.exit("no named error")
except NoParcelError as refusal:
    assert refusal.fields["owner"] == owner
try:
    user.deliver(1)
    sys.exit("a user has called a closed command")
except QuorateError as forbidden:
    assert (forbidden.type, forbidden.applied) == ("forbidden", "no")

assert user.send_parcel(idempotency_key=owner) == user.send_parcel(idempotency_key=owner)
for page in user.live.parcels(owner=owner):
    parcel: Parcel = page["items"][0]
    assert parcel["large"][1] == 2**64 - 1 and parcel["size"] == "letter"
    if page["next"] is not None:
        break
    user.send_parcel()

job = client.query.job(asyncio.run(AsyncDepot(*sys.argv[1:]).deliver(3)))
assert job is not None and job["state"] == "waiting"
