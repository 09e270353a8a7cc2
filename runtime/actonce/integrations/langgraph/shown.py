"""Compares the value of an `interrupt` with the one that a person was shown."""

from __future__ import annotations

import dataclasses
import pickle
import re
import time
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from typing import Any

from langchain_core.messages import BaseMessage

CLOCK_LAG_S = 60
"""How long before its `interrupt` a node may have read the clock."""
_TIMESTAMP = re.compile(r"(\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:\d\d)?|\b\d{10}\.\d+)")


def is_as_shown(value: Any, shown: Any, *, edits: list[Any]) -> bool:
    """Whether the two differ at most in the current time, and in whole values that the app has written since."""
    return _matches(value, shown, {_text(part) for edit in edits for part in _parts(edit)})


def _matches(value: Any, shown: Any, written: set[str]) -> bool:
    text = _text(value)
    if text in written:
        return True
    if isinstance(value, dict) and isinstance(shown, dict) and value.keys() == shown.keys():
        return all(_matches(value[key], shown[key], written) for key in value)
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
    except (ValueError, OverflowError):
        return False
    return any(0 <= time.time() - reading <= CLOCK_LAG_S for reading in readings)


def _text(value: Any) -> str:
    """The same in every process, whatever the order of sets and keys."""
    if value is None or isinstance(value, str | bytes | int | float):
        return repr(value)
    if isinstance(value, datetime):
        return value.isoformat()
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(_text, value))}]"
    if isinstance(value, set | frozenset):
        return f"{{{', '.join(sorted(map(_text, value)))}}}"
    if isinstance(value, Mapping):
        return f"{{{', '.join(sorted(map(_text, value.items())))}}}"
    if isinstance(value, BaseMessage):  # its ids are random
        return _text([value.content, [(call["name"], call["args"]) for call in getattr(value, "tool_calls", ())]])
    if dataclasses.is_dataclass(value):
        return type(value).__name__ + _text([getattr(value, field.name) for field in dataclasses.fields(value)])
    if hasattr(value, "model_dump"):
        return type(value).__name__ + _text(dict(value))
    return pickle.dumps(value).hex()  # a `repr` may be shortened, or hold an address
