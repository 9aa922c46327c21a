# The workers in Python for ../workers.rs, which explains what each amount of a charge means.
#
# Usage: main.py URL [async]. `client.py` is generated from the module.

import asyncio
import sys
import time

from client import AsyncPayments, ChargesJobResult, ChargesPayload, JobAttempt, Payments


def charge(payload: ChargesPayload, job: JobAttempt) -> ChargesJobResult:
    """Handles a job in a thread."""
    amount = payload["amount"]
    print("began", amount, flush=True)
    if amount == 2 and job.attempt == 1:
        # Even this exception, which Python treats specially, is a failed attempt.
        raise StopIteration
    if amount == 3:
        job.give_up("declined")
    if amount == 4:
        time.sleep(4)
    return {"receipt": f"attempt {job.attempt}"}


async def charge_in_loop(payload: ChargesPayload, job: JobAttempt) -> ChargesJobResult:
    """Handles a job in the event loop. Only the amounts 5 and 6 come here."""
    print("began", payload["amount"], flush=True)
    # Neither an exit nor a cancellation may end the worker. Each is only a failed attempt.
    if payload["amount"] == 6 and job.attempt == 1:
        sys.exit(1)
    if payload["amount"] == 6:
        raise asyncio.CancelledError
    # This blocks the event loop for longer than the lease, the 3 s that a worker has for an attempt.
    time.sleep(4)
    return {"receipt": f"attempt {job.attempt}"}


if "async" in sys.argv:
    asyncio.run(AsyncPayments(sys.argv[1]).work.charges(charge_in_loop, concurrency=4))
else:
    Payments(sys.argv[1]).work.charges(charge, concurrency=4)
