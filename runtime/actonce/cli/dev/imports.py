"""Finds out, inside a replica of `actonce dev`, which of the user's files the agent imports and writes."""

from __future__ import annotations

import importlib.util
import os
import site
import sys
import sysconfig
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import actonce
from actonce.cli.dev.files import stamp_of
from actonce.cli.dev.messages import Imported, Written

INSTALLED = tuple(os.path.join(folder, "") for folder in (*site.getsitepackages(), site.getusersitepackages()))
UNWATCHED = (
    *INSTALLED,
    os.path.join(sysconfig.get_path("stdlib"), ""),
    os.path.join(os.path.dirname(actonce.__file__), ""),
)


def installed_modules() -> list[str]:
    """The imported modules that come from site-packages."""
    namespaces = {name: _namespace(module) for name, module in sys.modules.copy().items()}
    return [name for name, namespace in namespaces.items() if str(namespace.get("__file__")).startswith(INSTALLED)]


def _namespace(module: object) -> Any:
    try:
        return object.__getattribute__(module, "__dict__")  # a plain look at a lazy module would import it
    except AttributeError:
        return {}


class ImportWatch:
    """An audit hook. Unlike `sys.modules`, it sees imports that fail, and sees each one before the file is read."""

    def __init__(self, report: Callable[[Imported | Written], None], env_file: str) -> None:
        self._report = report
        self._endings = (".py", os.path.basename(env_file)) if env_file else (".py",)
        self.has_imported = False

    def __call__(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event == "os.rename":
            self._writing(os.fsdecode(arguments[1]))
        elif event == "open" and not isinstance(arguments[0], int):
            file = os.fsdecode(arguments[0])
            if arguments[2] & (os.O_WRONLY | os.O_RDWR):
                self._writing(file)
            elif file.endswith(".pyc"):
                self._importing(file)

    def expect(self, module: str) -> None:
        """Watch the places at which a missing module may be created or installed."""
        for folder in sys.path:
            stem = os.path.abspath(os.path.join(folder, *module.split(".")))
            for file in (f"{stem}.py", os.path.join(stem, "__init__.py")):
                self._report(Imported(file, stamp_of(file)))

    def _writing(self, file: str) -> None:
        if file.endswith(self._endings):
            self._report(Written(os.path.abspath(file)))

    def _importing(self, cache: str) -> None:
        """Every import of a source file first tries to open its cached bytecode."""
        try:
            source = os.path.abspath(importlib.util.source_from_cache(cache))
        except ValueError:  # bytecode without a source
            return
        if not source.startswith(UNWATCHED):
            self.has_imported = True
            self._report(Imported(source, stamp_of(source)))
            with suppress(OSError):
                os.unlink(cache)  # Python would trust it after an edit that keeps the size, within the same second
