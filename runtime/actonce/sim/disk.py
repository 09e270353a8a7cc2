"""A simulated disk and journal. Rows that are not yet synced may be lost in a crash."""

from __future__ import annotations

import random  # noqa: TID251 - draws only from seeded generators
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from actonce.core.archive import ArchiveBatch
from actonce.core.journal import BOOTSTRAP, TEXT, UPDATE, VIEW, Recovered, Row
from actonce.core.stopwatch import Stopwatch
from actonce.sim.archive import SimArchive
from actonce.sim.blobs import BlobDisk
from actonce.sim.process import Hold, Process
from actonce.storage.recovery import SNAPSHOT, StoredRow, only_own, salvaged, verify_rows


@dataclass(frozen=True, slots=True)
class CommitRow(Row):
    """The first row of an append that also changes the archive."""

    batch: ArchiveBatch


@dataclass(slots=True)
class Disk:
    """A replica's disk, which outlives its processes. Times are in seconds."""

    rng: random.Random
    rows: list[Row] = field(default_factory=list)
    """A row of kind SNAPSHOT takes the place of all UPDATE and TEXT rows before it."""
    synced: int = 0
    incarnation: int = 0
    journal: int = 1
    """Counts the journals that this disk, and those in whose place it came, have held."""
    sync_s: tuple[float, float] = (0.0002, 0.002)
    free_bytes: int | None = None
    """The free space that the disk reports. Scenarios set it; `SimJournal.full` makes writes fail."""
    mark: int = 0
    """The high-water mark: the number of rows that certainly reached the disk."""
    image: tuple[list[StoredRow], int] | None = None
    """The rows that damage left, intact or not, and the last seq according to the head. Read at the next opening."""
    damage: str = ""
    replaced: str = ""
    scanned: int = 0
    """Rows that `prune` need not scan again: a journal is pruned at each sync, and may hold thousands of rows."""
    archive: SimArchive = field(default_factory=SimArchive)
    blobs: BlobDisk = field(default_factory=BlobDisk)

    def open(self, name: str) -> Recovered:
        """As opening a journal: the incarnation is counted durably."""
        self.incarnation += 1
        if self.image is not None:
            self._recover(name)
        views = [row.data for row in self.rows if row.kind == VIEW]
        updates = tuple(row.data for row in self.rows[self._newest() :] if row.kind in (UPDATE, SNAPSHOT))
        return Recovered(
            journal_id=self.journal_id(name),
            incarnation=self.incarnation,
            updates=updates,
            view=views[-1] if views else None,
            new=not views and not self.damage and only_own(updates, name),
            damage="" if views else self.damage,
            replaces=self.replaced,
            texts=tuple(row.data for row in self.rows[self._newest() :] if row.kind == TEXT),
            archive_head=self.archive.head,
            bootstrap=next((row.data for row in reversed(self.rows) if row.kind == BOOTSTRAP), b""),
        )

    def journal_id(self, name: str) -> str:
        """Return the id of the journal that the replica of this name has, or will make, on this disk."""
        return f"journal-{name}" if self.journal == 1 else f"journal-{name}-{self.journal}"

    def _recover(self, name: str) -> None:
        """As the real journal when it finds a damage, and there are others to rejoin."""
        image, head = self.image if self.image is not None else ([], 0)
        verdict = verify_rows(image, max(head, self.mark))
        self.rows = list(verdict.rows)
        self.image = None
        if verdict.lost:
            self.rows = salvaged(verdict.rows)
            self.damage = f"the journal was damaged: {verdict.lost} lost"
            self.replaced = self.journal_id(name)
            self.journal += 1
            self.archive.salvage(self.rng)
        self.synced = len(self.rows)
        self.mark = len(self.rows)
        self.scanned = 0

    def wipe(self) -> None:
        """Everything is lost. The next journal counts its incarnations above those of the lost one, as a real one."""
        self.rows.clear()
        self.archive.clear()
        self.blobs.files.clear()
        self.synced = 0
        self.mark = 0
        self.scanned = 0
        self.journal = self.journal + 1
        self.damage = ""

    def _newest(self) -> int:
        """Index of the newest snapshot; 0 for none."""
        return max((index for index, row in enumerate(self.rows) if row.kind == SNAPSHOT), default=0)

    def prune(self) -> int:
        """Let go of what a snapshot that is synced has replaced; returns how many rows that were."""
        fresh = range(self.synced - 1, self.scanned - 1, -1)
        index = next((at for at in fresh if self.rows[at].kind == SNAPSHOT), 0)
        kept = [row for row in self.rows[:index] if row.kind == VIEW][-1:]
        kept = kept or [row for row in self.rows[:index] if row.kind == BOOTSTRAP][-1:]
        self.rows[:index] = kept
        gone = index - len(kept)
        self.synced = self.synced - gone
        self.mark = max(0, self.mark - gone)
        self.scanned = self.synced
        return gone

    @property
    def bytes(self) -> int:
        """What its rows hold."""
        return sum(len(row.data) for row in self.rows)

    def sync_to(self, count: int) -> None:
        """The first `count` rows have reached the disk, each with the archive batch of its commit."""
        for row in self.rows[self.synced : count]:
            if isinstance(row, CommitRow):
                self.archive.commit(row.batch)
        self.synced = max(self.synced, count)

    def crash(self) -> None:
        """Power loss for what is not synced: some prefix of it survives."""
        keep = self.rng.randint(self.synced, len(self.rows))
        while self.synced < keep < len(self.rows) and self.rows[keep].kind == TEXT:
            keep -= 1  # it came in one append with the row before it: both, or neither
        del self.rows[keep:]
        self.sync_to(keep)
        self.prune()


class SimJournal:
    """`Journal` of one simulated process on a disk: one sync at a time, with all that was appended before it."""

    def __init__(self, world: Process, disk: Disk) -> None:
        self._world = world
        self._disk = disk
        self._waiting: list[Callable[[], None]] = []
        self._syncing = False
        self._pruned = 0
        self.full = False
        self.commits = Stopwatch(world.loop.time)
        self.displacement = None
        self.hang = Hold(world)
        self.on_error: Callable[[], None] = lambda: None
        self.unsynced: set[bytes] = set()
        """Rows that a loss of power may still take."""

    def append(self, rows: Sequence[Row], durable: Callable[[], None], archive: ArchiveBatch | None = None) -> None:
        if self._world.dead:
            return
        self._world.point()
        if self.full:
            self._world.call_soon(self.on_error)
            return
        if archive is not None:
            first, *rest = rows or [Row("archived", b"archived")]
            rows = [CommitRow(first.kind, first.data, archive), *rest]
        self._disk.rows += rows
        self.unsynced |= {row.data for row in rows}
        self._waiting.append(durable)
        self._sync()

    def snapshot(self, update: bytes, durable: Callable[[], None], beside: Sequence[Row] = ()) -> None:
        self.append([Row(SNAPSHOT, update), *beside], durable)

    def overwrite(self, done: Callable[[str], None], *, copies: bool) -> None:
        self.append([], lambda: done(""))  # deleted rows leave no traces here

    def close(self) -> None:
        """Nothing to let go of."""

    def _sync(self) -> None:
        if self._waiting and not self._syncing:
            self._syncing = True
            waiting = self._waiting
            self._waiting = []
            upto = len(self._disk.rows) + self._pruned
            unsynced = set(self.unsynced)
            sync_s = self._disk.rng.uniform(*self._disk.sync_s)
            self.commits.start()
            self._world.call_later(sync_s, lambda: self.hang.run(lambda: self._synced(upto, unsynced, waiting)))

    def _synced(self, upto: int, unsynced: set[bytes], waiting: list[Callable[[], None]]) -> None:
        self._world.point()
        self._disk.sync_to(upto - self._pruned)
        self._pruned += self._disk.prune()
        self._disk.mark = self._disk.synced
        self.unsynced -= unsynced
        self._syncing = False
        self.commits.stop()
        for durable in waiting:
            durable()
        self._sync()
