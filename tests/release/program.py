"""One version of the `actonce` command, as a test starts it in a subprocess."""

import os
import sys
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SOURCE_ROOTS = {"actonce_crdt": "crdt", "actonce_transports": "transports", "actonce": "runtime"}
"""The folder of a checkout that holds each package."""

LAUNCHER = """
import importlib, pathlib, sys

for package, root in {roots!r}.items():
    found = pathlib.Path(importlib.import_module(package).__file__).resolve()
    if not found.is_relative_to(root):
        sys.exit(f"{{package}} was imported from {{found}} instead of {{root}}")
sys.argv[0] = "actonce"
importlib.import_module("actonce.cli").main()
"""


@dataclass(frozen=True, slots=True)
class Program:
    """Use it as `subprocess.run([*program.command, "status"], env=program.environment())`."""

    source: Path
    """The folder that holds `crdt`, `transports` and `runtime`."""
    libraries: tuple[Path, ...] = ()
    """Folders with libraries that this version needs in place of the installed ones."""

    @property
    def roots(self):
        return {package: str(self.source.resolve() / folder) for package, folder in SOURCE_ROOTS.items()}

    @property
    def import_path(self):
        return [*self.roots.values(), *map(str, self.libraries)]

    @property
    def command(self):
        """Runs `actonce` with this interpreter. It exits with status 1 if a package comes from other source."""
        return [sys.executable, "-P", "-c", LAUNCHER.format(roots=self.roots)]

    def environment(self, **variables):
        """The caller's environment without its Actonce settings, with this source first on the import path."""
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("ACTONCE_", "KIT_"))}
        return inherited | {"PYTHONPATH": os.pathsep.join(self.import_path)} | variables


CURRENT = Program(source=ROOT)
