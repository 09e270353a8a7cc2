"""The fault `Offline` cuts a replica off from both its peers and its sinks."""

import asyncio
import json

import pytest
from click.testing import CliRunner
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce import SinkRefused, SinkUnknown
from actonce.cli.main import commands
from actonce.core.world import nothing
from actonce.sim.feed import FeedSink
from actonce.sim.plan import CutLink, Offline
from actonce.sim.run import Run, Scenario

AGENT = """
from actonce import Agent, CallableSink

agent = Agent("bot", guard="available")  # so that an offline replica goes on, and meets refusals
agent.sink("room", CallableSink(lambda body, key: None, lookup=lambda key: None))

@agent.task("reply", example="hello", retries=0)
async def reply(ctx, text):
    await ctx.post("room", text)
"""


def test_an_offline_sink_loses_an_answer_and_then_refuses():
    async def scenario():
        lab = Lab(new_agent("bot"), "ab")
        lab.launch()
        sink = FeedSink(lab.feed, lab.world("a"))
        with pytest.raises(SinkUnknown):
            await sink.publish("hello", "under way", 1, gate=lambda: lab.feed.offline.update(["a"]))
        with pytest.raises(SinkRefused):
            await sink.publish("hello", "refused", 1, nothing)
        with pytest.raises(SinkUnknown):
            await sink.lookup("under way")
        await FeedSink(lab.feed, lab.world("b")).publish("hello", "elsewhere", 1, nothing)
        return lab.feed.keys()

    assert run(scenario) == ["under way", "elsewhere"]


@pytest.mark.parametrize(
    ("plan", "expected"),
    [
        ((Offline(0, "a", 0.4), Offline(0.2, "a", 0.4)), [("a", 4), ("a", 4), ("a", 4), ("", 0)]),
        ((Offline(0, "a", 0.4), Offline(0.2, "b", 0.4)), [("a", 4), ("ab", 6), ("b", 4), ("", 0)]),
        ((Offline(0, "a", 0.4), CutLink(0.2, "a", "b", 0.4)), [("a", 4), ("a", 4), ("", 2), ("", 0)]),
        ((CutLink(0, "a", "b", 0.4), Offline(0.2, "a", 0.4)), [("", 2), ("a", 4), ("a", 4), ("", 0)]),
        ((Offline(0, "a", 1000),), [("a", 4)] * 4),
    ],
)
def test_overlapping_faults_each_last_their_time_or_until_the_heal(plan, expected):
    async def scenario():
        seed = Run(1, Scenario(seconds=1.0, work=()), lambda world, feed: new_agent("bot"), plan)
        cluster = seed.cluster
        outcome = asyncio.create_task(seed.outcome())
        assert await cluster.until(lambda: cluster.network.cuts, 20)
        seen = []
        for pause_s in (0.1, 0.2, 0.2, 0.2):
            await asyncio.sleep(pause_s)
            seen.append(("".join(cluster.feed.offline), len(cluster.network.cuts)))
        assert (await outcome).violations == []
        assert not cluster.feed.offline
        return seen

    assert run(scenario) == expected


@pytest.mark.slow
@pytest.mark.parametrize("options", [(), ("--only", "offline")])
def test_the_command_fails_a_users_sinks_only_on_request(tmp_path, options):
    (tmp_path / "bot.py").write_text(AGENT)
    size = ("--seeds", "1", "--jobs", "1", "--seconds", "15", "--partition", "20s")
    done = CliRunner().invoke(commands, ["simulate", f"{tmp_path / 'bot.py'}:agent", *size, *options, "--json"])
    report = json.loads(done.stdout)
    assert (done.exit_code, report["violations"]) == (0, 0)
    assert ("doubts refused" in report["sometimes"]) == bool(options)
