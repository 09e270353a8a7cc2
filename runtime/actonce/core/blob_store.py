"""The contract of the blob store: large values on one replica's disk, named by their SHA-256.

`actonce.storage.blobs.store` implements it with files, and `actonce.sim.blobs` for the simulator.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple, Protocol

from actonce_crdt import BlobRef


class BlobStatus(Enum):
    """What an operation found, or left behind."""

    INTACT = "intact"
    """The blob matches its digest and would survive a loss of power."""
    MISSING = "missing"
    DAMAGED = "damaged"
    """The bytes did not match the digest. The store does not hold them any more."""


@dataclass(frozen=True, slots=True)
class WriteFailed:
    """The disk refused a blob, and nothing of it was kept. Later writes may succeed."""

    reason: str


class BlobUsage(NamedTuple):
    """The number of stored blobs, and the sum of their sizes."""

    blobs: int = 0
    bytes: int = 0


class BlobSlice(NamedTuple):
    """Consecutive bytes of a blob, and the size of the whole blob."""

    data: bytes
    size: int


class BlobStore(Protocol):
    """Call it on the engine thread, unless a method says otherwise. I/O and hashing happen elsewhere.

    Guaranteed: `done` is called once, on the engine thread, never from within the call. Operations that name a single
    digest take effect in the order of the calls for that digest. A crash leaves each blob whole or absent.

    Not guaranteed: any order between different digests, or that `done` is called once the store is closing.
    """

    @property
    def usage(self) -> BlobUsage:
        """What is stored. Too low for a while after a start, until the store has counted its blobs. Any thread."""
        ...

    @property
    def busy_s(self) -> float:
        """The age of the oldest read or write of a blob that is in progress; 0 if there is none."""
        ...

    def identify(self, data: bytes, done: Callable[[BlobRef], None]) -> None:
        """Hash a value."""
        ...

    def put(self, digest: bytes, parts: Sequence[bytes], done: Callable[[BlobStatus | WriteFailed], None]) -> None:
        """Store the concatenated parts, unless an intact copy exists. DAMAGED if they do not match the digest."""
        ...

    def verify(self, digest: bytes, done: Callable[[BlobStatus], None]) -> None:
        """Check a blob against its digest."""
        ...

    def load(self, digest: bytes, done: Callable[[bytes | BlobStatus], None]) -> None:
        """Read and verify a whole blob, or say why there is none."""
        ...

    def load_slice(self, digest: bytes, offset: int, count: int, done: Callable[[BlobSlice | None], None]) -> None:
        """Read up to `count` bytes, unverified. None if the blob is missing or has no byte at `offset`."""
        ...

    def read(self, digest: bytes) -> bytes | None:
        """Read and verify a whole blob now. None if it is missing or damaged. Blocks; any thread but the engine's."""
        ...

    def missing(self, digests: Sequence[bytes], done: Callable[[list[bytes]], None]) -> None:
        """Find those of the digests that have no blob, without verifying the others."""
        ...

    def page(self, after: bytes, limit: int, done: Callable[[list[BlobRef]], None]) -> None:
        """List up to `limit` blobs whose digest is above `after`, sorted. A shorter page is the last one."""
        ...

    def delete(self, digest: bytes) -> None:
        """Remove a blob. Does nothing while a backup pins the store, and a crash may undo it."""
        ...
