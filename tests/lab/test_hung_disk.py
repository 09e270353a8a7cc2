"""A real replica notices that its journal or its blob store does not answer, and recovers with it."""

import threading
from dataclasses import replace

import anyio
import pytest
from tests.agents import new_agent

from actonce import LAN, Replica
from actonce.storage.blobs.store import FileBlobStore
from actonce.storage.sqlite.store import Store


async def until_degraded(replica, words):
    """Wait for a warning with these words, or with None for no warning about a disk."""
    with anyio.fail_after(60):
        while True:
            warnings = "\n".join((await replica.status())["degraded"])
            if words in warnings if words else "hung" not in warnings:
                return
            await anyio.sleep(0.02)


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.parametrize(
    ("part", "method", "words"),
    [
        (Store, "append", "replica a has a hung or very slow disk"),
        (FileBlobStore, "_put", "blob transfers stand still"),
    ],
    ids=["journal", "blobs"],
)
async def test_a_hung_disk_is_reported_until_it_answers(part, method, words, tmp_path, monkeypatch):
    answers = threading.Event()
    answers.set()
    write = getattr(part, method)
    monkeypatch.setattr(part, method, lambda *args, **options: answers.wait() and write(*args, **options))
    agent = new_agent("kevin")
    agent.task("size")(lambda ctx, payload: len(payload))
    settings = replace(LAN, disk_stall_s=1.0, submit_timeout_s=120.0)

    async def submit():
        handle = await replica.submit("size", "x" * 20_000)
        assert await handle.result(60) == 20_000

    async with Replica(agent, name="a", data=tmp_path, new=True, settings=settings) as replica:
        async with anyio.create_task_group() as group:
            answers.clear()
            group.start_soon(submit)
            try:
                await until_degraded(replica, words)
            finally:
                answers.set()
        await until_degraded(replica, None)
    async with Replica(agent, name="a", data=tmp_path, settings=settings) as replica:  # with its test commits
        await submit()
