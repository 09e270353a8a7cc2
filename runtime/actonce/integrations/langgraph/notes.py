"""What skipped work has done beside its result. A note lasts as long as its run, and never enters the thread."""

from __future__ import annotations

from typing import Any

from langgraph.checkpoint.serde.base import SerializerProtocol

from actonce.integrations.langgraph.journal import Journal
from actonce.integrations.langgraph.records import Note
from actonce.integrations.langgraph.values import Values


class Notes:
    """Those of one run."""

    def __init__(self, journal: Journal, values: Values, serde: SerializerProtocol) -> None:
        self._journal = journal
        self._values = values
        self._serde = serde
        self._recovered: list[Note] = []

    def recover(self, note: Note) -> None:
        """Take in one of an earlier attempt."""
        self._recovered.append(note)

    def recovered(self, *kinds: str) -> list[Any]:
        """The values that earlier attempts have noted, in order."""
        return [self._values.load(note.value, self._serde) for note in self._recovered if note.kind in kinds]

    def add(self, kind: str, value: Any, *, until: tuple[str, ...] = ()) -> None:
        """Record a value once one of these events has come. Raises `TypeError` if the serializer refuses it."""
        with self._journal.lock:
            self._journal.add(Note(kind=kind, value=self._values.add(value, self._serde)), until=until)
