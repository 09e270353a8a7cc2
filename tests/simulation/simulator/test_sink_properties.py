"""A sink's properties reach its stand-ins in the simulator and the harness, and a `Failover` around it."""

from dataclasses import asdict, replace
from types import SimpleNamespace

import pytest
from tests.agents import new_agent

from actonce import CallableSink, Failover
from actonce.core.sink import SinkProperties
from actonce.sim.adopt import Adopted, work_of
from actonce.sim.plan import Crash
from actonce.sim.run import Scenario, run_seed
from actonce.testing.sinks import RecordingSink

DECLARED = SinkProperties(
    **{name: True if default is False else 7.0 for name, default in asdict(SinkProperties()).items()}
)
"""No property has its default, also one that is added later."""


def declaring_sink():
    return SimpleNamespace(publish=print, **asdict(DECLARED))


def test_the_simulator_keeps_every_property():
    agent = new_agent("shop", sinks={"bank": declaring_sink()})
    adopted = Adopted(agent)(SimpleNamespace(process=SimpleNamespace(pid=1)), None)
    assert SinkProperties.of(adopted.sinks["bank"]) == DECLARED


@pytest.mark.parametrize(("is_called", "timeout_s"), [(True, 7.0), (False, 0.0)])
def test_the_harness_keeps_every_property_but_waits_only_for_a_sink_that_it_calls(is_called, timeout_s):
    sink = RecordingSink(
        "bank", declaring_sink(), agent="shop", is_called=is_called, sent=[], wall=float, loses_answer=bool
    )
    assert SinkProperties.of(sink) == replace(DECLARED, publish_timeout_s=timeout_s)


def test_a_failover_keeps_every_property_of_its_service():
    """Keys are shortened for each endpoint, and a channel's sink is never an endpoint."""
    sink = Failover(declaring_sink(), declaring_sink(), one_store=True)
    assert SinkProperties.of(sink) == replace(DECLARED, short_key=False, never_pauses=False)


def test_attributes_may_be_inherited_computed_set_late_or_absent():
    class Base:
        can_lookup = True

    class Mine(Base):
        @property
        def dedupe_window_s(self):
            return 2 * self.publish_timeout_s

    sink = Mine()
    sink.publish_timeout_s = 3.0
    assert SinkProperties.of(sink) == SinkProperties(can_lookup=True, dedupe_window_s=6.0, publish_timeout_s=3.0)


@pytest.mark.parametrize(
    "options",
    [
        {"lookup": print, "short_key": True, "publish_timeout_s": 1},
        {"dedupe_window_s": "1h", "dedupe_concurrent": True},
        pytest.param({"lookup": print, "lookup_lag_s": 45, "publish_timeout_s": 1}, marks=pytest.mark.slow),
        pytest.param({"dedupe_window_s": "1h"}, marks=pytest.mark.slow),
    ],
    ids="+".join,
)
def test_a_simulated_takeover_settles_a_post_as_its_sink_declares(options):
    agent = new_agent("shop")
    agent.sink("bank", CallableSink(print, **options))

    @agent.task("pay", example=40)
    async def pay(ctx, euros):
        await ctx.post("bank", euros)

    def make_agent(world, feed):
        feed.delay_s = (0.4, 0.5)
        return Adopted(agent)(world, feed)

    found = run_seed(1, Scenario(seconds=1.0, tasks=9, work=work_of(agent, {})), make_agent, (Crash(0.8, "a", 0.1),))
    assert (found.violations, found.doubled, found.posts) == ([], 0, found.acknowledged)
    assert found.doubts
    assert (found.heal_s < 10) == ("short_key" in options or "dedupe_concurrent" in options)
