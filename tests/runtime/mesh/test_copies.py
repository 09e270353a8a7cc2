"""Readiness and leaving over real threads, sockets and disks, with a joiner whose disk refuses large values."""

from contextlib import AsyncExitStack
from dataclasses import replace

import anyio
import pytest
from tests.runtime.mesh.real_replicas import WAIT_S, http, replica

from actonce.core.settings import LAN

pytestmark = [pytest.mark.anyio, pytest.mark.slow]
LARGE = "x" * 100_000


async def until(condition):
    with anyio.fail_after(WAIT_S):
        while not await condition():
            pass


async def test_the_last_copy_is_announced_and_kept_until_the_joiner_has_it(tmp_path, caplog):
    async def old_knows_of_the_gap():
        return (await http(old.address, "/status"))[1]["copies"]["under_replicated"]

    async def retire_is_refused():
        status, answer = await http(new.address, "/retire", {"name": "old", "stopped": True})
        assert status != 200
        return "may hold the last copy" in answer["error"]

    async def new_is_ready():
        return (await http(new.address, "/readyz"))[0] == 200

    obstacle = tmp_path / "new" / "blobs"
    async with AsyncExitStack() as stack:
        async with replica(tmp_path, "old", new=True, settings=replace(LAN, drain_s=2.0)) as old:
            handle = await old.submit("reply", LARGE)
            await handle.result(timeout_s=WAIT_S)
            obstacle.parent.mkdir()
            obstacle.symlink_to(tmp_path / "absent")
            new = await stack.enter_async_context(replica(tmp_path, "new", join=[old.address]))
            await until(old_knows_of_the_gap)
            assert not await new_is_ready()
        assert "the drain time is over, and this replica may hold the last copy" in caplog.text
        await until(retire_is_refused)

        obstacle.unlink()
        caplog.clear()
        async with replica(tmp_path, "old", join=[new.address]):
            await until(new_is_ready)
        assert "last copy" not in caplog.text
        assert (await http(new.address, f"/result/{handle.id}"))[1]["result"] == LARGE
