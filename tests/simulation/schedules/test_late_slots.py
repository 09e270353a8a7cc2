"""Slots where the mesh is back right after the last of several: that one is late, those before it were missed."""

from __future__ import annotations

import pytest
from tests.runtime.harness import run
from tests.simulation.schedules.clockwork import Clockwork

from actonce.model.schedule import Missed, Overlap


async def back_after_the_last(missed: Missed, overlap: Overlap) -> list[str]:
    """The slots that ran, of 22:20, 22:30, 22:40 and 22:50: the mesh is down from 22:13:30 to 22:50:05."""
    cluster = Clockwork(1, "ab", "*/10 * * * *", missed=missed, overlap=overlap, work_s=1.0)
    await cluster.form()
    await cluster.at(10)
    for name in "ab":
        cluster.kill(name)
    await cluster.at(2205)
    for name in "ab":
        cluster.start(name)
    assert await cluster.whole()
    await cluster.at(2240)
    await cluster.rest()
    assert set(cluster.slots().values()) == {1}
    return sorted(slot[11:16] for slot in cluster.slots())


@pytest.mark.parametrize("overlap", ["skip", "queue", "allow"])
def test_the_last_slot_stands_for_those_that_were_missed_before_it(overlap: Overlap) -> None:
    assert run(back_after_the_last, "once", overlap) == ["22:50"]


@pytest.mark.slow
@pytest.mark.parametrize("overlap", ["skip", "queue", "allow"])
def test_the_last_slot_runs_behind_all_that_were_missed_before_it(overlap: Overlap) -> None:
    assert run(back_after_the_last, "all", overlap) == ["22:20", "22:30", "22:40", "22:50"]
