# The users that tokens name.
#
# A command runs as the user who made it, or not at all. So it keeps its first token in all
# attempts. If a node refuses this token, the command takes a new one only of the same user.

from __future__ import annotations

import base64 as _base64
import builtins as _builtins
import json


def _may_replace(refused: str, token: str, *, is_first_attempt: bool) -> bool:
    """Tells if a command may go on with a new token.

    A token that names no user, such as that of a visitor, is replaced only at the first attempt.
    Later, somebody else may have signed in.
    """
    user = _user_of(refused)
    if user is None:
        return is_first_attempt or token == refused
    return _user_of(token) == user


def _user_of(token: str) -> object:
    """Returns the subject of a JWT, or the name of a test user. The node checks the token."""
    if token.startswith("dev:"):
        return token.removeprefix("dev:").partition("?")[0]
    try:
        return json.loads(_base64.urlsafe_b64decode(token.split(".")[1] + "=="))["sub"]
    except (ValueError, _builtins.LookupError, _builtins.TypeError):
        return None
