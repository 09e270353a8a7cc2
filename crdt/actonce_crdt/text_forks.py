"""Makes text updates that take effect later, or never.

An update continues the clock of its client, so one that is never applied would block all later ones. A fork therefore
has a client id of its own, and may be used again only after its last update has been applied to the document.
"""

from collections.abc import Callable, Iterable
from typing import Any

from pycrdt import Doc, Text, merge_updates

from .drafts import Change


class TextFork:
    """A copy of all texts, which follows their document."""

    def __init__(self, client_id: int) -> None:
        self._doc: Doc[Any] = Doc(client_id=client_id)
        self._updates: list[bytes] = []

    def edit(self, source: Doc[Any], write: Callable[[Doc[Any]], None]) -> None:
        """Catch up with the document, and make an edit that was planned there."""
        self._doc.apply_update(source.get_update(self._doc.get_state()))
        subscription = self._doc.observe(lambda event: self._updates.append(event.update))
        try:
            with self._doc.transaction():
                write(self._doc)
        finally:
            self._doc.unobserve(subscription)

    def take_update(self) -> bytes:
        """Return the edits since the last call as one update, or b"" if they have changed nothing."""
        updates = self._updates
        self._updates = []
        return merge_updates(*updates) if updates else b""


def apply_changes(text: Text, before: str, changes: Iterable[Change]) -> None:
    """Change a text that reads `before`. The last position comes first."""
    for change in changes:
        at = utf8_size(before[: change.at])
        if change.delete:
            size = utf8_size(before[change.at : change.at + change.delete])
            del text[at : at + size]
        if change.insert:
            text.insert(at, change.insert)


def utf8_size(text: str) -> int:
    """Measure a text in the unit of the library's positions."""
    return len(text) if text.isascii() else len(text.encode())
