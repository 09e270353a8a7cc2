"""The keys of the chats that a user token opens: `USER~CHECK~CHAT~NUMBER`. Pure.

USER holds no `~`, so no user's prefix begins another's. CHECK is a digest of USER, so that a key which a program has
chosen for itself is never taken for a user's. NUMBER is the first that puts the chat into the hash slot of the prefix.
They decide where data is stored, so they never change.
"""

from __future__ import annotations

from functools import lru_cache
from hashlib import blake2b
from itertools import count
from typing import Final
from urllib.parse import unquote

from actonce.core.cells import slot_of
from actonce.core.errors import PayloadInvalid
from actonce.core.naming import as_text, is_key_text

USER_BYTES_MAX: Final = 100
CHAT_BYTES_MAX: Final = 80
"""With the rest, both fit into a key."""
USER_ERASURE_S: Final = 300.0
"""How long it may take to begin the erasure of each of a user's chats."""


def user_prefix(user: object) -> str:
    """What the keys of a user's chats begin with. As a key of its own, it stands for the user.

    Raises:
        PayloadInvalid: it cannot name a user.
    """
    name = as_text(user)
    if is_key_text(name) and len((escaped := name.replace("%", "%25").replace("~", "%7E")).encode()) <= USER_BYTES_MAX:
        return f"{escaped}~{_check(escaped)}~"
    raise PayloadInvalid(
        f"user {user!r:.120}: a user is an integer, a UUID, or printable text of 1 to {USER_BYTES_MAX} bytes, "
        "in which % and ~ count three"
    )


@lru_cache(maxsize=4096)
def chat_key(kind: str, prefix: str, chat: str) -> str:
    """The key of the chat that the user with this prefix calls `chat`.

    Raises:
        PayloadInvalid: it cannot name a chat.
    """
    if not is_key_text(chat) or len(chat.encode()) > CHAT_BYTES_MAX:
        raise PayloadInvalid(f"chat {chat!r:.100}: the id of a chat is printable text of 1 to {CHAT_BYTES_MAX} bytes")
    slot = slot_of(f"{kind}/{prefix}")
    keys = (f"{prefix}{chat}~{number}" for number in count())
    return next(key for key in keys if slot_of.__wrapped__(f"{kind}/{key}") == slot)  # misses would empty its cache


def user_of(key: str) -> str | None:
    """The user whose chat has this key; None for any other key."""
    return unquote(key.partition("~")[0]) if _prefix_of(key) else None


def chat_of(key: str) -> str:
    """The id by which a user calls the chat with this key."""
    return key.split("~", 2)[2].rpartition("~")[0]


def owner_of(conversation: str) -> str:
    """`KIND/PREFIX` for the id of a user's chat, and for that itself; "" for any other conversation."""
    if "~" not in conversation:
        return ""
    kind, _, key = conversation.partition("/")
    prefix = _prefix_of(key)
    return prefix and f"{kind}/{prefix}"


def refuse_user_key(conversation: str) -> None:
    """For a key from outside the agent, which an end user may have chosen.

    Raises:
        PayloadInvalid: the conversation is a user's chat.
    """
    if owner_of(conversation):
        raise PayloadInvalid(f"{conversation!r} is a user's chat: send to it with a token of that user")


def _prefix_of(key: str) -> str:
    escaped = key.partition("~")[0]
    prefix = f"{escaped}~{_check(escaped)}~"
    return prefix if key.startswith(prefix) else ""


def _check(escaped: str) -> str:
    return blake2b(escaped.encode("utf-8", "surrogatepass"), digest_size=6, person=b"actonce user").hexdigest()
