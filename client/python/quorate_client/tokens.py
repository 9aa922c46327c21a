# Tells which user a token names.
#
# A program can have a function that returns the token of the user who is signed in. That user can
# change while a command is being repeated.
#
# A command runs as the user who made it, or not at all. So it keeps its first token in all attempts.
# If a node refuses that token, the command takes a new token only if it names the same user.

from __future__ import annotations

import base64 as _base64
import builtins as _builtins
import json
import urllib.parse


def _may_replace(refused: str, token: str, *, is_first_attempt: bool) -> bool:
    """Tells if a command may continue with a new token, after its old one was refused.

    `is_first_attempt` is true if the command's first attempt was the refused one. Only then may a
    token that names no user be replaced, such as that of a visitor who has not signed in. Later,
    somebody else may have signed in.
    """
    user = _user_of(refused)
    if user is None:
        return is_first_attempt or token == refused
    return _user_of(token) == user


def _sender_of(token: str) -> str:
    """Returns a name that all tokens of one user have. All secrets of clients count as one sender."""
    user = _user_of(token)
    if user is not None:
        return f"user {user}"
    return "visitor" if token == "visitor" else "client"


def _user_of(token: str) -> object:
    """Returns the subject of a JWT, or the name in a test user's token "dev:NAME?CLAIMS".

    This does not verify the token. The node does that.
    """
    if token.startswith("dev:"):
        name, _, _ = token.removeprefix("dev:").partition("?")
        return urllib.parse.unquote(name)
    try:
        encoded_claims = token.split(".")[1]
        # A JWT leaves out the padding, and the decoder ignores excess padding.
        claims = json.loads(_base64.urlsafe_b64decode(encoded_claims + "=="))
        return claims["sub"]
    except (ValueError, _builtins.LookupError, _builtins.TypeError):
        return None
