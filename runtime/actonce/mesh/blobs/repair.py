"""Keeps the local store complete and intact in the background, in bounded steps.

Each new reference is looked up in the store, and its blob fetched if it is missing. A sweep over all references finds
what that missed: after a start, after a burst that overflowed the queue, or when a peer that may have a missing blob
comes back. A scrubber verifies the stored blobs at a low rate.
"""

from __future__ import annotations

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
MISSING_MAX = 1_000
"""How many missing blobs are remembered for the status."""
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
        self.missing: set[bytes] = set()
        """Referenced blobs that no reachable peer had, or that the disk refused."""
        self._unchecked: dict[bytes, None] = {}
        self._absent: dict[bytes, None] = {}
        self._checking = False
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

    def referenced(self, digests: Iterable[bytes]) -> None:
        """Make sure that the store has these blobs."""
        for digest in digests:
            if len(self._unchecked) < QUEUE_MAX:
                self._unchecked[digest] = None
            else:
                self._sweep_within(0.0)

    def written(self, digest: bytes, failure: WriteFailed | None) -> None:
        """A blob was stored, or the disk refused it."""
        if failure is None:
            self.missing.discard(digest)
            self._absent.pop(digest, None)
        else:
            self.not_found(digest)

    def not_found(self, digest: bytes) -> None:
        """A download ended without the blob in the store."""
        if self._ledger.refers_to_blob(digest):
            if len(self.missing) < MISSING_MAX:
                self.missing.add(digest)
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
            self.missing = set(filter(self._ledger.refers_to_blob, self.missing))
            self._sweep = self._all_references()
        if not self._checking and len(self._absent) < QUEUE_MAX:
            self._check_page()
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

    def _sweep_within(self, delay_s: float) -> None:
        self._sweep_at = min(self._sweep_at, self._world.now() + delay_s)

    def _all_references(self) -> Iterator[bytes]:
        """The document first: an entry that moves to the archive meanwhile is then seen in at least one of them."""
        yield from list(self._ledger.state.blobs)
        after = b""
        while page := self._ledger.archive.blob_refs(after, PAGE_DIGESTS):
            yield from page
            after = page[-1]

    def _check_page(self) -> None:
        digests = list(islice(self._unchecked, PAGE_DIGESTS))
        for digest in digests:
            del self._unchecked[digest]
        if self._sweep is not None:
            swept = list(islice(self._sweep, PAGE_DIGESTS))
            digests += swept
            if len(swept) < PAGE_DIGESTS:
                self._sweep = None
        if digests:
            self._checking = True
            self._world.blobs.missing(digests, partial(self._checked, digests))

    def _checked(self, digests: list[bytes], absent: list[bytes]) -> None:
        self._checking = False
        self.missing -= set(digests).difference(absent)
        self._absent.update(dict.fromkeys(absent))
        self.start_downloads()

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
