"""Keeps the local store complete and intact in the background, in bounded steps.

Each new reference is looked up in the store, and its blob fetched if it is missing. A sweep over all references finds
what that missed: after a start, after a burst that overflowed the queue, or when a peer that may have a missing blob
comes back. A scrubber verifies the stored blobs at a low rate.

Every reference carries the time at which it was taken, so `owed_since` tells up to when the store is complete.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import islice

from actonce.core.blob_store import BlobStatus, WriteFailed
from actonce.core.events import Event
from actonce.core.world import World
from actonce.mesh.blobs.downloads import Downloads
from actonce.storage.ledger import Ledger
from actonce_crdt import BlobRef

PAGE_DIGESTS = 256
QUEUE_MAX = 8_192
DOWNLOADS_MAX = 64
"""No background download starts while this many downloads are active."""
SWEEP_EVERY_S = 3_600.0
SWEEP_MISSING_S = 30.0
"""The pause between two sweeps while blobs are missing."""
SCRUB_EVERY_S = 86_400.0
SCRUB_FIRST_S = 600.0
SCRUB_BYTES_PER_S = 2 * 1024 * 1024
SCRUB_PAGE = 16


class BlobRepair:
    """Fetches the referenced blobs that this replica lacks."""

    def __init__(self, *, world: World, ledger: Ledger, downloads: Downloads) -> None:
        self._world = world
        self._ledger = ledger
        self._downloads = downloads
        self.damage_found: Event[[bytes]] = Event()
        self.missing: dict[bytes, frozenset[str]] = {}
        """Referenced blobs that no reachable peer had, or that the disk refused -> the peers that denied having it."""
        self._unchecked: dict[bytes, float] = {}
        self._checking: dict[bytes, float] = {}
        self._lacking: dict[bytes, float] = {}
        """Not in the store, until they are written or found missing. All three map to when the reference was taken."""
        self._absent: dict[bytes, None] = {}
        """Lacking or missing, and their download has not started."""
        self._unswept_since = -math.inf
        """References since this time may be in no queue, and only the next sweep finds them."""
        self._sweeping_since = math.inf
        """The same for the sweep in progress."""
        self._sweep: Iterator[bytes] | None = None
        self._sweep_at = world.now()
        self._scrub_page: list[BlobRef] = []
        self._scrub_cursor = b""
        self._scrub_at = world.now() + SCRUB_FIRST_S
        self._scrubbing = False

    @property
    def backlog(self) -> int:
        """The number of blobs that are known to be absent and wait for a download to start."""
        return len(self._absent)

    @property
    def lacking_count(self) -> int:
        """The number of blobs that are known to be absent, including the missing ones."""
        return len(self._lacking) + len(self.missing)

    @property
    def lacking_since(self) -> float:
        """When the oldest reference was taken whose blob is being fetched; infinite if there is none."""
        return min(self._lacking.values(), default=math.inf)

    @property
    def owed_since(self) -> float:
        """The blob of every reference that was taken before this time is stored, or is in `missing`."""
        queued = min((*self._unchecked.values(), *self._checking.values()), default=math.inf)
        return min(self._unswept_since, self._sweeping_since, queued, self.lacking_since)

    def not_denied_by(self, names: set[str]) -> set[str]:
        """Those of these replicas that may hold a missing blob."""
        return {name for denied_by in set(self.missing.values()) for name in names - denied_by}

    def peer_appeared(self, name: str) -> None:
        """Look for the missing blobs again, if this peer may hold one."""
        if self.not_denied_by({name}):
            self._sweep_within(0.0)

    def referenced(self, digests: Iterable[bytes]) -> None:
        """Make sure that the store has these blobs."""
        now = self._world.now()
        for digest in digests:
            if len(self._unchecked) < QUEUE_MAX:
                self._unchecked.setdefault(digest, now)
            else:
                self._unswept_since = min(self._unswept_since, now)
                self._sweep_within(0.0)

    def written(self, digest: bytes, failure: WriteFailed | None) -> None:
        """A blob was stored, or the disk refused it."""
        if failure is None:
            self.missing.pop(digest, None)
            self._lacking.pop(digest, None)
            self._absent.pop(digest, None)
        else:
            self.not_found(digest, frozenset())

    def not_found(self, digest: bytes, denied_by: frozenset[str]) -> None:
        """A download ended without the blob in the store. The named peers said that they do not have it."""
        self._lacking.pop(digest, None)
        if self._ledger.refers_to_blob(digest):
            self.missing[digest] = denied_by
            self._sweep_within(SWEEP_MISSING_S)

    def verified(self, digest: bytes, status: BlobStatus) -> None:
        """Take the result of any verification of a local blob."""
        if status is BlobStatus.DAMAGED:
            self.damage_found.emit(digest)
            self.referenced([digest])

    def tick(self) -> None:
        """Take one step of each job."""
        if self._sweep is None and self._world.now() >= self._sweep_at:
            self._sweep_at = self._world.now() + SWEEP_EVERY_S
            self.missing = {one: names for one, names in self.missing.items() if self._ledger.refers_to_blob(one)}
            self._sweep = self._all_references()
            self._sweeping_since = self._unswept_since
            self._unswept_since = math.inf
        if self._unchecked or self._sweep is not None:
            self._check_page()
        if self._absent:
            self.start_downloads()
        if not self._scrubbing and self._world.now() >= self._scrub_at:
            self._scrub()

    def start_downloads(self) -> None:
        """Fill the free download slots."""
        for _ in range(min(len(self._absent), DOWNLOADS_MAX - len(self._downloads.active))):
            digest = next(iter(self._absent))
            del self._absent[digest]
            if self._ledger.refers_to_blob(digest):
                self._downloads.start(digest)
            else:
                self._lacking.pop(digest, None)

    def _sweep_within(self, delay_s: float) -> None:
        self._sweep_at = min(self._sweep_at, self._world.now() + delay_s)

    def _all_references(self) -> Iterator[bytes]:
        """The document first: an entry that moves to the archive meanwhile is then seen in at least one of them."""
        yield from [*self._ledger.state.blobs, *self._ledger.archive.uncommitted_blob_refs()]
        after = b""
        while page := self._ledger.archive.blob_refs(after, PAGE_DIGESTS):
            yield from page
            after = page[-1]

    def _check_page(self) -> None:
        if self._checking or len(self._absent) >= QUEUE_MAX:
            return
        page = {digest: self._unchecked.pop(digest) for digest in list(islice(self._unchecked, PAGE_DIGESTS))}
        if self._sweep is not None:
            swept = list(islice(self._sweep, PAGE_DIGESTS))
            since = min(self._sweeping_since, self._world.now())
            page |= {digest: min(since, page.get(digest, since)) for digest in swept}
            if len(swept) < PAGE_DIGESTS:
                self._sweep = None
                self._sweeping_since = math.inf
        if page:
            self._checking = page
            self._world.blobs.missing(list(page), self._checked)

    def _checked(self, absent: list[bytes]) -> None:
        page = self._checking
        self._checking = {}
        for digest in page.keys() - absent:
            self.missing.pop(digest, None)
        for digest in absent:
            self._absent[digest] = None
            if digest not in self.missing:
                self._lacking[digest] = min(page[digest], self._lacking.get(digest, math.inf))
        self.start_downloads()
        if self._sweeping_since < math.inf:
            self._check_page()  # readiness waits for this sweep

    # Scrubbing

    def _scrub(self) -> None:
        self._scrubbing = True
        if self._scrub_page:
            ref = self._scrub_page.pop(0)
            self._world.blobs.verify(ref.digest, partial(self._scrubbed, ref))
        else:
            self._world.blobs.page(self._scrub_cursor, SCRUB_PAGE, self._listed)

    def _listed(self, page: list[BlobRef]) -> None:
        self._scrubbing = False
        self._scrub_page = page
        self._scrub_cursor = page[-1].digest if page else b""
        if not page:
            self._scrub_at = self._world.now() + SCRUB_EVERY_S

    def _scrubbed(self, ref: BlobRef, status: BlobStatus) -> None:
        self._scrubbing = False
        self._scrub_at = self._world.now() + ref.size / SCRUB_BYTES_PER_S
        self.verified(ref.digest, status)
