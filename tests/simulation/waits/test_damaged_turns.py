"""A waiting task whose row is damaged keeps its place, and what it needs, until a peer has repaired the row."""

import asyncio
from dataclasses import replace

import pytest
from tests.simulation.conversations.conversing import Chat
from tests.simulation.waits.waiting import ARCHIVING, DAY_S, FORGETFUL, Desk, put_to_disk

from actonce.core.errors import ArchiveDamaged
from actonce.engine.census import OVERDUE_S
from actonce.facade.status.reporting import degraded, status
from actonce.sim.cluster import simulate
from actonce.storage.archive_rows import task_key

FIRST = task_key("chat/0")


async def sleeping_turn(names="ab", *, settings=ARCHIVING, terms=None, **options):
    chat = Chat(names, settings=settings, **options)
    await chat.form(ranking=names)
    await chat.say("a", 0, terms=terms, sleep_s=0 if terms else DAY_S)
    await put_to_disk(chat, "chat/0")
    return chat


def damage_without_peer(chat):
    chat.kill("b")
    chat.world("a").archive.flip(FIRST)


def waiting_warnings(chat):
    return [warning for warning in degraded(chat.engine("a")) if f"damaged turn, such as chat/{chat.key}." in warning]


def numbers_started(chat):
    return {number for number, _ in chat.started}


async def peers_are_connected(guard="available"):
    chat = await sleeping_turn("abc", guard=guard)
    chat.world("a").archive.flip(FIRST)
    await chat.say("a", 1)
    await asyncio.sleep(3.0)
    assert numbers_started(chat) == {0}
    chat.skip_time(DAY_S)
    await chat.expect([0, 1])


async def peers_are_connected_under_majority():
    await peers_are_connected("majority")


async def peer_returns_after_a_restart():
    chat = await sleeping_turn(settings=replace(FORGETFUL, start_alone_after_s=1.0))
    damage_without_peer(chat)
    await chat.say("a", 1)
    chat.submit("a", "chat", {"chat": "other", "n": 2}, "2")
    await chat.ended(2)
    chat.kill("a")
    chat.start("a")
    await chat.acting()
    await asyncio.sleep(6.0)
    assert numbers_started(chat) == {0, 2}
    assert waiting_warnings(chat)
    chat.start("b")
    await chat.sure(lambda: not waiting_warnings(chat))
    chat.skip_time(DAY_S)
    await chat.ended(1)
    assert chat.result(1) == [0]


async def repaired_turn_is_not_due():
    chat = await sleeping_turn(terms={"delay": "1d"})
    damage_without_peer(chat)
    await chat.say("a", 1)
    await asyncio.sleep(OVERDUE_S + 1)
    assert not chat.started
    assert [(row["task"], row["cause"]) for row in status(chat.engine("a"))["overdue"]] == [("chat/1", "storage")]
    chat.start("b")
    await chat.ended(1)


async def only_the_state_column_is_damaged():
    chat = await sleeping_turn("a")
    stored = chat.world("a").archive.stored
    stored[FIRST] = stored[FIRST]._replace(row=replace(stored[FIRST].row, state="opel"))
    await chat.say("a", 1)
    await asyncio.sleep(3.0)
    assert numbers_started(chat) == {0}
    chat.skip_time(DAY_S)
    await chat.ended(1)
    assert chat.result(1) == [0]


async def conversation_is_not_deleted_in_part():
    chat = await sleeping_turn()
    damage_without_peer(chat)
    await chat.say("a", 1)
    answers = []
    chat.world("a").guard(lambda: chat.engine("a").deletions.delete(f"chat/{chat.key}", answers.append, limit_s=30))
    await chat.sure(lambda: answers)
    assert isinstance(answers[0], ArchiveDamaged)
    assert chat.engine("a").ledger.task("chat/1").cancel is None


async def dependency_outlives_the_damage():
    desk = await Desk(names="a", settings=replace(FORGETFUL, retention_s=8.0)).form()
    first = desk.put("nap", 0)
    await desk.outcome(first)
    desk.submit("a", "nap", DAY_S, "later", after=[first])
    await put_to_disk(desk)
    desk.world("a").archive.flip(task_key("nap/later"))
    await desk.restart_all()
    desk.put("nap", 0, key="busy")
    await asyncio.sleep(20.0)
    assert first in desk.engine("a").ledger.tasks
    assert any("kept beyond their retention" in warning for warning in degraded(desk.engine("a")))


@pytest.mark.parametrize(
    "scenario",
    [
        peers_are_connected,
        peers_are_connected_under_majority,
        peer_returns_after_a_restart,
        repaired_turn_is_not_due,
        only_the_state_column_is_damaged,
        conversation_is_not_deleted_in_part,
        dependency_outlives_the_damage,
    ],
)
def test_scenario(scenario):
    simulate(scenario)
