"""Samples the data folder and its free space on a thread of its own, because a network file system may block."""

from __future__ import annotations

import shutil
import threading  # noqa: TID251 - a network file system may block the thread that asks it
from collections.abc import Callable
from pathlib import Path

SAMPLE_S = 0.25


class DiskSpace:
    """The free space of one file system, until `close`."""

    def __init__(self, folder: Path, check_place: Callable[[], None]) -> None:
        """
        Args:
            check_place: called with each sample, to see whether the journal is still in the folder.
        """
        self._check_place = check_place
        self._folder = folder.absolute()
        self._closed = threading.Event()
        self.free_bytes = self._sample()
        """The last sample, or None if the file system does not tell."""
        threading.Thread(name="actonce-disk-space", target=self._run, daemon=True).start()

    def close(self) -> None:
        """Stop sampling. It does not wait for a sample that is blocked."""
        self._closed.set()

    def _run(self) -> None:
        while not self._closed.wait(SAMPLE_S):
            self._check_place()
            self.free_bytes = self._sample()

    def _sample(self) -> int | None:
        try:
            usage = shutil.disk_usage(self._folder)
        except OSError:
            return None
        return usage.free if usage.total else None  # some FUSE file systems report zeros
