"""Plain output of commands, which needs no tables or colours."""

from __future__ import annotations

import json
from collections.abc import Iterable

import click


def print_json(value: object) -> None:
    """One line of JSON on stdout."""
    click.echo(json.dumps(value, ensure_ascii=False))


def print_lines(lines: Iterable[str]) -> None:
    """Print lines without control characters other than tabs, because errors quote untrusted text."""
    for line in lines:
        click.echo("\t".join(map(cell, line.split("\t"))))


def cell(value: object) -> str:
    """One value on one line, without control characters."""
    if value is None:
        return "-"
    text = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
    return "".join(char if char.isprintable() else " " for char in text)
