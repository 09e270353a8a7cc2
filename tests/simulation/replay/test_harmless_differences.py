"""Differences in a rerun that stop no task: comments, and extra work in a retry."""

import runpy
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from tests.simulation.replay.deploying import deployed, release

from actonce.features.replay import records
from actonce.features.replay.clock import Clock
from actonce.testing import Harness

START = datetime(2027, 1, 4, 9, tzinfo=UTC)
STAMPED = """
async def job(ctx, items):
    for item in items:
        await ctx.step("look up", len, [item, next(ticks)])
    await ctx.wait_for("approval")
"""


@pytest.fixture
def load(tmp_path):
    ticks = iter(range(1000))

    def load(text):
        file = tmp_path / f"bot_{next(ticks)}.py"
        file.write_text(text)
        return release(runpy.run_path(str(file), {"ticks": ticks})["job"])

    return load


@pytest.mark.parametrize(
    ("text", "state"),
    [
        (f"# Looks up.\n{STAMPED}", "done"),
        (STAMPED.replace("ticks)])", "ticks)])  # in the stock's system"), "done"),
        (STAMPED.replace("    await ctx.wait", "\n    # Ask the desk.\n    await ctx.wait"), "done"),
        (f"{STAMPED}    return 1\n", "failed"),
    ],
    ids=["above", "on the call", "between", "code"],
)
def test_a_comment_is_no_edit(load, text, state):
    with Harness(load(STAMPED)) as bot:
        task = bot.submit("job", ["tea", "milk"])
        bot.skip("1m")
        bot.deploy(load(text))
        task.signal("approval", True)
        assert task.state == state


def test_a_record_of_release_0_4_0_is_compared_by_its_own_digest(load, monkeypatch):
    with Harness(load(STAMPED)) as bot:
        with monkeypatch.context() as patch:
            stored = records._stored_values
            patch.setattr(records, "_stored_values", lambda one: stored(one)[: records._STORED.index("version")])
            pack = records.Record.pack
            patch.setattr(records.Record, "pack", lambda one: pack(replace(one, fields=None)))
            task = bot.submit("job", ["tea", "milk"])
            bot.skip("1m")
        bot.deploy(load(STAMPED))
        task.signal("approval", True)
        assert task.state == "done"


@pytest.mark.parametrize(
    ("old", "new", "is_same"),
    [
        ("by 2027-01-05 09:00", "by 2027-01-05 10:00", True),
        ({"at": START.timestamp()}, {"at": START.timestamp() + 3600}, True),
        ([START.timestamp() * 1000], [START.timestamp() * 1000 + 3_600_000], True),
        (START, START + timedelta(seconds=1), True),
        ("by 2027-01-05 09:00", "until 2027-01-05 10:00", False),
        ("2027-01-05T09:00:00Z", "2027-01-06T09:00:00Z", False),
        ("2027-01-05", "2027-01-06", False),
        ({"account": 1_000_000_001}, {"account": 1_000_000_002}, False),
        ([[1], 2], [[1, 2]], False),
    ],
)
def test_what_an_hour_on_the_clock_explains(old, new, is_same):
    assert Clock(now_s=START.timestamp() + 3600, elapsed_s=3600).explains_all(old, new) is is_same


@pytest.mark.parametrize(
    ("signal", "later", "state", "posts"),
    [("colour", "bot-1", "failed", 1), ("colour", "17", "failed", 1), ("approval", "bot-1", "held", 2)],
)
def test_another_host_in_a_question_is_not_harmless(signal, later, state, posts):
    hosts = ["bot-0"]

    async def old(ctx, payload):
        await ctx.post("out", {"text": "Green?", "by": hosts[-1]})
        await ctx.wait_for(signal)

    async def new(ctx, payload):
        await ctx.post("out", {"text": "Green?", "by": hosts[-1]})
        await ctx.wait_for(signal)
        await ctx.step("count", int)

    with Harness(release(old)) as bot:
        task = bot.submit("job")
        bot.skip("1m")
        hosts.append(later)
        bot.deploy(release(new))
        task.signal(signal, True)
        assert (task.state, len(bot.posts())) == (state, posts)


@pytest.mark.parametrize("extra", ["child", "draw"])
def test_a_retry_may_begin_with_a_child_or_a_draw(extra):
    async def job(ctx, payload):
        if ctx.attempt > 1:
            await (ctx.spawn("audit", "retry") if extra == "child" else ctx.random())
        await ctx.step("look up", str, "order 7")
        if ctx.attempt == 1:
            raise ConnectionError

    with Harness(release(job)) as bot:
        bot.submit("job").result()
        assert bot.posts() == (["audit retry"] if extra == "child" else [])


def test_a_step_without_input_keeps_the_result_of_its_place():
    async def old(ctx, payload):
        return await ctx.step("draft", str, "Refund?")

    async def new(ctx, payload):
        return await ctx.step("draft", lambda: "Another question?")

    bot, task = deployed(old, new, "after step draft")
    with bot:
        assert task.result() == "Refund?"
