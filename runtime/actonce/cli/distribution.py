"""The package metadata of the running Actonce, whether it is installed or runs from its source."""

from __future__ import annotations

import importlib.metadata
import re
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from email import message_from_string
from pathlib import Path
from typing import Any

import actonce
from actonce.cli.failure import Failure

_OF_AN_EXTRA = re.compile(r"(?P<library>[^;]+);\s*(?:(?P<marker>.+) and )?extra == ['\"](?P<extra>[\w.-]+)['\"]")
_OTHER_EXTRAS = re.compile(r"actonce\[(.+)\]")


@dataclass(frozen=True)
class Distribution:
    """What a wheel of Actonce says about it."""

    files: dict[str, str]
    """The texts of its `.dist-info` folder, by name, without those that describe a build or an installation."""
    direct_url: str | None = None
    """The installer's `direct_url.json`, which says where it came from."""

    def extras(self) -> list[str]:
        """The names of the extras."""
        return sorted(self._field("Provides-Extra"))

    def requirements(self, extras: tuple[str, ...]) -> Iterator[str]:
        """The libraries that Actonce needs with these extras, as pip takes them. Actonce itself is never among them."""
        for line in self._field("Requires-Dist"):
            found = _OF_AN_EXTRA.fullmatch(line)
            if found is None:
                yield line
            elif found["extra"] in extras:
                if others := _OTHER_EXTRAS.fullmatch(found["library"]):
                    yield from self.requirements(tuple(name.strip() for name in others[1].split(",")))
                else:
                    yield "; ".join(filter(None, (found["library"], found["marker"])))

    def _field(self, name: str) -> list[str]:
        return message_from_string(self.files["METADATA"]).get_all(name, [])


def own_distribution() -> Distribution:
    """A source folder is asked first, because the metadata of an editable installation does not follow its edits.

    Raises:
        Failure: the running code is neither in its source folder nor installed.
    """
    found = _from_source(Path(actonce.__file__).resolve().parent.parent.parent) or _from_installation()
    if found is None:
        raise Failure(
            f"Actonce {actonce.__version__} runs from {Path(actonce.__file__).parent} without its package metadata. "
            "Install it with pip, from its wheel file, git URL or source folder, and try again"
        )
    return found


def _from_installation() -> Distribution | None:
    for installed in importlib.metadata.distributions(name="actonce"):
        if installed.version == actonce.__version__:
            texts = {name: installed.read_text(name) for name in ("METADATA", "entry_points.txt", "licenses/LICENSE")}
            files = {name: text for name, text in texts.items() if text is not None}
            return Distribution(files, installed.read_text("direct_url.json"))
    return None


def _from_source(root: Path) -> Distribution | None:
    try:
        project = tomllib.loads((root / "pyproject.toml").read_text(encoding="utf-8")).get("project", {})
    except OSError, ValueError:
        return None
    if project.get("name") != "actonce":
        return None
    groups = {"console_scripts": project["scripts"], **project["entry-points"]}
    files = {"METADATA": "".join(f"{line}\n" for line in _metadata(project)), "entry_points.txt": ""}
    for group, entries in groups.items():
        files["entry_points.txt"] += f"[{group}]\n" + "".join(f"{name} = {value}\n" for name, value in entries.items())
    if (root / "LICENSE").is_file():
        files["licenses/LICENSE"] = (root / "LICENSE").read_text(encoding="utf-8")
    return Distribution(files)


def _metadata(project: dict[str, Any]) -> Iterator[str]:
    yield "Metadata-Version: 2.4"
    yield "Name: actonce"
    yield f"Version: {actonce.__version__}"
    yield f"Summary: {project['description']}"
    yield f"License-Expression: {project['license']}"
    yield f"Requires-Python: {project['requires-python']}"
    for requirement in project["dependencies"]:
        yield f"Requires-Dist: {requirement}"
    for extra, requirements in project["optional-dependencies"].items():
        yield f"Provides-Extra: {extra}"
        for requirement in requirements:
            library, _, marker = requirement.partition(";")
            condition = f"({marker.strip()}) and " if marker else ""
            yield f"Requires-Dist: {library}; {condition}extra == '{extra}'"
