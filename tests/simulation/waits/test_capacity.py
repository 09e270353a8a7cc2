"""The limits on a task's unread signals and calls, and on those of its whole life."""

import asyncio

import pytest
from tests.agents import new_agent
from tests.docs.pages import DOCS
from tests.runtime.harness import run
from tests.simulation.waits.waiting import ARCHIVING, Desk, put_to_disk

from actonce import WrongState
from actonce.features.waits import capacity
from actonce.storage import residency
from actonce.testing import Harness


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(capacity, "UNREAD_MAX", 3)
    monkeypatch.setattr(capacity, "RECEIVED_MAX", 10)


def declare(agent):
    @agent.task("count")
    async def count(ctx, pause):
        if pause:
            await ctx.sleep(pause)
        total = 0
        while True:
            name, value = await ctx.first(row=ctx.wait_for("row"), ask=ctx.next_call("ask"), end=ctx.wait_for("end"))
            if name == "end":
                return total
            total += 1
            if name == "ask":
                await value.answer(total)

    return agent


def counter():
    return Harness(declare(new_agent("desk")))


def test_only_unread_signals_count_and_reading_makes_room():
    with counter() as bot:
        task = bot.submit("count", "1h")
        for key in range(3):
            task.signal("row", key=key)
        with pytest.raises(WrongState, match=r"has 3 unread signals and calls.* again when it has read some"):
            task.signal("row", key=3)
        assert not task.signal("row", key=0)  # a repeat is never refused
        bot.skip("1h")
        assert task.signal("row", key=3)
        assert [task.call("ask") for _ in range(4)] == [5, 6, 7, 8]
        task.signal("end")
        assert task.result() == 8


def test_a_task_is_warned_once_before_the_end_of_its_life(caplog):
    with counter() as bot:
        task = bot.submit("count")
        warnings = []
        for key in range(10):
            assert task.call("ask", key=key) == key + 1
            bot.skip("1m")  # each call wakes a new run
            warnings.append(caplog.messages.count(f"task {task.id}: {capacity.NEARLY_FULL}"))
        assert warnings == [0] * 7 + [1] * 3
        with pytest.raises(WrongState, match=r"has received 10 signals and calls.* Go on in a new task"):
            task.signal("row")
        assert task.call("ask", key=4) == 5


def test_large_values_shorten_a_life_but_not_below_the_limit_of_unread_ones(monkeypatch, caplog):
    monkeypatch.setattr(capacity, "VALUE_BYTES_MAX", 100)
    with counter() as bot:
        task = bot.submit("count")
        for _ in range(3):
            task.signal("row", "x" * 100)
        assert caplog.messages == [f"task {task.id}: {capacity.NEARLY_FULL}"]
        with pytest.raises(WrongState, match=r"MiB with their answers.* Go on in a new task"):
            task.signal("row")


def test_the_cure_names_a_section_of_the_manual():
    assert "\n## {}\n".format(capacity.NEARLY_FULL.split('"')[1]) in (DOCS / "guide/waits.md").read_text()


def test_a_mesh_of_version_7_counts_the_read_ones_too():
    async def scenario():
        desk = await Desk(declare, names="a", version=7).form()
        task = desk.put("count")
        replies = []
        for _ in range(4):
            await desk.asleep(task)
            replies.append(await desk.send(task, None, name="row"))
        assert replies[:3] == [True] * 3
        assert "while the mesh is at version 7. Upgrade all replicas" in str(replies[3])

    run(scenario)


def test_the_counts_survive_the_archive_and_a_restart_of_all(monkeypatch):
    monkeypatch.setattr(residency, "LONG_ROW_BYTES", 1)

    async def scenario():
        desk = await Desk(declare, settings=ARCHIVING).form()
        task = desk.put("count")
        for _ in range(2):
            for _ in range(3):
                assert await desk.send(task, None, name="row") is True
                await asyncio.sleep(0.2)
            await put_to_disk(desk, task)
            await desk.restart_all()
        mailboxes = [engine.signals.mailbox(task) for engine in desk.live()]
        assert {(mailbox.received, mailbox.unread) for mailbox in mailboxes} == {(6, 0)}
        assert await desk.send(task, None, name="end") is True
        assert await desk.outcome(task) == 6

    run(scenario)
