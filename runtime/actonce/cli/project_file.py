"""Edits how a user's pyproject.toml requires Actonce. The rest of its text stays as it is."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterable
from pathlib import Path

from actonce.cli.failure import Failure

_ACTONCE = re.compile(r"actonce(?![\w.-])(?:\s*\[(?P<extras>[^\]]*)\])?", re.IGNORECASE)


def add_extras(file: Path, extras: Iterable[str]) -> bool:
    """Add extras to the project's requirement of Actonce, if it has one. Returns whether the file has changed.

    Raises:
        Failure: the file cannot be written.
    """
    try:
        before = text = file.read_bytes().decode()
        requirements = [one for one in tomllib.loads(text)["project"]["dependencies"] if isinstance(one, str)]
    except OSError, ValueError, KeyError, TypeError:
        return False
    for requirement in requirements:
        if found := _ACTONCE.match(requirement):
            present = (found["extras"] or "").replace(",", " ").split()
            if missing := [extra for extra in dict.fromkeys(extras) if extra not in present]:
                extended = f"actonce[{','.join(present + missing)}]{requirement[found.end() :]}"
                text = _with_requirement(text, requirement, extended)
    if text != before:
        try:
            file.write_bytes(text.encode())
        except OSError as error:
            raise Failure(f"the extras cannot be added to {file}: {error.strerror}") from None
    return text != before


def _with_requirement(text: str, old: str, new: str) -> str:
    """Replace a string of `project.dependencies`. An equal one in a comment or in another table stays."""
    for found in re.finditer(rf"(?<=[\"']){re.escape(old)}(?=[\"'])", text):
        edited = text[: found.start()] + new + text[found.end() :]
        if new in tomllib.loads(edited)["project"]["dependencies"]:
            return edited
    return text
