# Checks that each result and each named error has its own type in the generated clients. values.rs starts it.
#
# The argument is the URL of a node with bank.wat, which answers each query with 5, and refuses each command with the
# error `too-low`. `second` is another client of the same module.
#
# The error has the fields `{"available":7,"account":["ann",1]}`. A client turns that array into a tuple.

import asyncio
import copy
import pickle
import sys
from typing import assert_type

import bank
import second

client = bank.Bank(*sys.argv[1:])
assert assert_type(client.query.balance(), int) == 5
try:
    client.withdraw()
    raise AssertionError("the module refuses each command")
except bank.BankTimeoutError:
    # The class of a different error must not match.
    raise
except bank.TooLowError as error:
    assert assert_type(error.fields["available"], int) == 7
    assert assert_type(error.fields["account"], tuple[str, int]) == ("ann", 1)
    assert isinstance(error, bank.QuorateError) and error.code == 1
    # A process pool pickles the errors of its tasks.
    for original in (error, bank.QuorateError("timeout", "no answer", "unknown")):
        for clone in (pickle.loads(pickle.dumps(original)), copy.copy(original), copy.deepcopy(original)):
            assert type(clone) is type(original)
            assert clone.args == original.args
            assert vars(clone) == vars(original)

try:
    asyncio.run(second.AsyncBank(*sys.argv[1:]).withdraw())
    raise AssertionError("the module refuses each command")
except second.TooLowError as other:
    assert other.fields == {"available": 7, "account": ("ann", 1)}

# The module's command keeps its name, and the client's own method gives way.
client.close_session_()
try:
    client.close_session()
    raise AssertionError("the module refuses each command")
except bank.TooLowError:
    pass
