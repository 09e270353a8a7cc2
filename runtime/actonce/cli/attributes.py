"""Attributes as the command line reads and prints them: NAME=VALUE."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any

_PLAIN_TEXT = re.compile(r'[^\s"]+')


def attribute_texts(attributes: Mapping[str, Any]) -> list[str]:
    """Each attribute as NAME=VALUE, in the order of the names."""
    return [f"{name}={_value_text(value)}" for name, value in sorted(attributes.items())]


def _value_text(value: object) -> str:
    """A text is quoted if it could pass for several attributes, or if it holds a character that would not be seen."""
    if isinstance(value, str) and value.isprintable() and _PLAIN_TEXT.fullmatch(value):
        return value
    return visible_json(value)


def visible_json(value: object) -> str:
    """One line of JSON, in which each character that a terminal would obey or hide is written as an escape."""
    text = json.dumps(value, ensure_ascii=False)
    return "".join(char if char.isprintable() else json.dumps(char)[1:-1] for char in text)
