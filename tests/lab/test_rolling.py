"""A rolling restart under load: each replica is asked to leave, and started again, one after the other."""

import asyncio
import math
import time
from functools import partial
from itertools import pairwise
from pathlib import Path

import pytest
from tests.lab.support import Loaded, loaded

from actonce.core.settings import LAN
from actonce.lab.demo.report import count_posts

RATE = 50.0
DEATH_S = LAN.suspicion_s + LAN.grace_s
"""What a message waits at least if its replica is taken for dead. That nobody waits for one that leaves is shown in
virtual time, in `test_crashes.py`; here other work of this host may hold up one restart or another, but not all."""
WAIT_S = 30.0
pytestmark = [pytest.mark.anyio, pytest.mark.soak]


def sent_more(stage: Loaded, than: float) -> bool:
    return len(stage.relay.deliveries) > than


@pytest.mark.parametrize("is_timed", [False, True])
async def test_a_rolling_restart_is_not_noticed(is_timed: bool, tmp_path: Path) -> None:
    """The timed form needs a quiet machine."""
    begins: list[float] = []
    async with loaded(tmp_path, RATE, work_s=0.01) as stage:
        mesh = stage.mesh
        for replica in mesh.replicas:
            begins.append(time.time())
            enough = len(stage.relay.deliveries) + RATE / 2
            await mesh.until("load", partial(sent_more, stage, enough))
            assert await asyncio.to_thread(replica.child.stop, WAIT_S) == 0
            mesh.start(replica)
            await mesh.until_whole()
        await stage.end()
        assert await mesh.converge(len(stage.messages)) == 1
        posts = await mesh.posts()
        status = await mesh.replicas[0].get("/status")
    lost, doubled = count_posts([message.id for message in stage.messages], posts)
    assert (lost, doubled, status["doubts"]) == ([], {}, 0)
    answered = {post["body"]["to"]: post["at"] for post in posts}
    waits = [(each.at, answered[each.message.id] - each.at) for each in stage.relay.deliveries]
    pauses = [longest(waits, *span) for span in pairwise([*begins, math.inf])]
    if is_timed:
        assert min(pauses) < DEATH_S, f"each restart was noticed as a death is: {pauses}"


def longest(waits: list[tuple[float, float]], since: float, until: float) -> float:
    return max(wait for at, wait in waits if since <= at < until)
