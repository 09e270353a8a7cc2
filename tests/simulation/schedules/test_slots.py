"""Slots of schedules where the two sides of a cut, or the clocks, do not agree."""

from __future__ import annotations

import pytest
from tests.runtime.harness import run
from tests.simulation.schedules.clockwork import Clockwork

from actonce.facade.status import health, reporting
from actonce.model.schedule import occurrence_text
from actonce.sim.world import EPOCH_S
from actonce_crdt import Done


@pytest.mark.slow
@pytest.mark.modes(guard="available")
def test_a_slot_that_runs_is_done_though_the_other_side_of_a_cut_skipped_it() -> None:
    """That side had taken the slot before over, and was still at it."""

    async def scenario() -> None:
        cluster = Clockwork(1, "ab", "*/5 * * * * *", overlap="skip", work_s=4.0)
        await cluster.form()
        await cluster.at(31)
        cluster.network.cut({"a"}, {"b"})
        await cluster.at(35.5)
        cluster.network.heal()
        await cluster.at(60)
        await cluster.rest()
        assert occurrence_text(int(EPOCH_S) + 35) in cluster.slots()

    run(scenario)


def test_a_slot_that_was_called_off_is_over_though_the_other_side_of_a_cut_skipped_it() -> None:
    """The word of that side comes while the handler still ends."""

    async def scenario() -> None:
        cluster = Clockwork(1, "a", "*/5 * * * * *", overlap="skip", work_s=4.0)
        await cluster.form()
        engine = cluster.engine("a")
        assert await cluster.until(lambda: bool(engine.executor.running), 10.0)
        [task] = engine.executor.running
        engine.commands.cancel(task, lambda word: None)
        engine.ledger.write(Done(task, engine.ledger.stamp(), "b", 0, True, b"\xc0", "skipped"))
        assert task in engine.executor.running
        await cluster.rest()
        assert task.removeprefix("cron:tick:") not in cluster.slots()

    run(scenario)


@pytest.mark.slow
def test_a_schedule_that_began_by_a_clock_that_was_ahead_says_when_it_goes_on() -> None:
    """The first replica was alone for a moment, and had settled all slots up to its own time."""

    async def scenario() -> None:
        cluster = Clockwork(1, "abc")
        cluster.skew("a", 300.0)
        await cluster.form()
        await cluster.at(30)
        before = cluster.slots()
        for engine in cluster.live():
            [row], [trouble] = reporting.schedules(engine), health.schedules(engine)
            assert trouble.startswith(f"schedule 'tick' is stalled until {row['settled_up_to']}. ")
        await cluster.at(320)
        await cluster.rest()
        assert min(cluster.slots() - before) == row["next"]
        assert not list(health.schedules(engine))

    run(scenario)
