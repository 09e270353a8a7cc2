"""The real `BlobStore`: blob files, served by a few threads.

Each shard belongs to one worker, which keeps the operations on a digest in order. Several workers let the fsyncs of
different blobs overlap. Hashing and listing have a worker each, so that they never wait for an fsync.
"""

from __future__ import annotations

import threading  # noqa: TID251 - threads read and write the real files
import time  # noqa: TID251 - times the work on the real files
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import islice
from pathlib import Path
from queue import SimpleQueue
from typing import TypeVar

from actonce.core.blob_store import BlobSlice, BlobStatus, BlobUsage, WriteFailed
from actonce.core.stopwatch import Stopwatch
from actonce.core.world import nothing
from actonce.storage.blobs.files import SHARDS, BlobFiles, digest_of
from actonce_crdt import BlobRef

SHARD_WORKERS = 4

Post = Callable[[Callable[[], None]], object]
_Result = TypeVar("_Result")


class _Worker:
    """A thread that runs jobs in order. It starts with its first job."""

    def __init__(self, post: Post) -> None:
        self._post = post
        self._jobs = SimpleQueue[Callable[[], None] | None]()
        self._thread = threading.Thread(name="actonce-blobs", target=self._run, daemon=True)
        self.stopwatch = Stopwatch(time.monotonic)
        self._closed = False

    def submit(self, job: Callable[[], _Result], done: Callable[[_Result], None]) -> None:
        if self._thread.ident is None and not self._closed:
            self._thread.start()
        self._jobs.put(partial(self._perform, job, done))

    def _perform(self, job: Callable[[], _Result], done: Callable[[_Result], None]) -> None:
        try:
            reply = partial(done, job())
        except Exception as error:  # a bug or no memory: the engine must stop, or it would wait for ever
            reply = partial(_raise, error)
        with suppress(RuntimeError):  # the engine's loop is closed
            self._post(reply)

    def _run(self) -> None:
        while (job := self._jobs.get()) is not None and not self._closed:
            self.stopwatch.start()
            job()
            self.stopwatch.stop()
            del job  # it may hold a whole blob

    def close(self) -> None:
        self._closed = True
        self._jobs.put(None)
        if self._thread.ident is not None:
            self._thread.join()


def _raise(error: Exception) -> None:
    raise error


class FileBlobStore:
    """The `BlobStore` of a data folder. Open it only while holding the journal's lock."""

    def __init__(self, data: Path, post: Post, *, owns_folder: Callable[[], bool] = lambda: True) -> None:
        """
        Args:
            post: runs a call on the engine thread; safe from any thread.
            owns_folder: whether the path still leads to our folder. Another replica may have made a new one there.
        """
        self._owns_folder = owns_folder
        self._files = BlobFiles(data)
        self._shard_workers = [_Worker(post) for _ in range(SHARD_WORKERS)]
        self._hasher = _Worker(post)
        self._lister = _Worker(post)
        self._deleting = threading.Lock()
        self._usage = [BlobUsage()] * SHARDS
        if self._files.folder.exists():
            self._files.remove_incomplete()
            for first in range(SHARD_WORKERS):
                self._count_from(first)

    def close(self) -> None:
        """Wait for the operations in progress, and drop the queued ones."""
        for worker in (*self._shard_workers, self._hasher, self._lister):
            worker.close()

    @property
    def usage(self) -> BlobUsage:
        return BlobUsage(*map(sum, zip(*self._usage, strict=True)))

    @property
    def busy_s(self) -> float:
        return max(worker.stopwatch.running_s for worker in self._shard_workers)

    def identify(self, data: bytes, done: Callable[[BlobRef], None]) -> None:
        self._hasher.submit(partial(BlobRef.of, data), done)

    def put(self, digest: bytes, parts: Sequence[bytes], done: Callable[[BlobStatus | WriteFailed], None]) -> None:
        self._worker(digest[0]).submit(partial(self._put, digest, parts), done)

    def verify(self, digest: bytes, done: Callable[[BlobStatus], None]) -> None:
        self._worker(digest[0]).submit(partial(self._verify, digest), done)

    def load(self, digest: bytes, done: Callable[[bytes | BlobStatus], None]) -> None:
        self._worker(digest[0]).submit(partial(self._load, digest), done)

    def load_slice(self, digest: bytes, offset: int, count: int, done: Callable[[BlobSlice | None], None]) -> None:
        self._worker(digest[0]).submit(partial(self._files.read_slice, digest, offset, count), done)

    def read(self, digest: bytes) -> bytes | None:
        found = self._files.read(digest)
        return found if isinstance(found, bytes) else None

    def missing(self, digests: Sequence[bytes], done: Callable[[list[bytes]], None]) -> None:
        self._lister.submit(lambda: [digest for digest in digests if self._files.size(digest) is None], done)

    def page(self, after: bytes, limit: int, done: Callable[[list[BlobRef]], None]) -> None:
        self._lister.submit(lambda: list(islice(self._files.refs(after), limit)), done)

    def delete(self, digest: bytes) -> None:
        self._worker(digest[0]).submit(partial(self._delete, digest), nothing)

    def _worker(self, shard: int) -> _Worker:
        return self._shard_workers[shard % SHARD_WORKERS]

    def _count_from(self, shard: int) -> None:
        """Count one worker's shards, one job at a time, so that other operations get in between."""
        if shard < SHARDS:
            self._worker(shard).submit(partial(self._count, shard), lambda _: self._count_from(shard + SHARD_WORKERS))

    # On the shard's worker

    def _count(self, shard: int) -> None:
        sizes = [ref.size for ref in self._files.refs(bytes([shard]), last_shard=shard)]
        self._usage[shard] = BlobUsage(len(sizes), sum(sizes))

    @contextmanager
    def _changing(self, digest: bytes) -> Iterator[None]:
        """Keep the usage in step with what the block does to this blob's file."""
        before = self._files.size(digest)
        try:
            yield
        finally:
            after = self._files.size(digest)
            usage = self._usage[digest[0]]
            self._usage[digest[0]] = BlobUsage(
                blobs=max(0, usage.blobs + (after is not None) - (before is not None)),
                bytes=max(0, usage.bytes + (after or 0) - (before or 0)),
            )

    def _put(self, digest: bytes, parts: Sequence[bytes]) -> BlobStatus | WriteFailed:
        if digest_of(parts) != digest:
            return BlobStatus.DAMAGED
        if self._verify(digest) is not BlobStatus.INTACT:
            try:
                with self._changing(digest):
                    self._files.write(digest, parts)
            except OSError as error:
                return WriteFailed(f"cannot write to {self._files.folder}: {error.strerror or error}")
        return BlobStatus.INTACT

    def _verify(self, digest: bytes) -> BlobStatus:
        status = self._files.verify(digest)
        if status is BlobStatus.DAMAGED:
            self._quarantine(digest)
        elif status is BlobStatus.INTACT:
            try:
                self._files.sync(digest)
            except OSError:
                return BlobStatus.MISSING
        return status

    def _load(self, digest: bytes) -> bytes | BlobStatus:
        found = self._files.read(digest)
        if found is BlobStatus.DAMAGED:
            self._quarantine(digest)
        return found

    def _quarantine(self, digest: bytes) -> None:
        with self._changing(digest):
            self._files.quarantine(digest)

    def _delete(self, digest: bytes) -> None:
        if not self._owns_folder():
            return
        with self._deleting, self._changing(digest):  # two workers would take each other's file lock for a pin
            self._files.delete(digest)
