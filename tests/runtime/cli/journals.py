"""Runs `actonce journal`, and reads what it prints and what it leaves on disk."""

import json
from pathlib import Path
from typing import Any

from click.testing import CliRunner, Result

from actonce.cli.main import commands


def journal(*arguments: object) -> Result:
    return CliRunner().invoke(commands, ["journal", *map(str, arguments)])


def facts(*arguments: object) -> dict[str, Any]:
    result = journal(*arguments, "--json")
    assert result.exit_code in (0, 1), result.output
    found: dict[str, Any] = json.loads(result.stdout)
    return found


def refused(*arguments: object) -> str:
    """The one sentence with which a command ends that did nothing."""
    result = journal(*arguments)
    assert result.exit_code == 1, result.output
    assert result.stderr.startswith("actonce: ")
    assert result.stderr.count("\n") == 1, result.stderr
    return result.stderr


def tree(folder: Path) -> dict[str, bytes]:
    return {
        str(path.relative_to(folder)): path.read_bytes()
        for path in sorted(folder.rglob("*"))
        if path.is_file() and path.name not in ("lock", "journal.db-shm")  # who looks leaves traces in these
    }
