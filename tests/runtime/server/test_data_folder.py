"""A real replica whose data folder is deleted, replaced or moved while it runs."""

import asyncio
import errno
import re
import shutil
import tempfile
from pathlib import Path

import pytest
from tests.runtime.server.embedded import WAIT_S, Work, replica, sees

from actonce.core.errors import NotSettled
from actonce.facade.queries import Queries
from actonce.facade.status import reporting
from actonce.storage.sqlite.place import Place
from actonce_crdt import BlobRef

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def rescues_stay_in_the_test(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))


def is_ready(engine):
    return Queries(engine).is_ready()


def is_not_ready(engine):
    return not is_ready(engine)


async def reply(one, key):
    return await (await one.submit("reply", "hello", key=key)).result()


def delete(folder):
    shutil.rmtree(folder)


def replace_folder(folder):
    copy = shutil.copytree(folder, folder.with_name("copy"))
    shutil.rmtree(folder)
    copy.rename(folder)


def replace_database(folder):
    Path(shutil.copy(folder / "journal.db", folder / "copy")).rename(folder / "journal.db")


@pytest.mark.parametrize("mistake", [delete, replace_folder, replace_database])
def test_a_replica_without_its_journal_stops_and_saves_a_copy(tmp_path, caplog, mistake):
    async def scenario():
        work = Work()
        async with replica(work, tmp_path) as a:
            await reply(a, "first")
            mistake(tmp_path / "a")
            await sees(a, is_not_ready)
            with pytest.raises(NotSettled, match="data folder of replica a was deleted"):
                await reply(a, "second")
            status = await a.inspect(reporting.status)
            leaves_at = asyncio.get_running_loop().time()
        assert asyncio.get_running_loop().time() - leaves_at < 9, "it has waited out its drain time"
        assert not status["acting"]
        assert status["degraded"][0] in caplog.text

        copy = re.search(r"large values, in (\S+)\. To go on", status["degraded"][0])[1]
        shutil.copytree(copy, tmp_path / "a", dirs_exist_ok=True)
        async with replica(work, tmp_path, new=False) as a:
            await reply(a, "first")
            await reply(a, "second")
        assert len(work.posts) == 2

    asyncio.run(scenario())


def test_a_moved_folder_holds_work_up_until_it_is_back(tmp_path):
    async def scenario():
        work = Work()
        async with replica(work, tmp_path) as a:
            task = await a.submit("waits", None)
            await work.begun.wait()
            (tmp_path / "a").rename(tmp_path / "elsewhere")
            await sees(a, is_not_ready)
            assert "move it back" in (await a.inspect(reporting.degraded))[0]
            work.go.set()
            result = asyncio.ensure_future(task.result())
            assert not (await asyncio.wait([result], timeout=0.5))[0]
            (tmp_path / "elsewhere").rename(tmp_path / "a")
            assert await asyncio.wait_for(result, WAIT_S) == "done"
            await sees(a, is_ready)

    asyncio.run(scenario())


def test_the_replica_leaves_a_successor_on_its_path_alone(tmp_path):
    async def scenario():
        work = Work()
        large = "x" * 100_000
        first = await replica(work, tmp_path).__aenter__()
        await first.settled()
        delete(tmp_path / "a")
        async with replica(work, tmp_path) as second:
            await (await second.submit("reply", large, key="large")).result()
            await sees(first, is_not_ready)
            blobs = await first.inspect(lambda engine: engine.world.blobs)
            listed = asyncio.get_running_loop().create_future()
            blobs.page(b"", 10, lambda refs: listed.get_loop().call_soon_threadsafe(listed.set_result, refs))
            refs: list[BlobRef] = await listed
            assert refs
            for ref in refs:
                blobs._delete(ref.digest)  # as its collector would, since none of its tasks needs them
            await first.__aexit__(None, None, None)
            assert all(blobs.read(ref.digest) for ref in refs)
            assert (tmp_path / "a" / "journal.db-wal").exists()
            assert await second.inspect(is_ready)

    asyncio.run(scenario())


def test_a_file_system_that_hiccups_stops_nothing(tmp_path, monkeypatch):
    file = tmp_path / "journal.db"
    file.touch()
    place = Place(file)

    def look_despite(code):
        def fail(path):
            raise OSError(code, "hiccup")

        with monkeypatch.context() as patch:
            patch.setattr(Path, "stat", fail)
            place.look()
        assert not place.is_lost

    for _ in range(3):
        look_despite(errno.ENOENT)
        look_despite(errno.ESTALE)
        look_despite(errno.EIO)
        place.look()


def test_a_release_folder_may_switch_if_it_links_to_the_same_data(tmp_path):
    (tmp_path / "journal.db").touch()
    for release in ("old", "new"):
        (tmp_path / release).symlink_to(tmp_path)
    place = Place(tmp_path / "old" / "journal.db")
    (tmp_path / "new").rename(tmp_path / "old")
    for _ in range(3):
        place.look()
    assert not place.is_lost
