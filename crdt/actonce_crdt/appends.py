"""Short wire form of a single append, for a link from its author.

Most updates append a few small entries to the sender's own chain. A third of their bytes repeat the client id and the
chain's end, which the link already implies. This is not a second update format: the receiver restores the original
bytes and validates them like any other update.

append = varint(clock) varint(n) (74 varint(size) bytes){n} removals
"""

from collections.abc import Sequence
from typing import Final

from .errors import UpdateInvalid
from .wire import CLOCK_MAX, Cursor, Malformed, client_varint, varint

_ONE: Final = b"\1\1"
"""One chain, of one block."""
_VALUES: Final = b"\x88"
"""Values after an entry of the same chain."""
_NO_REMOVALS: Final = b"\0"


def shorten(update: bytes, client: int) -> bytes | None:
    """Strip the client id from a local update. Return None unless it is a single, non-first append by `client`.

    Removals that accompany the append, as in a compaction, are kept.
    """
    author = client_varint(client)
    head = _ONE + author
    if not update.startswith(head):
        return None
    cursor = Cursor(update)
    cursor.pos = len(head)
    clock = cursor.varint(CLOCK_MAX)
    after = _VALUES + author + varint(clock - 1) if clock else b""
    if not clock or not update.startswith(after, cursor.pos):
        return None
    return update[len(head) : cursor.pos] + update[cursor.pos + len(after) :]


def lengthen(append: bytes, client: int) -> bytes:
    """Invert `shorten` for the same client. Bytes that `shorten` did not produce yield an invalid update.

    Raises:
        UpdateInvalid: the bytes do not begin with a clock above 0.
    """
    cursor = Cursor(append)
    try:
        clock = cursor.varint(CLOCK_MAX)
    except IndexError, Malformed:
        clock = 0
    if not clock:
        raise UpdateInvalid("append: it does not begin with a clock above 0")
    author = client_varint(client)
    return b"".join(
        (_ONE, author, append[: cursor.pos], _VALUES, author, varint(clock - 1), append[cursor.pos :]),
    )


def end_clock(append: bytes) -> int:
    """Return the clock just after the last entry of an append that `shorten` has produced."""
    cursor = Cursor(append)
    first_clock = cursor.varint(CLOCK_MAX)
    return first_clock + cursor.varint(CLOCK_MAX)


def join(appends: Sequence[bytes]) -> bytes:
    """Return one append with the entries of several. They must follow each other in the chain, and remove nothing."""
    first_clock = 0
    count = 0
    bodies = []
    for append in appends:
        cursor = Cursor(append)
        clock = cursor.varint(CLOCK_MAX)
        first_clock = first_clock or clock
        assert clock == first_clock + count, "the appends do not follow each other"
        count += cursor.varint(CLOCK_MAX)
        bodies.append(append[cursor.pos : -len(_NO_REMOVALS)])
    return b"".join((varint(first_clock), varint(count), *bodies, _NO_REMOVALS))
