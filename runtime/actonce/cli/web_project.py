"""The files that `actonce init --web` writes. Their templates are in starter/."""

from __future__ import annotations

import re
from collections.abc import Iterator
from importlib.resources import files
from importlib.resources.abc import Traversable
from pathlib import Path

from actonce.cli.failure import Failure
from actonce.cli.vendoring import vendored

HIDDEN_PREFIX = "dot_"
"""Stands for a leading dot, so that a template such as .gitignore has no effect where it lies."""
NOT_TEMPLATES = ("__pycache__", "node_modules", "dist")
BROWSER_MODULE = "web/src/actonce-chat.js"
_WHEEL = re.compile(r"vendor/actonce-[\w.+!-]+\.whl")
_ORIGIN = re.compile(r"(?<=# This wheel was packed from )[^\r\n]*")


def project_files() -> dict[str, str | bytes]:
    """The content of each file, by its path in the project.

    Raises:
        Failure: Actonce cannot be packed for the project.
    """
    project: dict[str, str | bytes] = dict(_templates(files("actonce.cli") / "starter", ""))
    project[BROWSER_MODULE] = _browser_module()
    wheel = vendored()
    project[wheel.path] = wheel.content
    template = str(project.pop("pyproject.toml.in"))
    project["pyproject.toml"] = template.replace("__WHEEL__", wheel.path).replace("__ORIGIN__", wheel.origin)
    return project


def upgrade_project(folder: Path) -> list[Path]:
    """Put the running Actonce into a web project, in place of its own. Returns the files that were written.

    Raises:
        Failure: the folder holds no such project, or a file cannot be written. A repeat then finishes the upgrade.
    """
    settings = folder / "pyproject.toml"
    try:
        text = settings.read_bytes().decode(errors="surrogateescape") if settings.is_file() else ""
        replaced = set(_WHEEL.findall(text))
        if not replaced:
            raise Failure(f"{settings} names no wheel in vendor/: give a folder that `actonce init --web` wrote")
        wheel = vendored()
        contents = {folder / wheel.path: wheel.content}
        if (folder / BROWSER_MODULE).exists():  # a team may have a page of its own
            contents[folder / BROWSER_MODULE] = _browser_module()
        text = _ORIGIN.sub(lambda _: f"{wheel.origin}.", _WHEEL.sub(wheel.path, text))
        contents[settings] = text.encode(errors="surrogateescape")
        (folder / wheel.path).parent.mkdir(exist_ok=True)
        for file, content in contents.items():
            file.write_bytes(content)
        for path in replaced - {wheel.path}:
            (folder / path).unlink(missing_ok=True)
    except OSError as error:
        raise Failure(f"{error.filename or folder} cannot be upgraded: {error.strerror}") from None
    return list(contents)


def _browser_module() -> bytes:
    return (files("actonce.server") / "browser" / "actonce-chat.js").read_bytes()


def _templates(folder: Traversable, path: str) -> Iterator[tuple[str, str]]:
    for entry in sorted(folder.iterdir(), key=lambda entry: entry.name):
        if entry.name in NOT_TEMPLATES or entry.name.startswith("."):
            continue
        name = f".{entry.name.removeprefix(HIDDEN_PREFIX)}" if entry.name.startswith(HIDDEN_PREFIX) else entry.name
        if entry.is_dir():
            yield from _templates(entry, f"{path}{name}/")
        else:
            yield path + name, entry.read_text(encoding="utf-8")
