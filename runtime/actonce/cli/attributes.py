"""Attributes as the command line reads and prints them: NAME=VALUE."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import click

from actonce.core.attributes import check_attributes
from actonce.core.errors import ActonceError

SUMMARY_CHARS_MAX = 100
_PLAIN_TEXT = re.compile(r'[^\s"]+')


def parse_attributes(ctx: click.Context, param: click.Parameter, pairs: tuple[str, ...]) -> dict[str, str] | None:
    """The callback of a repeatable option NAME=VALUE. Each value stays text, so that "007" keeps its zeros."""
    attributes: dict[str, str] = {}
    for pair in pairs:
        name, equals_sign, value = pair.partition("=")
        if not equals_sign:
            raise click.BadParameter(f"{pair!r:.80}: write NAME=VALUE, such as customer=acme")
        if name in attributes:
            raise click.BadParameter(f"{name!r:.80} is given twice, but an attribute has only one value")
        attributes[name] = value
    try:
        check_attributes(attributes)
    except ActonceError as error:
        raise click.BadParameter(str(error)) from None
    return attributes or None


def unquoted(pair: str) -> str:
    """Undo the quotes and escapes with which `attribute_texts` has printed a text. Any other pair stays as it is."""
    name, _, shown = pair.partition("=")
    if shown.startswith('"'):
        with suppress(ValueError):
            text = json.loads(shown)
            if _value_text(text) == shown:
                return f"{name}={text}"
    return pair


def attribute_summary(attributes: Mapping[str, Any]) -> str | None:
    """As many attributes as fit into a cell of a table, or None if there are none."""
    summary = " ".join(attribute_texts(attributes))
    if len(summary) > SUMMARY_CHARS_MAX:
        return f"{summary[:SUMMARY_CHARS_MAX]}... ({len(attributes)} in all)"
    return summary or None


def attribute_texts(attributes: Mapping[str, Any]) -> list[str]:
    """Each attribute as NAME=VALUE, in the order of the names."""
    return [f"{name}={_value_text(value)}" for name, value in sorted(attributes.items())]


def _value_text(value: object) -> str:
    """A text is quoted if it could pass for several attributes, or if it holds a character that would not be seen."""
    if isinstance(value, str) and value.isprintable() and _PLAIN_TEXT.fullmatch(value):
        return value
    if isinstance(value, float):
        return json.dumps(value or 0).removesuffix(".0")  # a replica of 0.9.0 finds 40.0 only as 40
    return visible_json(value)


def visible_json(value: object) -> str:
    """One line of JSON, in which each character that a terminal would obey or hide is written as an escape."""
    text = json.dumps(value, ensure_ascii=False)
    return "".join(char if char.isprintable() else json.dumps(char)[1:-1] for char in text)
