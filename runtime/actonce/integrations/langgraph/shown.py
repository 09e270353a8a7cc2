"""Compares the value of an `interrupt` with the one that a person was shown."""

from __future__ import annotations

import dataclasses
import pickle
import re
import time
from collections.abc import Mapping
from datetime import UTC, datetime
from difflib import SequenceMatcher
from typing import Any

from langchain_core.messages import BaseMessage

CLOCK_LAG_S = 60
"""How long before its `interrupt` a node may have read the clock."""
_TIMESTAMP = re.compile(r"(\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:\d\d)?|\b\d{10}\.\d+)")
_TOKEN = re.compile(r"\w+|\W")
_WORD = re.compile(r"\w+")


def is_as_shown(value: Any, shown: Any, *, edits: list[Any]) -> bool:
    """Whether the two differ at most in the current time, or in what the answer itself has written to the state."""
    new = _TIMESTAMP.split(_text(value))
    old = _TIMESTAMP.split(_text(shown))
    if new[::2] == old[::2]:
        return all(mine == theirs or _is_now(mine) for mine, theirs in zip(new[1::2], old[1::2], strict=True))
    return bool(edits) and _is_edited(_text(value), _text(shown), _words(_text(edits)))


def _is_edited(new: str, old: str, written: set[str]) -> bool:
    """Whether every difference consists of these words."""
    tokens = _TOKEN.findall(new)
    steps = SequenceMatcher(a=_TOKEN.findall(old), b=tokens).get_opcodes()
    differences = [_words(" ".join(tokens[start:end])) for kind, _, _, start, end in steps if kind != "equal"]
    return all(words and words <= written for words in differences)


def _is_now(timestamp: str) -> bool:
    """A time without a zone may be local or UTC."""
    try:
        moment = datetime.fromisoformat(timestamp) if ":" in timestamp else datetime.fromtimestamp(float(timestamp))
        readings = (moment.timestamp(), moment.replace(tzinfo=moment.tzinfo or UTC).timestamp())
    except (ValueError, OverflowError):
        return False
    return any(0 <= time.time() - reading <= CLOCK_LAG_S for reading in readings)


def _words(text: str) -> set[str]:
    return set(_WORD.findall(text))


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
