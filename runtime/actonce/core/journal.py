"""The journal protocol: a replica's append-only log of rows on disk, and the state recovered from it at startup.

`actonce.storage.sqlite.journal` implements it. Ordering is essential: an entry is on disk before it is gossiped, so a
replica acts on the `durable` callback, never on the return of `append`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from actonce.core.archive import ArchiveBatch
from actonce.core.problems import Problem
from actonce.core.stopwatch import Stopwatch
from actonce_crdt.hashing import feed

CHECKSUM_BYTES = 8

UPDATE = "update"
"""Kind of a row that holds an update of the document."""

VIEW = "view"
"""Kind of a row that holds the view a replica acts under; the last one counts."""

BOOTSTRAP = "bootstrap"
"""Kind of a row that holds the founder set that a replica has accepted; the last one counts, until there is a view."""

TEXT = "text"
"""Kind of a row that holds an update of the texts' document."""

PROBE = "probe"
"""Kind of a row that is written only to test the disk. Every release skips it when it reads a journal."""


@dataclass(frozen=True, slots=True)
class Row:
    """One journal row. `kind` is UPDATE, VIEW, BOOTSTRAP, TEXT or PROBE; `data` is opaque here."""

    kind: str
    data: bytes


@dataclass(frozen=True, slots=True)
class Recovered:
    """The state read from a journal when it is opened."""

    journal_id: str
    """Made when the journal was created: two journals never share one, whatever name their replicas have."""
    incarnation: int
    """Increases each time the journal is opened, and is on disk before any peer learns of it. It is at least the Unix
    time in milliseconds, so that neither a replacement for a lost journal nor an older copy repeats an incarnation that
    peers remember.
    """
    updates: tuple[bytes, ...]
    """In order of appending."""
    view: bytes | None
    new: bool
    """No replica has acted on this journal yet: it was just created or imported, or its replica stopped before it
    caught up or heard from a peer.
    """
    damage: str = ""
    """A description of what was lost, if this journal replaces a damaged one and has no view yet. Then `view` is None
    and `new` is False: only peers can tell what is missing.
    """
    replaces: str = ""
    """Id of the journal that this one replaced, under its lock; "" if there is none or it is unknown."""
    texts: tuple[bytes, ...] = ()
    """Updates of the texts' document, in order of appending."""
    archive_head: bytes = b""
    """The head of the last archive batch; empty if there was none."""
    bootstrap: bytes = b""
    """The last row of kind BOOTSTRAP; empty if there is none."""
    backup_s: float | None = None
    """If it was imported: the unix time at which the export was made."""


class Journal(Protocol):
    """Rows on disk, in order.

    Guaranteed: rows reach the disk in order of `append`, those of one call together or not at all; `durable` is called
    once they would survive a loss of power, in order of `append`, on the engine's thread, never from within `append`.

    Not guaranteed: that `durable` is ever called. After a write error, and after `close`, rows are dropped in silence.
    Rows whose `durable` was not yet called may be there at the next start all the same.
    """

    @property
    def commits(self) -> Stopwatch:
        """Times the commits that write something."""
        ...

    @property
    def displacement(self) -> Problem | None:
        """The warning while the journal's files are not in their folder. Nothing is committed meanwhile."""
        ...

    def append(self, rows: Sequence[Row], durable: Callable[[], None], archive: ArchiveBatch | None = None) -> None:
        """Queue `rows`, and archive changes that are committed with them. Never blocks. Engine's thread.

        With nothing to write, `durable` follows that of the append before. If `durable` is `world.nothing`, the rows
        may wait a few milliseconds for a later append, and share its commit.
        """
        ...

    def snapshot(self, update: bytes, durable: Callable[[], None], beside: Sequence[Row] = ()) -> None:
        """Queue a snapshot that covers all earlier updates. Together with the rows in `beside`, it atomically replaces
        every row except the last view or, without one, the last BOOTSTRAP row.
        """
        ...

    def overwrite(self, done: Callable[[str], None], *, copies: bool) -> None:
        """Remove all traces of the rows whose deletion is durable, between commits. One call at a time.

        `done` gets "", or why it failed. With `copies`, quarantined journals and blobs are deleted too.
        """
        ...

    def close(self) -> None:
        """Write the queued rows, report them durable and release the files. Blocks. A second call does nothing."""
        ...


def checksum(seq: int, kind: str, data: bytes) -> bytes:
    """BLAKE2b-64 of a row and its place. Finds damage by accident, not forgery: it has no key."""
    name = kind.encode()
    digest = hashlib.blake2b(seq.to_bytes(8) + len(name).to_bytes(2) + name, digest_size=CHECKSUM_BYTES)
    feed(digest, data)
    return digest.digest()
