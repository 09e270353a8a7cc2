"""Journal maintenance: check, repair, export and import for a stopped replica, and backup for a running one.

Each function takes the folder of a journal and returns facts as a JSON-like dictionary.
"""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path
from typing import Any

from actonce.core.errors import ConfigError, JournalDamaged, JournalInUse, JournalUnreadable
from actonce.core.journal import UPDATE, Recovered
from actonce.core.naming import check_name
from actonce.storage.sqlite import backup as backup_file
from actonce.storage.sqlite import high_water_mark, quarantine
from actonce.storage.sqlite import store as journal_store
from actonce.storage.sqlite.backup import Export
from actonce.storage.sqlite.journal import failed, take_lock
from actonce.storage.sqlite.salvage import salvage
from actonce.storage.sqlite.store import FILE_NAME, log_of
from actonce_crdt import CrdtError

Facts = dict[str, Any]


@contextmanager
def held(folder: Path, *, new: bool = False) -> Iterator[None]:
    """Hold the lock of the journal in `folder`, so that no replica runs on it meanwhile.

    Raises:
        JournalInUse, JournalUnreadable
    """
    if not new:
        _require_journal(folder)
    try:
        lock = take_lock(folder)
    except JournalInUse:
        raise JournalInUse(
            f"the journal in {folder} is in use by a running replica: stop it first, or use `actonce journal backup`"
        ) from None
    try:
        yield
    except (sqlite3.Error, OSError) as error:
        raise failed(folder, error) from None
    finally:
        os.close(lock)


def check(folder: Path) -> Facts:
    """Whether the journal is as it was written. Changes nothing, but for what a crash left to be finished.

    Raises:
        JournalError: there is none, or it cannot be read by this version.
    """
    with held(folder):
        return _check(folder)


def _check(folder: Path) -> Facts:
    quarantine.finish(folder)
    kept = sorted(str(path) for path in folder.glob("damaged-*"))
    path = folder / FILE_NAME
    files = [file for file in (path, log_of(path)) if file.exists()]
    facts: Facts = {"data": str(folder), "damage": "", "lost": "", "set_aside": kept}
    facts["bytes"] = sum(file.stat().st_size for file in files)
    left = salvage(folder)
    names = {name: left.identity.get(name, "") for name in ("agent", "replica")}
    facts |= names | {"journal": left.journal, "rows": len(left.verdict.rows)}
    facts["updates"] = sum(row.kind == UPDATE for row in left.verdict.rows)
    try:
        recovered = _read(folder, names)
    except JournalDamaged as error:
        return facts | {"damage": error.what, "lost": left.verdict.lost}
    try:
        document = backup_file.make_document(recovered.updates)
    except CrdtError as error:
        return facts | {"damage": f"it holds an update that is not valid: {error}"}
    return facts | {"entries": document.entry_count, "digest": document.digest.hex()}


def _require_journal(folder: Path) -> None:
    files = (FILE_NAME, log_of(Path(FILE_NAME)).name, high_water_mark.FILE_NAME, quarantine.REPLACING)
    try:
        found = os.listdir(folder)
    except PermissionError as error:
        raise JournalUnreadable(f"{folder} cannot be read: {error.strerror}") from None
    except OSError:
        found = []
    if not any(name in found for name in files):
        raise JournalUnreadable(f"there is no journal in {folder}: name the folder that `actonce run` used with --data")


def _file(folder: Path) -> Path:
    path = folder / FILE_NAME
    if not os.path.lexists(path):
        raise journal_store.damaged(path, "it is gone, and what is left beside it says that it was there")
    return path


def _read(folder: Path, names: dict[str, str]) -> Recovered:
    recovered, _ = journal_store.read(_file(folder), agent=names["agent"], replica=names["replica"])
    return recovered


def repair(folder: Path, *, agent: str | None = None, replica: str | None = None, alone: bool = False) -> Facts:
    """Replace a damaged journal. An intact one is replaced only with `alone`, and only if it waits for a peer.

    Args:
        agent, replica: names, where damage hides them.
        alone: see `quarantine.quarantine`.

    Raises:
        ConfigError: the names are hidden, and were not given.
        JournalError: there is none, it cannot be read by this version, or it is another one's than was named.
    """
    with held(folder):
        found = _check(folder)
        if alone and not found["damage"] and _waits_for_peer(folder, found):
            found["damage"] = "it waits for a replica that remembers"
        if not found["damage"]:
            return found
        names = {"agent": agent or found["agent"], "replica": replica or found["replica"]}
        if not all(names.values()):
            raise ConfigError(f"damage hides whose journal {folder} is: say so with --agent NAME and --name NAME")
        for what, name in names.items():
            check_name(f"the {what}", name)
        made = quarantine.quarantine(folder, found["damage"], **names, alone=alone)
    facts = {"data": str(folder), "damage": made.damage, "lost": made.lost, **names, "journal": made.journal}
    return facts | {
        "replaces": found["journal"],
        "updates": made.kept,
        "aside": str(made.quarantine_path),
        "alone": alone,
    }


def _waits_for_peer(folder: Path, names: dict[str, str]) -> bool:
    """Whether a replica on this journal must catch up with a peer before it acts, as after an earlier repair."""
    recovered = _read(folder, names)
    return recovered.view is None and not recovered.new


def export(folder: Path, file: Path) -> Facts:
    """Write the document of a stopped replica into `file`.

    Raises:
        JournalError: there is no journal, it is damaged, or a replica runs on it.
        ConfigError: the file is there, or cannot be written.
    """
    with held(folder):
        quarantine.finish(folder)
        content = backup_file.read_stopped(_file(folder))
    return _facts(folder, file, backup_file.write_export(file, *content))


def backup(folder: Path, file: Path) -> Facts:
    """The same, whether a replica runs on the journal or not."""
    try:
        return export(folder, file)
    except JournalInUse:
        return _facts(folder, file, backup_file.write_export(file, *backup_file.read_live(folder)))


def import_(folder: Path, file: Path, *, agent: str, replica: str, renew: bool = False) -> Facts:
    """Make a journal from `file` in a folder that has none. `renew`: without the client ids of the past.

    Raises:
        ConfigError, ExportRefused, JournalError: nothing changed, unless the message says that a start goes on.
    """
    check_name("a replica", replica)
    check_name("an agent", agent)
    backup_file.read_export(file)  # before any folder is made
    with held(folder, new=True):
        quarantine.finish(folder)  # of an import that was killed, too
        made = backup_file.import_journal(folder, file, agent=agent, replica=replica, renew=renew)
    return _facts(folder, file, made) | {"replica": replica}


def _facts(folder: Path, file: Path, made: Export) -> Facts:
    return {"data": str(folder), "file": str(file), **asdict(made)}
