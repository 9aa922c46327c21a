# The amount of a charge says what to do; see ../workers.rs.

import asyncio
import sys
import time

from client import AsyncPayments, ChargesJobResult, ChargesPayload, JobAttempt, Payments


def charge(payload: ChargesPayload, job: JobAttempt) -> ChargesJobResult:
    amount = payload["amount"]
    print("began", amount, flush=True)
    if amount == 2 and job.attempt == 1:
        raise StopIteration
    if amount == 3:
        job.give_up("declined")
    if amount == 4:
        time.sleep(4)
    return {"receipt": f"attempt {job.attempt}"}


async def charge_in_loop(payload: ChargesPayload, job: JobAttempt) -> ChargesJobResult:
    print("began", payload["amount"], flush=True)
    if payload["amount"] == 6 and job.attempt == 1:
        sys.exit(1)
    if payload["amount"] == 6:
        raise asyncio.CancelledError
    time.sleep(4)
    return {"receipt": f"attempt {job.attempt}"}


if "async" in sys.argv:
    asyncio.run(AsyncPayments(sys.argv[1]).work.charges(charge_in_loop, concurrency=4))
else:
    Payments(sys.argv[1]).work.charges(charge, concurrency=4)
