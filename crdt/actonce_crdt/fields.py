"""Field validators, one for each kind of field. Each raises EntryInvalid with the field's name."""

import operator
import re
import struct
from collections.abc import Callable
from functools import lru_cache
from itertools import pairwise
from typing import Final, TypeAlias

from .errors import EntryInvalid
from .stamps import STAMP_MAX

KEY_BYTES_MAX: Final = 512
NAME_BYTES_MAX: Final = 64
COUNT_MAX: Final = (1 << 53) - 1
"""Largest epoch, incarnation, attempt and unix millisecond: exact also in readers that know only doubles."""

PRIORITY_MAX: Final = 1000
AFTER_MAX: Final = 64
"""Tasks that one task can wait for."""

ACTS: Final = frozenset({"propose", "promise", "offer", "accept", "active"})
STANCES: Final = frozenset({"pending", "agreed", "retired"})
CAUSES: Final = ("evicted", "removed", "retired")
"""Why a replica no longer votes, the most final last."""
VOTERS_MAX: Final = 64
"""Voters in one roster."""
AUTHORS_MAX: Final = 1_024
"""Replicas whose writes one write to memory can replace."""
MODES: Final = ("run", "drain", "pause", "stop", "halt")
"""The control modes of a target, the strictest last."""
REASON_CHARS_MAX: Final = 500
DOTS_MAX: Final = 1024
"""Authors of switches of one target."""
MARK_BYTES: Final = 16
"""Bytes of one task in `Floor.kept`: a hash of its id, and the stamp of its `Task` entry."""
HOWS: Final = frozenset(
    {"", "aside", "cancelled", "dropped", "erased", "interrupted", "late", "merged", "moved", "skipped"}
)
SETTLED: Final = frozenset({"sending", "open", "resend", "refused", "skipped", "posted", "resent", "found"})
"""States of an in-doubt effect: about to be resent; unknown; an operator requested a resend; certainly not performed;
given up; confirmed by an operator; performed by a resend; found at the sink.
"""

_NAME = re.compile(r"[a-z0-9][a-z0-9._-]*")

Check: TypeAlias = Callable[[str, object], None]


def name_is_valid(name: str) -> bool:
    """Whether `name` may name a replica: ``[a-z0-9][a-z0-9._-]*``, at most `NAME_BYTES_MAX` bytes."""
    return len(name) <= NAME_BYTES_MAX and short_name_is_valid(name)


@lru_cache(maxsize=4096)
def short_name_is_valid(name: str) -> bool:
    """The same, of a name that is not longer than that."""
    return _NAME.fullmatch(name) is not None


def name(field: str, value: object) -> None:
    if type(value) is not str or not name_is_valid(value):
        raise EntryInvalid(f"{field} must be a name such as node-1, of at most {NAME_BYTES_MAX} bytes")


def key(field: str, value: object) -> None:
    if type(value) is not str or not value:
        raise EntryInvalid(f"{field} must be a text that is not empty")
    # A character takes at most 4 bytes: most keys need no encoding to be measured.
    if len(value) > KEY_BYTES_MAX // 4 and len(value.encode(errors="surrogatepass")) > KEY_BYTES_MAX:
        raise EntryInvalid(f"{field} is longer than {KEY_BYTES_MAX} bytes")


def stamp(field: str, value: object) -> None:
    if type(value) is not int or not 0 <= value <= STAMP_MAX:
        raise EntryInvalid(f"{field} must be an integer from 0 to 2**63-1")


def count(field: str, value: object) -> None:
    if type(value) is not int or not 0 <= value <= COUNT_MAX:
        raise EntryInvalid(f"{field} must be an integer from 0 to 2**53-1")


def attempt(field: str, value: object) -> None:
    count(field, value)
    if value == 0:
        raise EntryInvalid(f"{field} counts from 1")


def flag(field: str, value: object) -> None:
    if type(value) is not bool:
        raise EntryInvalid(f"{field} must be true or false")


def blob(field: str, value: object) -> None:
    if type(value) is not bytes:
        raise EntryInvalid(f"{field} must be bytes")


def maybe_name(field: str, value: object) -> None:
    if value != "":
        name(field, value)


def maybe_key(field: str, value: object) -> None:
    if value != "":
        key(field, value)


def keys(field: str, value: object) -> None:
    if type(value) is not tuple or len(value) > AFTER_MAX:
        raise EntryInvalid(f"{field} must be an array of at most {AFTER_MAX} keys")
    for one in value:
        key(field, one)


def priority(field: str, value: object) -> None:
    if type(value) is not int or not -PRIORITY_MAX <= value <= PRIORITY_MAX:
        raise EntryInvalid(f"{field} must be an integer from {-PRIORITY_MAX} to {PRIORITY_MAX}")


def how(field: str, value: object) -> None:
    if type(value) is not str or value not in HOWS:
        raise EntryInvalid(f"{field} must be empty or one of {', '.join(sorted(HOWS - {''}))}")


def text(field: str, value: object) -> None:
    if type(value) is not str:
        raise EntryInvalid(f"{field} must be text")


def settled(field: str, value: object) -> None:
    if type(value) is not str or value not in SETTLED:
        raise EntryInvalid(f"{field} must be one of {', '.join(sorted(SETTLED))}")


def act(field: str, value: object) -> None:
    if type(value) is not str or value not in ACTS:
        raise EntryInvalid(f"{field} must be one of {', '.join(sorted(ACTS))}")


def stance(field: str, value: object) -> None:
    if type(value) is not str or value not in STANCES:
        raise EntryInvalid(f"{field} must be one of {', '.join(sorted(STANCES))}")


def cause(field: str, value: object) -> None:
    if type(value) is not str or value not in CAUSES:
        raise EntryInvalid(f"{field} must be one of {', '.join(CAUSES)}")


def ballot(field: str, value: object) -> None:
    if type(value) is not tuple or len(value) != 2:
        raise EntryInvalid(f"{field} must be a number and a name")
    count(field, value[0])
    if value != (0, ""):
        name(field, value[1])


def mode(field: str, value: object) -> None:
    if type(value) is not str or value not in MODES:
        raise EntryInvalid(f"{field} must be one of {', '.join(MODES)}")


def reason(field: str, value: object) -> None:
    if type(value) is not str or len(value) > REASON_CHARS_MAX:
        raise EntryInvalid(f"{field} must be text of at most {REASON_CHARS_MAX} characters")


def voters(field: str, value: object) -> None:
    _pairs(field, value, VOTERS_MAX, "a journal", key)


def dots(field: str, value: object) -> None:
    _pairs(field, value, DOTS_MAX, "a number", attempt)


def seen(field: str, value: object) -> None:
    if value != ():  # as for every new item of a list
        _pairs(field, value, AUTHORS_MAX, "a stamp", stamp)


def _pairs(field: str, value: object, limit: int, what: str, check: Check) -> None:
    """Pairs of a replica's name and something that passes `check`, one a name, sorted by it."""
    if type(value) is not tuple or len(value) > limit:
        raise EntryInvalid(f"{field} must be at most {limit} pairs of a name and {what}")
    for pair in value:
        if type(pair) is not tuple or len(pair) != 2:
            raise EntryInvalid(f"{field} must be pairs of a name and {what}")
        name(field, pair[0])
        check(field, pair[1])
    names = [pair[0] for pair in value]
    if names != sorted(set(names)):
        raise EntryInvalid(f"{field} must be sorted by name, and name nobody twice")


def bounds(field: str, value: object) -> None:
    if type(value) is not tuple or len(value) % 2:
        raise EntryInvalid(f"{field} must be the bounds of ranges")
    for bound in value:
        count(field, bound)
    if list(value) != sorted(set(value)):
        raise EntryInvalid(f"{field} must be ascending")


def increments(field: str, value: object) -> None:
    _rows(field, value, "a counter, a journal and four totals", (key, key, count, count, count, count))


def conditions(field: str, value: object) -> None:
    _rows(field, value, "a source, a name, a mark and two times", (key, maybe_key, stamp, count, count))


def stamped_keys(field: str, value: object) -> None:
    _rows(field, value, "a key and a stamp", (key, _followed_stamp))


def _followed_stamp(field: str, value: object) -> None:
    """A stamp that leaves room for the correction that follows it."""
    stamp(field, value)
    assert isinstance(value, int)
    stamp(field, value + 1)


def _rows(field: str, value: object, what: str, checks: tuple[Check, ...]) -> None:
    if type(value) is not tuple or any(type(row) is not tuple or len(row) != len(checks) for row in value):
        raise EntryInvalid(f"{field} must be rows of {what}")
    for row in value:
        for check, item in zip(checks, row, strict=True):
            check(field, item)


def marks(field: str, value: object) -> None:
    blob(field, value)
    assert isinstance(value, bytes)
    if len(value) % MARK_BYTES:
        raise EntryInvalid(f"{field} must be marks of {MARK_BYTES} bytes each")
    parts = split_marks(value)
    if any(map(operator.ge, parts, parts[1:], strict=False)):
        raise EntryInvalid(f"{field} must be sorted, and name nothing twice")


def split_marks(joined: bytes) -> list[bytes]:
    """The marks in a `kept` field."""
    return [mark for (mark,) in struct.iter_unpack(f"{MARK_BYTES}s", joined)]


def versions(field: str, value: object) -> None:
    if type(value) is not tuple or any(type(pair) is not tuple or len(pair) != 2 for pair in value):
        raise EntryInvalid(f"{field} must be pairs of a keeper and a number")
    for pair in value:
        key(field, pair[0])
        attempt(field, pair[1])
    if any(one[0] >= other[0] for one, other in pairwise(value)):
        raise EntryInvalid(f"{field} must be sorted by keeper, and name nobody twice")
