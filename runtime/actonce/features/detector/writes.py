"""Counts the writes of one call of an effect's function, from the events of a profile function.

A write is a mail, an HTTP request that is no read, a transaction of sqlite3, or the changes on a connection of psycopg.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from types import FrameType
from typing import Any

from actonce.features.detector.places import Place, places_from
from actonce.features.detector.uses import Use, blamed, write_of

_METERING = "actonce.integrations.metering"
"""It wraps `send` of httpx for the whole process, so it also stands between the app and its own requests."""


def line_of_write(stack: list[Place]) -> Place | None:
    """Return the app's line that has made the write with this stack, or None if no line is to blame."""
    lines = blamed(Use.NETWORK, [one for one in stack if not one.is_in(_METERING)], None)
    return lines[0] if lines and not any(map(Place.is_allowed, lines)) else None


class Writes:
    """Calls `on_second` with the app's lines of the first two writes."""

    def __init__(self, on_second: Callable[[Place, Place], None], *, roots: tuple[str, ...]) -> None:
        self._on_second = on_second
        self._roots = roots
        self._lines: list[Place] = []
        self._counted: object = None

    def see(self, frame: FrameType, event: str, argument: Any) -> None:
        """Take an event of the profile function."""
        if event == "call":
            self._count(write_of(frame), frame)
        elif event.startswith("c_") and argument.__name__ in ("execute", "executemany"):
            connection = getattr(argument.__self__, "connection", argument.__self__)
            if isinstance(connection, sqlite3.Connection) and connection.in_transaction:
                self._count(connection, frame)
            elif connection is self._counted:
                self._counted = None

    def _count(self, write: object, frame: FrameType) -> None:
        if write is None or write is self._counted or len(self._lines) == 2:
            return
        if line := line_of_write(places_from(frame, until=self._roots, last=None)):
            self._counted = write
            self._lines.append(line)
            if len(self._lines) == 2:
                self._on_second(*self._lines)
