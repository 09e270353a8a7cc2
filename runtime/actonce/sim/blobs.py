"""The simulated `BlobStore`. Operations take virtual time, and a crash may lose the writes in progress."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TypeVar

from actonce.core.blob_store import BlobSlice, BlobStatus, BlobUsage, WriteFailed
from actonce.core.world import nothing
from actonce.sim.process import Hold, Process
from actonce.storage.blobs.files import digest_of
from actonce_crdt import BlobRef

READ_S = 0.0001

_Result = TypeVar("_Result")


@dataclass(slots=True)
class BlobDisk:
    """The blobs of a simulated disk, which outlive its processes."""

    files: dict[bytes, bytes] = field(default_factory=dict)
    full: bool = False
    """Writes of new blobs fail."""
    pinned: bool = False
    """A backup is running, so nothing is deleted."""

    def has_intact(self, digest: bytes) -> bool:
        """Whether the disk holds an undamaged copy."""
        return digest in self.files and digest_of([self.files[digest]]) == digest

    def damage(self, digest: bytes) -> None:
        """Flip one bit of a blob."""
        data = self.files[digest]
        self.files[digest] = bytes([data[0] ^ 1]) + data[1:]


class SimBlobStore:
    """The `BlobStore` of one simulated process."""

    def __init__(self, process: Process, disk: BlobDisk, sync_s: Callable[[], float]) -> None:
        self._process = process
        self._disk = disk
        self._sync_s = sync_s
        self.hang = Hold(process)
        self._queues: dict[bytes, deque[tuple[float, Callable[[], None]]]] = {}

    @property
    def usage(self) -> BlobUsage:
        return BlobUsage(len(self._disk.files), sum(map(len, self._disk.files.values())))

    @property
    def busy_s(self) -> float:
        return self.hang.held_s

    def identify(self, data: bytes, done: Callable[[BlobRef], None]) -> None:
        self._submit(b"", READ_S, partial(BlobRef.of, data), done)

    def put(self, digest: bytes, parts: Sequence[bytes], done: Callable[[BlobStatus | WriteFailed], None]) -> None:
        self._submit(digest, self._sync_s(), partial(self._put, digest, b"".join(parts)), done)

    def verify(self, digest: bytes, done: Callable[[BlobStatus], None]) -> None:
        self.load(digest, lambda found: done(BlobStatus.INTACT if isinstance(found, bytes) else found))

    def load(self, digest: bytes, done: Callable[[bytes | BlobStatus], None]) -> None:
        self._submit(digest, READ_S, partial(self._load, digest), done)

    def load_slice(self, digest: bytes, offset: int, count: int, done: Callable[[BlobSlice | None], None]) -> None:
        def read_slice() -> BlobSlice | None:
            data = self._disk.files.get(digest, b"")
            return BlobSlice(data[offset : offset + count], len(data)) if offset < len(data) else None

        self._submit(digest, READ_S, read_slice, done)

    def read(self, digest: bytes) -> bytes | None:
        return self._disk.files[digest] if self._disk.has_intact(digest) else None

    def missing(self, digests: Sequence[bytes], done: Callable[[list[bytes]], None]) -> None:
        self._submit(b"", READ_S, lambda: [digest for digest in digests if digest not in self._disk.files], done)

    def page(self, after: bytes, limit: int, done: Callable[[list[BlobRef]], None]) -> None:
        def list_page() -> list[BlobRef]:
            return sorted(BlobRef(name, len(data)) for name, data in self._disk.files.items() if name > after)[:limit]

        self._submit(b"", READ_S, list_page, done)

    def delete(self, digest: bytes) -> None:
        self._submit(digest, READ_S, partial(self._delete, digest), nothing)

    def _delete(self, digest: bytes) -> None:
        if not self._disk.pinned:
            self._disk.files.pop(digest, None)

    def _put(self, digest: bytes, data: bytes) -> BlobStatus | WriteFailed:
        if digest_of([data]) != digest:
            return BlobStatus.DAMAGED
        if not isinstance(self._load(digest), bytes):
            if self._disk.full:
                return WriteFailed("No space left on device")
            self._process.point()
            self._disk.files[digest] = data
            self._process.point()
        return BlobStatus.INTACT

    def _load(self, digest: bytes) -> bytes | BlobStatus:
        if self._disk.has_intact(digest):
            return self._disk.files[digest]
        return BlobStatus.MISSING if self._disk.files.pop(digest, None) is None else BlobStatus.DAMAGED

    def _submit(self, name: bytes, takes_s: float, job: Callable[[], _Result], done: Callable[[_Result], None]) -> None:
        """Run `job` after all earlier jobs under this name."""
        queue = self._queues.setdefault(name, deque())
        queue.append((takes_s, lambda: done(job())))
        if len(queue) == 1:
            self._schedule(name, takes_s)

    def _schedule(self, name: bytes, takes_s: float) -> None:
        self._process.call_later(takes_s, partial(self.hang.run, partial(self._run_next, name)))

    def _run_next(self, name: bytes) -> None:
        queue = self._queues[name]
        _, run = queue.popleft()
        if queue:
            self._schedule(name, queue[0][0])
        else:
            del self._queues[name]
        run()
