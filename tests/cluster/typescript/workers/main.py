# The amount of a charge says what to do; see ../workers.rs.

import sys
import time

from client import ChargesJobResult, ChargesPayload, JobAttempt, Payments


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


Payments(sys.argv[1]).work.charges(charge, concurrency=4)
