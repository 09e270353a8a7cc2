"""The stored names of calls and of their replies. Pure.

A call is a signal, and so is its reply, which has the id of its call. So both are replicated, archived and erased as
signals are. Their names begin with a control character, which the name of a user's signal cannot contain.
"""

from __future__ import annotations

from typing import Final

AWAITS_CALL: Final = "call"
"""The type of a wait for a call."""
AWAITS_ANY: Final = "first"
"""The type of a `ctx.first` as a whole, which any new signal or call wakes. Reports show only its parts."""

CALL: Final = "\x01"
ANSWER: Final = "\x02"
REFUSAL: Final = "\x03"
CLOSURE: Final = "\x04"
"""Records that the caller was told that the task had ended without an answer."""
REPLIES: Final = (ANSWER, REFUSAL, CLOSURE)

FROM_HANDLER: Final = ">"
"""Begins the id of a signal that a handler has sent without a key."""
GENERATED: Final = "auto~"
"""Begins the request id that a client or a replica gives to a signal without a key."""

_MEANINGS: Final = {
    CALL: "call",
    ANSWER: "the answer to call",
    REFUSAL: "the refusal of call",
    CLOSURE: "the closure of call",
}


def is_plain_signal(stored_name: str) -> bool:
    """Whether it is neither a call nor a reply."""
    return stored_name[:1] not in _MEANINGS


def is_request_id(key: object) -> bool:
    """Whether a key is a generated request id. An error names that as the key with which to repeat its signal."""
    return isinstance(key, str) and key.startswith(GENERATED)


def sender_key(signal_id: str) -> str:
    """Return the key that the sender of a keyed signal gave.

    The id of such a signal is "=" and the key. One "+" comes first for each earlier signal with that key that is void.
    """
    return signal_id.partition("=")[2]


def describe(stored_name: str) -> str:
    """Name it for a person, as in "signal 'paid'" or "the answer to call 'add'"."""
    if is_plain_signal(stored_name):
        return f"signal {stored_name!r}"
    return f"{_MEANINGS[stored_name[0]]} {stored_name[1:]!r}"
