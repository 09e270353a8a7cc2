"""The attributes of a task: their limits, how they are read, and how the filter `where` compares them. Pure."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Mapping
from enum import Enum
from hashlib import blake2b
from typing import Any, Final, TypeAlias

from actonce.core.errors import PayloadInvalid, PayloadTooLarge
from actonce.core.naming import Key, as_text
lazy from actonce_crdt import Attributes, TaskState, unpack_value

ATTRIBUTES_MAX: Final = 32
NAME_CHARS_MAX: Final = 64
TEXT_BYTES_MAX: Final = 256
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")

AttributeValue: TypeAlias = Key | float | bool | None
"""Text, a number or a boolean. None removes an attribute. A UUID is stored as its text, as it is in a key."""


def check_attributes(given: object) -> dict[str, AttributeValue]:
    """Return the attributes as they are stored.

    Raises:
        PayloadInvalid: a name or a value has the wrong form.
        PayloadTooLarge: a limit is exceeded. The message names it.
    """
    if not isinstance(given, Mapping):
        raise PayloadInvalid(f"the attributes must be a dict, not {given!r:.80}")
    check_count(sum(value is not None for value in given.values()))
    return {_checked_name(name): _checked_value(name, value) for name, value in given.items()}


def check_count(count: int) -> None:
    """Raise `PayloadTooLarge` if a task may not have so many attributes."""
    if count > ATTRIBUTES_MAX:
        raise PayloadTooLarge(f"the task would have {count:,} attributes; the limit is {ATTRIBUTES_MAX} attributes")


def _checked_name(name: object) -> str:
    if not isinstance(name, str) or not _NAME.fullmatch(name):
        raise PayloadInvalid(
            f"{name!r:.80} cannot be the name of an attribute: use ASCII letters, digits and underscores, "
            "and do not begin with a digit"
        )
    if len(name) > NAME_CHARS_MAX:
        raise PayloadTooLarge(
            f"the name of attribute {name[:20]!r}... has {len(name):,} characters; "
            f"the limit is {NAME_CHARS_MAX} characters"
        )
    return str.__str__(name)


def _checked_value(name: str, value: object) -> AttributeValue:
    if isinstance(value, Enum):
        value = value.value
    if not isinstance(value, int):
        value = as_text(value)
    if value is None or isinstance(value, bool):
        return value
    if isinstance(value, str):
        return _checked_text(name, value)
    if isinstance(value, int):
        if not -(2**63) <= value < 2**63:
            raise PayloadTooLarge(
                f"attribute {name!r} has {value.bit_length():,} bits; the limit is 63 bits and a sign"
            )
        return int(value)
    if isinstance(value, float) and math.isfinite(value):
        return float(value)
    raise PayloadInvalid(f"attribute {name!r} cannot be {value!r:.80}: use text, a finite number, True, False or None")


def _checked_text(name: str, text: str) -> str:
    try:
        encoded = text.encode()
    except UnicodeEncodeError:
        raise PayloadInvalid(f"attribute {name!r} holds a lone surrogate, which is not valid text") from None
    if len(encoded) > TEXT_BYTES_MAX:
        raise PayloadTooLarge(f"attribute {name!r} has {len(encoded):,} bytes; the limit is {TEXT_BYTES_MAX} bytes")
    return encoded.decode()  # a plain `str`, also for a subclass


def values_in(entry: Attributes | None) -> dict[str, Any]:
    """The values of one entry, in which None marks a removal."""
    if entry is None:
        return {}
    values = unpack_value(entry.values)
    return values if isinstance(values, dict) else {}


def attributes_of(state: TaskState) -> dict[str, Any]:
    """The current attributes of a task: those of its submission, overlaid with those that its handler has set."""
    if state.submitted_attributes is None and state.attributes is None:
        return {}
    values = values_in(state.submitted_attributes) | values_in(state.attributes)
    return {name: value for name, value in values.items() if value is not None}


# Searching


def compared_text(value: AttributeValue) -> str:
    """The form in which values are compared. A URL and a command line have only text, so 7, 7.0 and "7" are equal."""
    if isinstance(value, str):
        return value
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    return json.dumps(value)


def check_where(where: object) -> dict[str, str]:
    """Return the `compared_text` of each wanted value.

    Raises:
        PayloadInvalid: the filter is empty or holds None. A variable that was never set must not select more tasks.
        PayloadTooLarge: no task could have these attributes.
    """
    wanted = check_attributes(where)
    if not wanted or None in wanted.values():
        raise PayloadInvalid(f"where={where!r:.80}: give at least one attribute, and a value for each")
    return {name: compared_text(value) for name, value in wanted.items()}


def has_attributes(state: TaskState, where: Mapping[str, str]) -> bool:
    """Whether the task has all the attributes of a filter from `check_where`."""
    current = attributes_of(state)
    return all(name in current and _is_found(current[name], text) for name, text in where.items())


def _is_found(value: AttributeValue, text: str) -> bool:
    """The text "40.0" finds itself and the number 40, but not the text "40", which may be another version or id."""
    return compared_text(value) == (text if isinstance(value, str) else _as_number(text))


def _as_number(text: str) -> str:
    """The `compared_text` of the float that our JSON writes as exactly this text, or else the text itself."""
    try:
        number = float(text)
    except ValueError:
        return text
    return compared_text(number) if json.dumps(number) == text else text


def searches_for(where: Mapping[str, str]) -> tuple[tuple[bytes, ...], ...]:
    """What to look up in the index for a filter from `check_where`. Each task that passes has all terms of one search.

    A text such as "40.0" needs two searches, one for itself and one for its number. Only the first such text is looked
    up, because each further one would double the searches.
    """
    plain = {name: text for name, text in where.items() if _as_number(text) == text}
    for name, text in where.items():
        if name not in plain:
            return search_terms(plain | {name: text}), search_terms(plain | {name: _as_number(text)})
    return (search_terms(plain),)


def search_terms(attributes: Mapping[str, AttributeValue]) -> tuple[bytes, ...]:
    """The terms under which the archive's index lists a task with these attributes, one for each.

    They are short digests, so two attributes may share a term. A search therefore checks each task that it finds.
    """
    pairs = (f"{name}={compared_text(value)}" for name, value in attributes.items())
    return tuple(blake2b(pair.encode(), digest_size=8).digest() for pair in pairs)
