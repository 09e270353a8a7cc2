"""The files whose change makes `actonce dev` reload.

They are few, and are polled by path. That also sees a save by rename, and works on the shared folders of containers.
"""

from __future__ import annotations

import os
import time  # noqa: TID251 - waits until real files have stopped changing

Stamp = tuple[int, ...] | None
"""Differs after every save. None if there is no such file."""

QUIET_S = 0.08
"""How long the files must stay the same, so that a save in several writes, or of several files, is one reload."""


def stamp_of(file: str) -> Stamp:
    """The file's current stamp."""
    try:
        status = os.stat(file)
    except OSError:
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns


class WatchedFiles:
    """Compares files with the state in which they were read."""

    def __init__(self) -> None:
        self._stamps: dict[str, Stamp] = {}
        self._ignored: set[str] = set()
        self._changed: dict[str, Stamp] = {}
        self._quiet_at = 0.0

    def add(self, file: str, stamp: Stamp) -> None:
        """Watch a file, unless it is watched already."""
        self._stamps.setdefault(file, stamp)

    def ignore(self, file: str) -> None:
        """Never report this file."""
        self._ignored.add(os.path.realpath(file))

    def take_saved(self) -> list[str]:
        """The files that have changed and come to rest. Each change is returned once."""
        changed = {
            file: stamp
            for file, known in self._stamps.items()
            if (stamp := stamp_of(file)) != known and os.path.realpath(file) not in self._ignored
        }
        if changed != self._changed:
            self._changed = changed
            self._quiet_at = time.monotonic() + QUIET_S
            return []
        if time.monotonic() < self._quiet_at:
            return []
        self._stamps.update(changed)
        return list(changed)
