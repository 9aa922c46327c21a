"""A program for the generated client of the module depot (../project/src/module.ts).

Each release keeps a copy, which must still work with later nodes and clients. The argument is the URL of a node of
`quorate dev`, which accepts the token `dev:ID` for a test user. The expected values are fixed in the module.
"""

import asyncio
import sys
import time

from depot import AsyncDepot, Depot, JobAttempt, NoParcelError, Parcel, PrintsJobResult, PrintsPayload, QuorateError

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

# A repeat gets the same response. A page holds one parcel, so the live query gets a `next` after the second parcel.
assert user.send_parcel(idempotency_key=owner) == user.send_parcel(idempotency_key=owner)
for page in user.live.parcels(owner=owner):
    parcel: Parcel = page["items"][0]
    assert parcel["large"][1] == 2**64 - 1 and parcel["size"] == "letter"
    assert parcel["due"].year == 2039 and parcel["due"].microsecond == 552_250
    if page["next"] is not None:
        break
    user.send_parcel()

job = client.query.job(asyncio.run(AsyncDepot(*sys.argv[1:]).deliver(3)))
assert job is not None and job["state"] == "waiting"
# Without a token, the caller is a visitor, who may use this public query.
assert Depot(*sys.argv[1:], token=lambda: None).query.stock(owner) == 0

# A session begins only with `requests()`, so this one has no deadline yet.
try:
    client.session().session_deadline()
    sys.exit("a deadline without a session")
except QuorateError as no_deadline:
    assert no_deadline.type == "no-session"


async def print_label(payload: PrintsPayload, attempt: JobAttempt) -> PrintsJobResult:
    assert len(attempt.key) == 32
    assert not (await attempt.async_deadline()).has_passed()
    return {"pages": payload["label"]}


async def main() -> None:
    routed = AsyncDepot(partitions=[sys.argv[1:]])
    own = routed.partition_of(owner)
    ids = await asyncio.gather(*(own.send_parcel() for _ in range(5)))
    assert ids == list(range(ids[0], ids[0] + 5)), "commands in the order of their calls"

    # `label` submits a job, and returns its id. Run a worker until that job is done.
    printing = await routed.label(shelf=owner)
    working = asyncio.create_task(routed.work.prints(print_label))
    async for is_printed in own.live.is_printed(printing):
        if is_printed:
            break
    working.cancel()
    await asyncio.wait([working])


asyncio.run(main())
