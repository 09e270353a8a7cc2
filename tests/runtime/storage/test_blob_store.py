"""The contract of `BlobStore`, for the files and for the simulated twin; and what only the files promise."""

import asyncio
import errno
import os
import stat
from contextlib import contextmanager

import pytest

from actonce.core.blob_store import BlobSlice, BlobStatus, WriteFailed
from actonce.sim.blobs import BlobDisk, SimBlobStore
from actonce.sim.process import Process
from actonce.storage.blobs.files import BlobFiles
from actonce.storage.blobs.store import FileBlobStore
from actonce_crdt import BlobRef

pytestmark = pytest.mark.anyio

DATA = bytes(range(256)) * 100
REF = BlobRef.of(DATA)


async def reply_of(operation, *arguments):
    answer = asyncio.get_running_loop().create_future()
    operation(*arguments, answer.set_result)
    assert not answer.done()
    return await asyncio.wait_for(answer, 60)


class OnFiles:
    def __init__(self, folder, monkeypatch):
        self.folder = folder
        self.files = BlobFiles(folder)
        self.monkeypatch = monkeypatch
        self.store = FileBlobStore(folder, asyncio.get_running_loop().call_soon_threadsafe)
        self.pinned = self.files.pinned

    def restart(self):
        self.close()
        self.store = FileBlobStore(self.folder, asyncio.get_running_loop().call_soon_threadsafe)

    def close(self):
        self.store.close()

    def damage(self, digest):
        self.files.path(digest).write_bytes(b"\xff" + DATA[1:])

    @contextmanager
    def full(self):
        def refuse(descriptor):
            if stat.S_ISREG(os.fstat(descriptor).st_mode):
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

        with self.monkeypatch.context() as patch:
            patch.setattr(os, "fsync", refuse)
            yield


class Simulated:
    def __init__(self, folder, monkeypatch):
        self.disk = BlobDisk()
        self.damage = self.disk.damage
        self.start()

    def start(self):
        self.process = Process(asyncio.get_running_loop(), "a")
        self.store = SimBlobStore(self.process, self.disk, lambda: 0.001)

    def restart(self):
        self.close()
        self.start()

    def close(self):
        self.process.kill()

    @contextmanager
    def switched_on(self, name):
        setattr(self.disk, name, True)
        yield
        setattr(self.disk, name, False)

    def full(self):
        return self.switched_on("full")

    def pinned(self):
        return self.switched_on("pinned")


@pytest.fixture(params=[OnFiles, Simulated])
async def rig(request, tmp_path, monkeypatch):
    made = request.param(tmp_path, monkeypatch)
    yield made
    made.close()


async def test_a_blob_is_stored_once_and_read_back(rig):
    store = rig.store
    assert await reply_of(store.identify, DATA) == REF
    assert await reply_of(store.load, REF.digest) is BlobStatus.MISSING
    assert await reply_of(store.put, REF.digest, [DATA[:9], DATA[9:]]) is BlobStatus.INTACT
    assert await reply_of(store.put, REF.digest, [DATA]) is BlobStatus.INTACT
    assert store.usage == (1, len(DATA))
    assert await reply_of(store.load, REF.digest) == store.read(REF.digest) == DATA
    assert await reply_of(store.load_slice, REF.digest, len(DATA) - 3, 9) == BlobSlice(DATA[-3:], len(DATA))
    assert await reply_of(store.load_slice, REF.digest, len(DATA), 9) is None
    assert await reply_of(store.missing, [bytes(32), REF.digest]) == [bytes(32)]


async def test_bytes_that_do_not_match_their_digest_are_not_stored(rig):
    assert await reply_of(rig.store.put, REF.digest, [DATA[1:]]) is BlobStatus.DAMAGED
    assert await reply_of(rig.store.verify, REF.digest) is BlobStatus.MISSING


@pytest.mark.parametrize("operation", ["load", "verify"])
async def test_damage_is_reported_once_and_never_returned(rig, operation):
    await reply_of(rig.store.put, REF.digest, [DATA])
    rig.damage(REF.digest)
    assert rig.store.read(REF.digest) is None
    assert await reply_of(getattr(rig.store, operation), REF.digest) is BlobStatus.DAMAGED
    assert await reply_of(getattr(rig.store, operation), REF.digest) is BlobStatus.MISSING
    assert rig.store.usage == (0, 0)


async def test_a_put_repairs_a_damaged_copy(rig):
    await reply_of(rig.store.put, REF.digest, [DATA])
    rig.damage(REF.digest)
    assert await reply_of(rig.store.put, REF.digest, [DATA]) is BlobStatus.INTACT
    assert rig.store.read(REF.digest) == DATA


async def test_operations_on_one_digest_keep_their_order(rig):
    rig.store.put(REF.digest, [DATA], lambda result: None)
    rig.store.delete(REF.digest)
    assert await reply_of(rig.store.verify, REF.digest) is BlobStatus.MISSING
    rig.store.delete(REF.digest)
    rig.store.put(REF.digest, [DATA], lambda result: None)
    assert await reply_of(rig.store.verify, REF.digest) is BlobStatus.INTACT


async def test_a_full_disk_keeps_nothing_and_recovers(rig):
    with rig.full():
        failure = await reply_of(rig.store.put, REF.digest, [DATA])
    assert isinstance(failure, WriteFailed)
    assert "No space left on device" in failure.reason
    assert rig.store.usage == (0, 0)
    assert await reply_of(rig.store.put, REF.digest, [DATA]) is BlobStatus.INTACT


async def test_a_backup_pins_all_blobs(rig):
    await reply_of(rig.store.put, REF.digest, [DATA])
    with rig.pinned():
        rig.store.delete(REF.digest)
        assert await reply_of(rig.store.verify, REF.digest) is BlobStatus.INTACT


async def test_blobs_are_listed_in_pages_and_counted_after_a_restart(rig):
    values = [b"%d" % number for number in range(25)]
    refs = sorted(map(BlobRef.of, values))
    await asyncio.gather(*(reply_of(rig.store.put, BlobRef.of(value).digest, [value]) for value in values))
    rig.restart()
    assert await reply_of(rig.store.page, b"", 10) == refs[:10]
    assert await reply_of(rig.store.page, refs[9].digest, 20) == refs[10:]
    async with asyncio.timeout(60):
        while rig.store.usage != (25, sum(map(len, values))):
            await reply_of(rig.store.verify, REF.digest)


def test_files_are_private_and_a_start_removes_half_written_ones(tmp_path):
    files = BlobFiles(tmp_path)
    files.write(REF.digest, [DATA])
    (files.folder / "incoming" / "torn").write_bytes(DATA[:9])
    files.remove_incomplete()
    found = [files.folder, *files.folder.rglob("*")]
    assert [path for path in found if path.is_file()] == [files.path(REF.digest)]
    assert [path for path in found if path.stat().st_mode & 0o077] == []
