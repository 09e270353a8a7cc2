"""The heal report after long cuts: it calls sent twice what the sink saw twice, and is the same on every replica."""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Any

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, dice, run
from tests.simulation.planted import Patch, only

from actonce.engine.context import Context
from actonce.facade.status import partition_report
from actonce.model.agent import Agent
from actonce.sim.cluster import Cluster, simulate
from actonce.sim.feed import Feed, FeedSink
from actonce.sim.plan import Mix
from actonce.sim.run import Run, Scenario, Work
from actonce.sim.world import SimWorld
from actonce_crdt import Json, State, decode

BOTH_ACT = 2
"""The first seed on which both sides of a cut act. On others the lone replica waits."""


def make_agent(world: SimWorld, feed: Feed) -> Agent:
    """Two posts a task."""
    agent = new_agent("kevin", guard="available")
    agent.sink("room", FeedSink(feed, world))

    @agent.task("reply")
    async def reply(ctx: Context, work_s: float) -> Json:
        for _ in range(2):
            await anyio.sleep(world.rng.uniform(0.0, work_s))
            await world.alive()
            await ctx.post("room", {"by": world.name})
        return world.name

    return agent


def reports(cluster: Cluster) -> list[str]:
    return [partition_report.canonical(partition_report.report(engine.ledger.state)) for engine in cluster.live()]


def surplus(cluster: Cluster) -> dict[str, int]:
    """Effect -> requests that the feed carried out beside the first one."""
    return {key: count - 1 for key, count in Counter(cluster.feed.keys()).items() if count > 1}


def check(cluster: Cluster) -> dict[str, Any]:
    """Whatever the report calls sent, the sink saw; what the sink saw more often is listed as unknown or in doubt."""
    found = partition_report.report(cluster.live()[0].ledger.state)
    assert len(set(reports(cluster))) == 1, "replicas that have synced say different things"
    for engine in cluster.live():
        entries = ((entry.id, decode(entry.data)) for entry in engine.ledger.document.entries())
        assert partition_report.report(State.fold(entries)) == found, "it depends on the order of arrival"
    saw, sends = surplus(cluster), {row["effect"]: len(row["sends"]) - 1 for row in found["doubled"]}
    perhaps = {row["effect"]: len(row["unknown"]) + len(row["doubts"]) for row in found["doubts"]}
    for key in saw.keys() | sends.keys():
        assert sends.get(key, 0) <= saw.get(key, 0) <= sends.get(key, 0) + perhaps.get(key, 0), key
    return found


async def two_sides(seed: int) -> Cluster:
    """Cut for longer than the grace; the same messages reach both sides, others only one; healed when all is quiet."""
    cluster, random = Lab(make_agent, "abc", seed=seed), dice(seed, "sides")
    await cluster.meet()
    side = random.choice(["a", "b", "c"])
    pairs = [pair for other in "abc" if other != side for pair in ((side, other), (other, side))]
    for pair in pairs:
        cluster.cut(*pair)
    await asyncio.sleep(cluster.settings.suspicion_s + cluster.settings.grace_s + 0.5)
    for number in range(10):
        for name in "abc" if number % 2 else random.choice("abc"):
            cluster.submit(name, "reply", 0.1, f"k{number}")
    await asyncio.sleep(random.uniform(3.0, 5.0))
    for pair in pairs:
        cluster.uncut(*pair)
    assert await cluster.until(lambda: all(not e.claims.open for e in cluster.live()) and cluster.converged(), 30.0)
    return cluster


@pytest.mark.seeds(quick=[BOTH_ACT])
@pytest.mark.modes(guard="available")
def test_what_the_report_calls_doubled_is_what_the_sink_saw(seed: int) -> None:
    async def scenario() -> None:
        cluster = await two_sides(seed)
        found = check(cluster)
        assert {row["effect"] for row in found["doubled"]} == surplus(cluster).keys()
        assert sum(len(row["sends"]) - 1 for row in found["doubled"]) == sum(surplus(cluster).values())
        tasks = {key.rpartition("/")[0] for key in surplus(cluster)}
        assert {row["task"] for row in found["ran_twice"]} == tasks
        # On some seeds the lone replica waits, as it cannot know who acted without it.
        assert tasks == {f"reply/k{number}" for number in (1, 3, 5, 7, 9)} or (not tasks and seed != BOTH_ACT)
        for row in found["doubled"]:
            posts = [post for post in cluster.feed.posts if post.key == row["effect"]]
            assert {(post.replica, post.fence) for post in posts} == {(one["by"], one["epoch"]) for one in row["sends"]}
            assert {post.at for post in posts} == {one["receipt"]["at"] for one in row["sends"]}
        for row in found["ran_twice"]:
            assert {one["result"] for one in row["outcomes"]} == {one["by"] for one in row["outcomes"]}
            assert len(row["outcomes"]) == 2
        assert found["doubts"] == []

    run(scenario)


def receipt_of_the_other_side_forgotten(patch: Patch) -> None:
    """Only the receipt that counts is looked at."""
    history = State.history_of_effect

    def joined(self: State, key: str) -> list[Any]:
        effect = self.effects[key]
        return [one for one in history(self, key) if one in (effect.intent, effect.receipt, effect.doubt)]

    patch.setattr(State, "history_of_effect", joined)


def order_of_arrival_told(patch: Patch) -> None:
    """The report lists disputes as they came in."""
    report = partition_report.report

    def arrived(state: State) -> partition_report.Row:
        found, came = report(state), list(state.disputes.disputed)
        return {**found, "doubled": sorted(found["doubled"], key=lambda row: came.index(row["effect"]))}

    patch.setattr(partition_report, "report", arrived)


@pytest.mark.slow
@pytest.mark.parametrize("fault", [receipt_of_the_other_side_forgotten, order_of_arrival_told])
def test_planted_bugs_are_found(fault: Any, bug_patch: Patch) -> None:
    fault(bug_patch)
    with pytest.raises(AssertionError):
        run(lambda: _checked(BOTH_ACT))


async def _checked(seed: int) -> None:
    cluster = await two_sides(seed)
    found = check(cluster)
    assert {row["effect"] for row in found["doubled"]} == surplus(cluster).keys()


ROUGH = Scenario(
    replicas=(2, 4),
    seconds=8.0,
    tasks=30,
    work=(Work("reply", lambda number: 0.5 if number % 3 else 2.0),),
    mix=only(
        (0.2, 1.5),
        Mix(partition_s=(1.0, 4.0), down_s=(0.0, 2.0), pause_s=(0.1, 4.0)),
        **{"Partition": 4, "Crash": 2, "Pause": 2, "CutLink": 1, "Skew": 0, "Leave": 1},
    ),
)
DEATHS = only((0.2, 1.0), Mix(), Crash=3, Leave=1)
CONNECTED = Scenario(replicas=(3, 3), seconds=6.0, tasks=25, work=ROUGH.work, mix=DEATHS)


async def rough(seed: int, scenario: Scenario) -> tuple[Cluster, dict[str, Any]]:
    one = Run(seed, scenario, make_agent, None)
    outcome = await one.outcome()
    assert outcome.violations == [], outcome.plan
    return one.cluster, check(one.cluster)


@pytest.mark.seeds(slow=[1])
def test_reports_on_bad_days(seed: int) -> None:
    cluster, found = simulate(lambda: rough(seed, ROUGH))
    listed = {row["effect"] for section in ("doubled", "doubts") for row in found[section]}
    assert surplus(cluster).keys() <= listed


@pytest.mark.seeds(slow=[1])
@pytest.mark.modes(guard="available")
def test_no_double_is_reported_where_replicas_only_die(seed: int) -> None:
    cluster, found = simulate(lambda: rough(seed, CONNECTED))
    assert surplus(cluster) == {}
    assert found["doubled"] == []
    assert found["ran_twice"] == []
