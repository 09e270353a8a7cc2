"""What a partition costs the archive: nothing if it is short, and no wait for a periodic announcement if it is long."""

import asyncio
from dataclasses import replace

import pytest
from tests.runtime.harness import run
from tests.simulation.archive.archiving import Archiving, keys

from actonce.core.settings import EAGER_ARCHIVE
from actonce.mesh import archive_sync, compaction

pytestmark = pytest.mark.modes(guard="available")

PATIENT = replace(EAGER_ARCHIVE, archive_after_s=1.0, compact_absent_after_s=600.0)
LINKS_OF_C = ("ac", "ca", "bc", "cb")
PAUSE_S = compaction.SILENCE_WAITS * PATIENT.archive_after_s


async def partitioned(seconds, settings=PATIENT, payload=None):
    """Both sides have run the same ten tasks."""
    mesh = Archiving(settings=settings)
    await mesh.meet()
    assert await mesh.whole()
    for link in LINKS_OF_C:
        mesh.cut(*link)
    began = mesh.loop.time()
    await asyncio.sleep(2.0)
    for name in "ac":
        await mesh.work(name, keys(10), payload)
    await asyncio.sleep(began + seconds - mesh.loop.time())
    return mesh


def heal(mesh):
    """With new links: the old ones would deliver every update that they have held."""
    for name in "ab":
        mesh.network.drop(name, "c")
    for link in LINKS_OF_C:
        mesh.uncut(*link)


def archived(mesh):
    return [not engine.ledger.archive.is_empty for engine in mesh.live()]


def test_a_short_partition_heals_without_copying_rows():
    async def scenario():
        mesh = await partitioned(5.0)
        assert not any(archived(mesh))
        heal(mesh)
        await mesh.settle()
        assert not any(engine.archive_sync.counts["updates_held"] for engine in mesh.live())
        await mesh.happens(lambda: all(archived(mesh)), "archiving")

    run(scenario)


def test_archiving_resumes_in_a_long_partition():
    assert all(run(lambda: _archived_after(2.0 + PAUSE_S + 1.0)))


def test_a_large_document_is_archived_at_once():
    settings = replace(PATIENT, document_bytes_max=400_000)
    assert all(run(lambda: _archived_after(5.0, settings, "x" * 10_000)))


async def _archived_after(*arguments):
    return archived(await partitioned(*arguments))


@pytest.mark.parametrize("is_planted", [False, True], ids=["as it is", "periodic announcements only"])
def test_rewritten_rows_are_announced_at_once(is_planted, monkeypatch):
    monkeypatch.setattr(archive_sync, "NEWS_HEARTBEATS", 600)
    if is_planted:
        monkeypatch.setattr(archive_sync, "URGENT_HEARTBEATS", 0)

    async def scenario():
        mesh = await partitioned(6.0, EAGER_ARCHIVE)
        heal(mesh)
        assert await mesh.whole()
        await asyncio.sleep(1.0)
        engines = mesh.live()
        assert any(engine.archive_sync.counts["rows_fetched"] for engine in engines)
        told = [
            feed.told.number == engine.ledger.archive.committed_number
            for engine in engines
            for feed in engine.archive_sync._feeds.values()
        ]
        return all(told) and mesh.converged()

    assert run(scenario) is not is_planted
