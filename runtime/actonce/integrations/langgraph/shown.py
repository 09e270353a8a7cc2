"""Compares the value of an `interrupt` with the one that a person was shown."""

from __future__ import annotations

import dataclasses
import pickle
import re
import time  # noqa: TID251 - an interrupt's value may hold a reading of the real clock
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from typing import Any

from langchain_core.messages import BaseMessage

from actonce import same_but_for_clock

CLOCK_LAG_S = 60
"""How long before its `interrupt` a node may have read the clock."""
_TIMESTAMP = re.compile(r"(\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:\d\d)?|\b\d{10}\.\d+)")


def is_as_shown(value: Any, shown: Any, *, edits: list[Any], asked_s: float = 0) -> bool:
    """Whether the two differ at most in times that follow the clock, and in whole values that the app has written.

    Args:
        asked_s: the Unix time at which `shown` was passed to `interrupt`.
    """
    return _matches(value, shown, {_text(part) for edit in edits for part in _parts(edit)}, asked_s)


def _matches(value: Any, shown: Any, written: set[str], asked_s: float) -> bool:
    text = _text(value)
    if text in written:
        return True
    if isinstance(value, dict) and isinstance(shown, dict) and value.keys() == shown.keys():
        return all(_matches(value[key], shown[key], written, asked_s) for key in value)
    now_s = time.time()
    if same_but_for_clock(_plain(shown), _plain(value), elapsed_s=now_s - asked_s, now_s=now_s):
        return True
    new = _TIMESTAMP.split(text)
    old = _TIMESTAMP.split(_text(shown))
    times = zip(new[1::2], old[1::2], strict=True)
    return new[::2] == old[::2] and all(mine == theirs or _is_now(mine) for mine, theirs in times)


def _parts(value: Any) -> Iterator[Any]:
    yield value
    if isinstance(value, BaseMessage):
        value = [value.content, getattr(value, "tool_calls", ())]
    if isinstance(value, dict | list | tuple):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _parts(item)


def _is_now(timestamp: str) -> bool:
    """A time without a zone may be local or UTC."""
    try:
        moment = datetime.fromisoformat(timestamp) if ":" in timestamp else datetime.fromtimestamp(float(timestamp))
        readings = (moment.timestamp(), moment.replace(tzinfo=moment.tzinfo or UTC).timestamp())
    except ValueError, OverflowError:
        return False
    return any(0 <= time.time() - reading <= CLOCK_LAG_S for reading in readings)


def _text(value: Any) -> str:
    return repr(_plain(value))


def _plain(value: Any) -> Any:
    """Scalars in lists and tuples. They are the same in every process, whatever the order of sets and keys."""
    if value is None or isinstance(value, str | bytes | int | float):
        return value
    if isinstance(value, datetime):
        return value.isoformat()
    if isinstance(value, list | tuple):
        return [*map(_plain, value)]
    if isinstance(value, set | frozenset | Mapping):
        return (sorted(map(_plain, value.items() if isinstance(value, Mapping) else value), key=repr),)
    if isinstance(value, BaseMessage):  # its ids are random
        return _plain([value.content, [(call["name"], call["args"]) for call in getattr(value, "tool_calls", ())]])
    if dataclasses.is_dataclass(value):
        return type(value).__name__, _plain([getattr(value, field.name) for field in dataclasses.fields(value)])
    if hasattr(value, "model_dump"):
        return type(value).__name__, _plain(dict(value))
    return (pickle.dumps(value).hex(),)  # a `repr` may be shortened, or hold an address
