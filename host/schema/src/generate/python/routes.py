# Chooses the partition of a call, and chooses again if that partition refuses the call. This file does
# no input or output.
#
# A command or query has a *partition key*: one of its fields, or the id of the user. The hash of that
# key decides which partition gets the call. Three refusals can lead to a different partition:
#
# - `wrong-place`: the place has been split (`partitions.py`).
# - The module's code `_WRONG_PARTITION`: a command was repeated at the staying half, but its key has
#   moved.
# - A *forward*: the key is an id from before a split, and its row has gone with its owner. The module
#   then names the owner's hash.

from __future__ import annotations

import urllib.parse
import uuid
from typing import Any

from .call import _Call
from .errors import QuorateError
from .link import _Link
from .partitions import _hash_of_key, _Partition
from .scopes import _Scope
from .shapes import _encode_payload
from .tokens import _user_of

#: The field path from the arguments to the partition key, or "user", by "command/NAME" or "query/NAME".
_KEY_PATHS: dict[str, list[str] | str] = {}
#: The module's error code for a key of a different partition.
_WRONG_PARTITION = 0xFFFF000E
#: Each split adds at most one forward to the way of a call. Many more would be a circle.
_FORWARDS_MAX = 16


class _Route:
    """The way of one call, live query or stream through the partitions."""

    #: The hash in the newest forward. It replaces that of the key.
    _forward_hash: int | None = None
    _forwards = 0

    def __init__(
        self, scope: _Scope, kind: str, path: str, content: object, applied: str = "no"
    ) -> None:
        """If `path` is empty, `content` is the whole command or query.

        Raises if the call has no partition. `applied` only goes into that error.
        """
        self.scope = scope
        self._name = _function_name(path, content)
        #: `None` for a function without a key.
        self._key_path = _KEY_PATHS.get(f"{kind}/{self._name}")
        #: The argument at `_key_path`. It is checked only if the client has several partitions.
        self._key: Any = None
        if isinstance(self._key_path, list):
            # A key such as a date is hashed in the form that it has in JSON.
            self._key = _encode_payload(content, kind + path)
            for field in self._key_path if path else [self._name, *self._key_path]:
                self._key = self._key.get(field) if isinstance(self._key, dict) else None
        #: The partition that was chosen last.
        self.partition = self._choose(None, applied)
        #: True if `partition` is only a guess, until `choose_again` gets the token.
        self.needs_user = self._key_path == "user" and scope.needs_key

    @property
    def _has_unchecked_key(self) -> bool:
        """True if the program has chosen the partition by a key that the module does not see."""
        return self._key_path is None and self.scope.key_hash is not None

    def command_call(self, path: str, content: object, key: str | None) -> _Call:
        call = self.scope.link_to(self.partition).command_call(path, content, key)
        # Such a command may move without asking the old cluster. If a proxy has repeated its request,
        # the new cluster can recognise it only by an idempotency key.
        if self._has_unchecked_key and not call.key:
            call.key = "quorate-" + uuid.uuid4().hex
        return self._own(call)

    def query_call(self, path: str, content: object) -> _Call:
        return self._own(self.scope.link_to(self.partition).query_call(path, content))

    def _own(self, call: _Call) -> _Call:
        call.place = self.partition.place
        call.route = self
        return call

    def choose_again(self, call: _Call) -> _Call:
        """Returns a call that has waited for its token, at the partition that is right for it now."""
        self.partition = self._choose(call.token, call.applied)
        return self._aim(call)

    def follow(self, error: QuorateError, token: str | None) -> None:
        """Chooses the partition to try after a query has ended with `error`. Raises if there is none.

        This also serves a command that has certainly had no effect.
        """
        previous = self.partition
        is_split = previous.learn_split(error)
        if self.scope.is_pinned:
            raise error
        if error._forward_hash is not None:
            if error._forward_hash != self._forward_hash:
                self._forwards += 1
            if self._forwards > _FORWARDS_MAX:
                raise error
            self._forward_hash = error._forward_hash
        elif not is_split and error.code != _WRONG_PARTITION:
            raise error
        chosen = self._choose(token, error.applied)
        if not is_split and chosen.link is previous.link:
            raise error
        self.partition = chosen

    def follow_with_stream(self, error: QuorateError, link: _Link) -> None:
        """Like `follow`, for the command of `stream`, which is sent once `link` has a session."""
        had_no_effect = not link.session or error._forward_hash is not None
        if not had_no_effect:
            raise error
        self.follow(error, None)

    def next_call(self, call: _Call, error: QuorateError) -> _Call:
        """Returns the call that continues after `call` has ended with `error`. Raises if none does.

        After a split, only the old cluster knows if a command has run. So the command is repeated
        there. It then gets its stored response, or the module refuses its key, and only that refusal
        lets it move.
        """
        previous = self.partition
        self.follow(error, call.token)
        is_refused_by_module = error.code is not None
        if call.is_command and not is_refused_by_module and self.partition.link is not call.link:
            if not self._has_unchecked_key:
                self.partition = previous.staying_part()
            elif call.has_uncertain_attempt:
                # The old cluster would not refuse this command, but run it on the wrong half.
                raise error
        return self._aim(call)

    def _aim(self, call: _Call) -> _Call:
        """Returns `call` with the chosen place, or a copy if that place has a different cluster."""
        link = self.scope.link_to(self.partition)
        return self._own(call if link is call.link else call.copy_for(link))

    def _choose(self, token: str | None, applied: str) -> _Partition:
        if self._forward_hash is not None:
            return self.scope.partition_of(self._forward_hash)
        if self._key_path is None or not self.scope.needs_key:
            return self.scope.only_partition(f"`{self._name or 'this call'}`", applied)
        if isinstance(self._key_path, str):
            # A sender who is not a user goes to the first partition, which refuses as a single
            # cluster would.
            user = _user_of(token or "")
            return self.scope.partition_of(_hash_of_key(user) if isinstance(user, str) else 0)
        if not isinstance(self._key, (str, int)):
            whole_path = ".".join([self._name, *self._key_path])
            message = f"the key `{whole_path}` must be a string or an integer"
            raise QuorateError("invalid-payload", message, applied)
        return self.scope.partition_of(_hash_of_key(self._key))


def _function_name(path: str, content: object) -> str:
    """Takes the name from the path, or else from a whole payload: `"name"` or `{"name": content}`."""
    if path:
        return urllib.parse.unquote(path[1:])
    name = next(iter(content), None) if isinstance(content, dict) else content
    return name if isinstance(name, str) else ""
