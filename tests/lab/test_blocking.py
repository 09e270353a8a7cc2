"""A handler that blocks for longer than suspicion and grace keeps its task, and the others see its replica alive."""

import asyncio
import time
from pathlib import Path

import pytest
from tests.lab.support import WAIT_S, loaded

from actonce.core.settings import LAN

LOOK_S = 0.1
pytestmark = [pytest.mark.anyio, pytest.mark.slow]


@pytest.mark.parametrize(("block_s", "is_strict"), [(3.0, False), pytest.param(20.0, True, marks=pytest.mark.soak)])
async def test_a_blocking_handler_looks_alive(block_s: float, is_strict: bool, tmp_path: Path) -> None:
    """The strict form also fails on one late heartbeat, so it needs a quiet machine."""
    assert LAN.suspicion_s + LAN.grace_s < block_s
    async with loaded(tmp_path, 5.0, work_s=0.01, ACTONCE_LAB_BLOCK_S=str(block_s)) as stage:
        replicas = stage.mesh.replicas
        tasks = ["thread/1", "thread/2", "thread/3", "loop/1"]
        for task in tasks:
            kind, _, key = task.partition("/")
            status, _ = await replicas[0].wire.ask("POST", "/submit", {"kind": kind, "key": key}, limit_s=WAIT_S)
            assert status == 202
        deadline, oldest_s, ages = time.monotonic() + len(tasks) * block_s + WAIT_S, 0.0, 0
        while time.monotonic() < deadline:
            rows = [row for row in await replicas[0].get("/tasks?limit=10000") if row["task"] in tasks]
            if all(row["state"] == "done" for row in rows):
                break
            for replica in replicas:
                facts = await replica.get("/status")
                if is_strict:
                    assert facts["view"]["members"] == ["a", "b", "c"], facts
                    assert facts["view"]["lingering"] == [], facts
                others = [other["contact_age_s"] for other in facts["replicas"] if other["name"] != replica.name]
                oldest_s, ages = max(oldest_s, *others), ages + len(others)
            await asyncio.sleep(LOOK_S)
        stories = [(await replicas[0].get(f"/explain/{task.replace('/', '%2F')}"))["story"] for task in tasks]
    print(f"oldest of {ages} contacts: {oldest_s:.3f} s")
    assert [sum("claimed it" in line for line in story) for story in stories] == [1] * len(tasks), stories
    assert all("finished it" in story[-1] for story in stories), stories
    assert 0 < oldest_s < (LAN.contact_window_s if is_strict else block_s)
