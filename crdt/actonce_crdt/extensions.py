"""How later releases add entries, and what a reader can still tell about an entry that it cannot decode.

An existing entry type never gains a field, because the canonical bytes break ties in every join. An addition is a new
type derived from `Extension`. A reader that does not know the type keeps the entry byte for byte, and learns from its
header which task it belongs to and whether that task may run without it.
"""

from dataclasses import dataclass
from typing import Final

from .entries import EffectRecord, Intent, Record, Step, TaskRecord, Unknown
from .facts import Fact
from .fields import KEY_BYTES_MAX
from .history.entries import Proposal, Seal
from .memory.entries import Written
from .packing import unpack_tuple
from .waits.entries import Signal


@dataclass(frozen=True, slots=True)
class Header:
    """What is legible of an entry that does not decode. `code` and `author` are "" if they are not."""

    code: str
    author: str
    tasks: tuple[str, ...]
    """The ids of the tasks that it may belong to."""
    required: bool
    """Whether ignoring it could be wrong. Only an `Extension` can say no."""


def _codes(*types: type[Fact]) -> frozenset[object]:
    return frozenset(kind.__struct_config__.tag for kind in types)


_KNOWN: Final = _codes(*(kind for kind in Record.__args__ if kind is not Unknown))
_KEYED_BY_TASK: Final = _codes(*TaskRecord.__args__, Written, Seal)
_KEYED_BY_EFFECT: Final = _codes(*EffectRecord.__args__)
_TASK_IN_FIRST_FIELD: Final = _codes(Intent, Step, Signal, Proposal)


def read_header(data: bytes) -> Header:
    """The header of an entry that `decode` refuses or returns as `Unknown`. Never raises."""
    try:
        values = unpack_tuple(data)
    except ValueError:
        values = None
    match values:
        case (str(code), str(key), _, str(author), str(task), bool(required), *_) if code not in _KNOWN:
            return Header(code=code, author=author, tasks=(task,) if task else (), required=required)
        case (str(code), _, _, str(author), str(task), *_) if code in _TASK_IN_FIRST_FIELD:
            return Header(code=code, author=author, tasks=(task,), required=True)
        case (str(code), str(key), _, str(author), *_):
            return Header(code=code, author=author, tasks=_tasks_of_key(code, key), required=True)
    return Header(code="", author="", tasks=(), required=True)


def _tasks_of_key(code: str, key: str) -> tuple[str, ...]:
    if code in _KEYED_BY_EFFECT:  # the key is "task/name", and both parts may hold slashes
        return tuple(key[:index] for index, char in enumerate(key[:KEY_BYTES_MAX]) if char == "/")
    return (key,) if code in _KEYED_BY_TASK or code not in _KNOWN else ()
