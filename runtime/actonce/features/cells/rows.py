"""Reads the data of moving slots as rows, and joins such rows into another mesh.

The target writes the entries to its own log, as compaction copies those of others. So they replicate, and reach the
archive, like any entry. Joins are idempotent, and a row may be written any number of times.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from hashlib import blake2b

from msgspec import msgpack, structs

from actonce.core.errors import ArchiveDamaged, NeedsUpgrade
from actonce.features.cells.messages import MESH_ROW, Listing, Row
from actonce.features.memory.scopes import is_index
from actonce.features.quotas.division import spent_shares
from actonce.mesh.texts import Texts
from actonce.storage.archive_rows import Contents, is_task_key, memory_key, read_contents, subject, task_key
from actonce.storage.hash_slots import slot_of_scope, slot_of_task
from actonce.storage.ledger import Ledger
from actonce.storage.scopes import scope_of_key, scope_of_name
from actonce_crdt import Cut, Erase, Floor, FloorPage, Record, Token, fold_task
from actonce_crdt.erasure.stubs import stub

LISTED_MAX = 1_000
TEXT = "x"
"""With the prefixes of the archive's rows, begins a key."""


class MovingRows:
    """The rows of one replica."""

    def __init__(self, *, ledger: Ledger, texts: Texts) -> None:
        self._ledger = ledger
        self._texts = texts

    def keys(self, after: int) -> Listing:
        """A page of the archive's change feed. The last one also has all keys whose changes may not be in the feed."""
        archive = self._ledger.archive
        state = self._ledger.state
        changes = archive.changes(after, LISTED_MAX)
        keys = [change.key for change in changes]
        is_last = len(changes) < LISTED_MAX
        if is_last:
            keys += archive.uncommitted_keys()
            keys += map(task_key, state.known_tasks())
            keys += map(memory_key, [*state.erasures, *state.place_states, *state.tallies, *state.clears])
            keys += [TEXT + name for name in self._texts.document.names]
        return Listing(list(dict.fromkeys(keys)), changes[-1].number if changes else after, is_last)

    def read(self, key: str, slots: Collection[int]) -> Row | None:
        """None unless the row goes with these slots."""
        name = subject(key)
        if key == MESH_ROW:
            return _row(key, [*self._contents(key).records, *spent_shares(self._ledger)], is_shared=True)
        if key.startswith(TEXT):
            moves = slot_of_scope(scope_of_name(name)) in slots
            return Row(key, self._texts.document.read(name).text.encode()) if moves else None
        if is_task_key(key):
            contents = self._contents(key)
            state = fold_task(contents.records)[0]
            moves = slot_of_task(state) in slots
            if not moves and state.task and state.task.parent and self._ledger.slot_of(state.task.parent) in slots:
                submission: list[Record] = [one for one in (state.task, state.turn, state.origin) if one is not None]
                return _row(key, stub(name, submission, moved=True))  # so that its parent does not spawn it again
            return _row(key, contents.records) if moves and not self._ledger.expiry.may_forget(name, contents) else None
        slot = slot_of_scope(scope_of_key(name))
        is_shared = slot is None and is_index(name[2:])
        return _row(key, self._contents(key).records, is_shared=is_shared) if is_shared or slot in slots else None

    def texts_digest(self) -> bytes:
        """Of the texts that move. A state vector says nothing of them."""
        layout = self._ledger.slots.layout
        slots = layout.move.slots if layout is not None and layout.move is not None else ()
        rows = (self.read(TEXT + name, slots) for name in sorted(self._texts.document.names))
        return blake2b(msgpack.encode([row for row in rows if row is not None and row.data]), digest_size=16).digest()

    def write(self, rows: Iterable[Row]) -> set[bytes]:
        """Write what is new, in one update. Returns the digests of the blobs that the rows refer to."""
        new: list[Record] = []
        blobs: set[bytes] = set()
        for row in rows:
            if not row.key.startswith(TEXT):
                contents = _readable(row.key, read_contents(row.data))
                known = set(self._contents(row.key).records)
                new += [record for record in contents.records if record not in known]
                blobs.update(contents.blobs)
            elif self._texts.replace(subject(row.key), row.data.decode()):
                name = self._ledger.name
                new.append(Cut(name, self._ledger.stamp(), name))  # an edit travels with an entry
        if new:
            self._ledger.write_together(new)
        return blobs

    def _contents(self, key: str) -> Contents:
        """The join of document and archive."""
        state = self._ledger.state
        if key == MESH_ROW:
            return Contents.of(one for one in state.all_joined() if type(one) in (Floor, FloorPage, Token))
        row = self._ledger.archive.get(key)
        archived = Contents() if row is None else _readable(key, read_contents(row.data))
        resident = state.entries_about(subject(key)).values() if is_task_key(key) else state.in_memory(subject(key))
        return archived.with_stored(resident)


def _readable(key: str, contents: Contents) -> Contents:
    if contents.incomplete:
        raise ArchiveDamaged(f"the archived row {subject(key)!r} is damaged, and is being fetched from a peer")
    if len(contents.records) < len(contents.entries):
        raise NeedsUpgrade(f"{subject(key)!r} has entries of a later release: run the same one in both cells", ())
    return contents


def _row(key: str, records: Iterable[Record], *, is_shared: bool = False) -> Row:
    """An erasure loses its list of replicas, since the target will never hear from them."""
    copies = (structs.replace(one, confirmed=(), finished=()) if type(one) is Erase else one for one in records)
    return Row(key, msgpack.encode([0, *sorted(Contents().with_stored(copies).entries)]), is_shared)
