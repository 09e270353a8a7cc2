"""Tracks the entries that this replica cannot read, and the tasks that they block.

The entries stay in the document and are copied unchanged by compaction. See `actonce_crdt.extensions`.
"""

from __future__ import annotations

import logging
from collections import Counter

from actonce_crdt import NAME_BYTES_MAX, EntryId, Header, read_header

log = logging.getLogger("actonce")

LOGGED_MAX = 100
"""Distinct (type, author) pairs that one process logs."""


class UnreadableEntries:
    """The present entries that do not decode, or are of an unknown type that must not be ignored."""

    def __init__(self) -> None:
        self.headers: dict[EntryId, Header] = {}
        self.blocked: Counter[str] = Counter()
        """Task id -> number of such entries. Holds no zeros."""
        self._logged: set[str] = set()

    def add(self, entry_id: EntryId, data: bytes) -> tuple[str, ...]:
        """Record an entry that `decode` refused or returned as `Unknown`. Returns the tasks that it blocks."""
        header = read_header(data)
        if not header.required:
            return ()
        self.headers[entry_id] = header
        self.blocked.update(header.tasks)
        described = describe(header)
        if described not in self._logged and len(self._logged) < LOGGED_MAX:
            self._logged.add(described)
            log.warning("cannot read %s: this replica will not run its task; upgrade Actonce here", described)
        return header.tasks

    def remove(self, entry_id: EntryId) -> tuple[str, ...]:
        """Forget an entry that left the document, if it was recorded. Returns the tasks that it blocked."""
        header = self.headers.pop(entry_id, None)
        if header is None:
            return ()
        for task in header.tasks:
            self.blocked[task] -= 1
            if not self.blocked[task]:
                del self.blocked[task]
        return header.tasks


def describe(header: Header) -> str:
    """Name an entry for the operator. The texts come from a peer, so they are shortened and quoted."""
    if not header.code:
        return "a malformed entry"
    return f"an entry of type {header.code[:NAME_BYTES_MAX]!r} from {header.author[:NAME_BYTES_MAX]!r}"
