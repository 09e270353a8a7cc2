"""`actonce check --backup`: imports the backups to temporary folders, and notices which cells they cover."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import click

from actonce.cli.failure import Failure
from actonce.engine.engine import Engine
from actonce.facade.queries import Queries
from actonce.server.dry_run import FOLDER_PREFIX
from actonce.storage.sqlite.backup import import_journal


def import_backup(file: Path, *, agent: str, cleanup: ExitStack) -> Path:
    """Import a backup to a temporary folder, which `cleanup` removes. The file is read once, so it may be a pipe."""
    folder = Path(cleanup.enter_context(TemporaryDirectory(prefix=FOLDER_PREFIX)))
    made = import_journal(folder, file, agent=agent, replica=folder.name)
    if made.blobs_lost:
        _warn(f"{file} lacks {made.blobs_lost:,} of its large values: a task that needs one gets the verdict `hangs`")
    return folder


class CoveredCells:
    """The cells of the backups that were opened so far. A backup holds one cell, where --at reaches all of them."""

    def __init__(self, files: Sequence[Path]) -> None:
        self._has_several = len(files) > 1
        self._files_by_cell: dict[str, Path] = {}
        self._cells_in_layouts: set[str] = set()

    def add(self, file: Path, engine: Engine) -> None:
        """Note the cell of a backup, on the engine that has its data.

        Raises:
            Failure: another backup may hold the same tasks, which would then count twice.
        """
        slots = Queries(engine).cell().slots
        cure = "give one backup of a mesh, or one for each of its cells"
        if self._has_several and not slots.cell:
            raise Failure(f"{file} is a backup of a mesh without cells: {cure}")
        if slots.cell in self._files_by_cell:
            raise Failure(f"{self._files_by_cell[slots.cell]} and {file} are both of the cell {slots.cell!r}: {cure}")
        self._files_by_cell[slots.cell] = file
        if slots.layout is not None:
            self._cells_in_layouts.update(slots.layout.owners)

    def warn_of_others(self) -> None:
        """This is no error, since each cell may be checked on a machine of its own."""
        for cell in sorted(self._cells_in_layouts - self._files_by_cell.keys()):
            _warn(f"the cell {cell!r} was not checked: add its backup with another --backup")


def _warn(text: str) -> None:
    click.echo(f"actonce: warning: {text}", err=True)
