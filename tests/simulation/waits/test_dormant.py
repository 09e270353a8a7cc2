"""Tasks that wait outside RAM wake, keep their place and are reported like any other."""

import asyncio
from dataclasses import replace

import pytest
from msgspec import msgpack
from tests.simulation.conversations.conversing import Chat
from tests.simulation.mesh import GIVEN_UP_S
from tests.simulation.waits.waiting import (
    ARCHIVING,
    DAY_S,
    FORGETFUL,
    MIXED,
    Desk,
    agent_maker,
    are_dormant,
    compact,
    put_to_disk,
)

from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.facade.status.chats import list_turns
from actonce.facade.status.reporting import degraded
from actonce.facade.status.selection import Selection
from actonce.facade.status.steps import finish
from actonce.sim.cluster import simulate
from actonce.sim.run import run_seed
from actonce.storage import dormant, open_tasks
from actonce.storage.archive_rows import task_key
from actonce.storage.dormant import DormantTasks
from actonce.tasks.claiming import dormancy
from actonce.tasks.control_state import Target
from actonce.tasks.readiness import Terms
from actonce.tasks.turns.queues import TurnQueues
from actonce_crdt import Document, pack_value


async def restart(chat):
    for name in chat.nodes:
        chat.kill(name)
    for name in chat.nodes:
        chat.start(name)
    await chat.acting()


async def every_way_to_wake(guard="available"):
    desk = await Desk(settings=ARCHIVING, guard=guard).form()
    tasks = [desk.put("approve", key=key) for key in ("signalled", "cancelled", "ignored")]
    desk.submit("b", "nap", 0, "delayed", delay="1d")
    await put_to_disk(desk, *tasks, "nap/delayed")
    await desk.restart_all()
    assert not any(engine.ledger.state.tasks for engine in desk.live())
    await desk.send(tasks[0], "yes", at="c")
    assert await desk.outcome(tasks[0]) == "yes"
    desk.cancel("b", tasks[1])
    assert "cancelled" in await desk.outcome(tasks[1])
    desk.skip_time(DAY_S)
    assert await desk.outcome("nap/delayed") == "rested"
    assert are_dormant(desk, tasks[2])
    desk.skip_time(DAY_S)
    assert await desk.outcome(tasks[2]) == "nobody"
    assert sorted(desk.bodies()) == [*["may I?"] * 3, "nobody", "yes"]
    await desk.check()


async def signal_archived_before_the_task_ran():
    desk = await Desk(names="a", settings=ARCHIVING).form()
    task = desk.put("approve")
    await put_to_disk(desk, task)
    desk.engine("a").claims.enabled = False
    await desk.send(task, "yes")
    await compact(desk)
    await desk.restart_all()
    assert await desk.outcome(task) == "yes"


async def reports():
    desk = await Desk(names="a", settings=ARCHIVING).form()
    desk.submit("a", "nap", 0, "delayed", delay="1d")
    tasks = [desk.put("approve"), desk.put("nap", "1d"), "nap/delayed"]

    def read():
        queries = Queries(desk.engine("a"))
        filters = [{}, {"state": "held"}, {"waiting_for": "signal"}, {"waiting_for": "sleep"}, {"search": "k"}]
        return (
            [finish(queries.tasks(Selection(limit=9, **one))).rows for one in filters],
            [queries.explain(task)["held"] for task in tasks],
            finish(queries.posts(Selection(limit=9))).rows,
            finish(queries.activity())["attention"],
            finish(queries.backlog()).open,
            queries.status()["tasks"],
            queries.counters()["tasks_open"],
            desk.engine("a").control.open_tasks(Target()),
        )

    desk.engine("a").dormancy.pinned = tasks
    await desk.asleep(*tasks[:2])
    await compact(desk)
    resident = read()
    await desk.restart_all()
    assert are_dormant(desk, *tasks)
    assert read() == resident
    assert [len(rows) for rows in resident[0]] == [3, 3, 1, 1, 2]


async def turn_keeps_its_place():
    chat = Chat(settings=ARCHIVING)
    await chat.form(ranking="bac")
    await chat.say("a", 0, sleep_s=DAY_S)
    await put_to_disk(chat, "chat/0")
    await chat.say("a", 1)
    await compact(chat)
    await restart(chat)
    await asyncio.sleep(1.0)
    chat.skip_time(DAY_S)
    await chat.expect([0, 1])


async def message_answers_a_question():
    chat = Chat(settings=ARCHIVING)
    await chat.form(ranking="bac")
    await chat.say("a", 0, post=True, asks=1)
    await put_to_disk(chat, "chat/0")
    await chat.say("c", 1)
    await chat.settle()
    assert chat.items() == ["answer 1", 0]


async def conversation_is_listed_and_deleted():
    chat = Chat("ab", settings=ARCHIVING)
    await chat.form()
    await chat.say("a", 0, asks=1)
    await chat.say("a", 1, terms={"delay": "1d"})
    await put_to_disk(chat, "chat/0", "chat/1")
    (row,) = finish(Queries(chat.engine("b")).conversations(kind=None, search="", after="", limit=9))
    assert (row["open_turns"], row["current_turn"]) == (2, "chat/0")
    replies = []
    Commands(chat.engine("a")).delete_conversation("chat/7", replies.append)
    await chat.sure(lambda: replies)
    assert [chat.engine("a").ledger.task(task).done.how for task in ("chat/0", "chat/1")] == ["cancelled"] * 2


async def conversation_is_erased():
    chat = Chat("ab", settings=ARCHIVING)
    await chat.form()
    await chat.say("a", 0, sleep_s=DAY_S)
    await put_to_disk(chat, "chat/0")
    Commands(chat.engine("a")).erase_conversation("chat/7", lambda found: None)
    await chat.sure(lambda: not any(engine.ledger.tasks.open_count() for engine in chat.live()))
    chat.skip_time(DAY_S)
    await asyncio.sleep(1.0)
    assert (len(chat.started), chat.engine("b").ledger.task("chat/0").done.how) == (1, "erased")


async def floors_keep_it():
    desk = await Desk(names="a", settings=FORGETFUL).form()
    task = desk.put("approve")
    await put_to_disk(desk, task)
    await desk.outcome(desk.put("nap", 0))
    await desk.sure(lambda: "nap/k" not in desk.engine("a").ledger.tasks)
    assert are_dormant(desk, task)
    await desk.send(task, "yes")
    assert await desk.outcome(task) == "yes"


async def too_many_for_a_floor():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(dormant, "KEPT_MAX", 1)
        desk = await Desk(names="a", settings=FORGETFUL).form()
        tasks = [desk.put("approve", key=key) for key in "xyz"]
        await put_to_disk(desk, *tasks)
        await asyncio.sleep(5.0)
        assert "beyond their retention" in " ".join(Queries(desk.engine("a")).warnings())
        for task in tasks:
            await desk.send(task, "yes")
            assert await desk.outcome(task) == "yes"
        await desk.sure(lambda: tasks[0] not in desk.engine("a").ledger.tasks)
        assert Queries(desk.engine("a")).warnings() == []


async def finished_and_forgotten_elsewhere():
    desk = await Desk(names="ab", guard="available", settings=FORGETFUL).form()
    task = desk.put("approve")
    await put_to_disk(desk, task)
    away = next(engine.me.name for engine in desk.live() if engine.compactor._is_ours("floor"))
    desk.kill(away)
    (other,) = desk.live()
    await desk.send(task, "yes", at=other.me.name)
    await desk.sure(lambda: task not in other.ledger.tasks)
    desk.start(away)
    await desk.sure(lambda: task in desk.engine(away).ledger.state.late)
    await asyncio.sleep(3.0)
    desk.skip_time(3 * DAY_S)
    await asyncio.sleep(3.0)
    assert desk.bodies() == ["may I?", "yes"]


async def damaged_row():
    desk = await Desk(names="ab", settings=ARCHIVING).form()
    task = desk.put("approve")
    await put_to_disk(desk, task)
    desk.world("a").archive.flip(task_key(task))
    desk.world("a").guard(lambda: desk.engine("a").ledger.archive.check(task_key(task)))
    await desk.sure(lambda: are_dormant(desk, task))
    assert desk.engine("a").ledger.dormant.awaiting("signal") == 1
    desk.kill("b")
    desk.skip_time(2 * DAY_S)
    assert await desk.outcome(task) == "nobody"


async def unreadable_entry_is_reported():
    desk = await Desk(names="a", settings=ARCHIVING).form()
    task = desk.put("approve")
    await put_to_disk(desk, task)
    required = msgpack.encode(["of a later release", "key", 1, "later", task, True])
    desk.engine("a").ledger.integrate(Document("later", 1).append([required]).update)
    assert are_dormant(desk, task)
    assert any(f"These tasks do not run here: {task}" in warning for warning in degraded(desk.engine("a")))


async def many_fall_due_together():
    def declare(agent):
        @agent.task("work")
        async def work(ctx, payload):
            await asyncio.sleep(0.2)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(dormancy, "WINDOW", 8)
        patch.setattr(dormancy, "TRICKLE_PER_TICK", 1)
        desk = await Desk(declare, names="ab", settings=replace(ARCHIVING, slots=2)).form()
        for number in range(60):
            desk.submit("a", "work", None, str(number), delay="1d")
            desk.submit("a", "nap", 0, str(number), delay="1h")
        await put_to_disk(desk, "work/59", "nap/59")
        engine = desk.engine("a")
        engine.control.issue(Target(kind="nap"), "pause", "", lambda ordered: None)
        await asyncio.sleep(0.5)
        desk.skip_time(DAY_S)
        loaded = []
        await desk.sure(lambda: loaded.append(len(engine.claims.open)) or engine.ledger.tasks.open_count() == 60)
        assert max(loaded) < 30
        assert desk.starts() == {f"work/{number}": 1 for number in range(60)}


async def chat_finds_its_question():
    chat = Chat("ab", settings=ARCHIVING, extend=lambda agent, world: agent.chat("chat", payload=lambda *said: {}))
    await chat.form(ranking="ba")
    await chat.say("a", 0, asks=1)
    await put_to_disk(chat, "chat/0")
    queries = Queries(chat.engine("a"))
    conversation = f"chat/{chat.key}"
    (listed,) = finish(list_turns(chat.engine("a"), conversation, limit=9, cursor=None)).rows
    assert (listed.state, queries.probable_owner("chat/0")) == ("waiting", "b")
    assert queries.current_chat_turn(conversation) == listed


async def blocked_reminders_delay_no_other_conversation():
    chat = Chat("a", settings=replace(ARCHIVING, open_tasks_max=4))
    await chat.form()
    for number in (0, 2):
        await chat.say("a", number, chat=f"silent {number}", asks=1)
        await chat.say("a", number + 1, chat=f"silent {number}", terms={"delay": "1h"})
        await put_to_disk(chat, f"chat/{number + 1}")
    await chat.say("a", 4, sleep_s=DAY_S)
    await put_to_disk(chat, "chat/4")
    chat.skip_time(3590)
    await asyncio.sleep(10.0)  # each reminder is loaded before it is due
    chat.skip_time(DAY_S)
    await chat.ended(4)
    assert [number for number, _ in chat.started] == [0, 2, 4, 4]


async def floor_rises_before_a_repair():
    desk = await Desk(names="ab", settings=FORGETFUL).form()
    task = desk.put("approve")
    await put_to_disk(desk, task)
    desk.kill("b")
    desk.world("a").archive.flip(task_key(task))
    desk.world("a").guard(lambda: desk.engine("a").ledger.archive.check(task_key(task)))
    await asyncio.sleep(1.0)
    desk.start("b")
    await asyncio.sleep(2.0)
    await desk.send(task, "yes")
    assert await desk.outcome(task) == "yes"


async def turn_is_interrupted():
    chat = Chat("ab", settings=ARCHIVING)
    await chat.form(ranking="ba")
    await chat.say("a", 0, asks=1)
    await put_to_disk(chat, "chat/0")
    terms = Terms(conversation=f"chat/{chat.key}", interrupts=True)
    chat.engine("a").inbox.add("chat/1", "chat", pack_value({"chat": chat.key, "n": 1}), terms)
    await chat.ended(1)
    assert (chat.items(), chat.engine("a").ledger.task("chat/0").done.how) == ([1], "interrupted")


async def ends_beyond_a_partition():
    chat = Chat("ab", settings=ARCHIVING)
    await chat.form(ranking="ba")
    await chat.say("a", 0, post=True, asks=1, timeout="1h")
    await chat.say("a", 2, terms={"delay": "1d"})
    await put_to_disk(chat, "chat/0", "chat/2")
    chat.isolate("b")
    await asyncio.sleep(GIVEN_UP_S + 0.5)
    await chat.say("a", 1)
    await chat.ended(0)
    await put_to_disk(chat, "chat/2")
    chat.heal()
    await chat.ended(0, "b")
    chat.skip_time(DAY_S)
    await chat.settle()
    assert chat.items("b") == ["answer 1", 0, 2]


async def gathered_child_outlives_its_retention():
    def declare(agent):
        @agent.task("parent")
        async def parent(ctx, payload):
            results = await ctx.gather(await ctx.spawn("nap", "1h"))
            return [*results, await ctx.wait_for("approval", returns=str)]

    desk = await Desk(declare, names="ab", guard="available", settings=FORGETFUL).form("a")
    task = desk.put("parent")
    await put_to_disk(desk)
    (child,) = desk.engine("a").ledger.dormant.entries()
    desk.skip_time(3600)
    await put_to_disk(desk, task)
    await desk.outcome(desk.put("nap", 0))
    await desk.sure(lambda: "nap/k" not in desk.engine("a").ledger.tasks)
    desk.start("b")
    await put_to_disk(desk, task)
    desk.kill("a")
    await desk.send(task, "yes", at="b")
    assert await desk.outcome(task) == ["rested", "yes"]
    assert desk.starts()[child.task] == 2


async def clock_is_set_back():
    desk = await Desk(names="a", settings=ARCHIVING).form()
    late = desk.put("nap", "1d", "late")
    await put_to_disk(desk, late)
    desk.skip_time(-DAY_S)
    early = desk.put("nap", "1h", "early")
    await put_to_disk(desk, early)
    desk.skip_time(3600)
    assert await desk.outcome(early) == "rested"
    assert are_dormant(desk, late)
    desk.skip_time(2 * DAY_S)
    assert await desk.outcome(late) == "rested"


SCENARIOS = [
    every_way_to_wake,
    signal_archived_before_the_task_ran,
    reports,
    turn_keeps_its_place,
    message_answers_a_question,
    conversation_is_listed_and_deleted,
    conversation_is_erased,
    floors_keep_it,
    too_many_for_a_floor,
    finished_and_forgotten_elsewhere,
    damaged_row,
    unreadable_entry_is_reported,
    many_fall_due_together,
    chat_finds_its_question,
    blocked_reminders_delay_no_other_conversation,
    floor_rises_before_a_repair,
    turn_is_interrupted,
    ends_beyond_a_partition,
    gathered_child_outlives_its_retention,
    clock_is_set_back,
]


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_scenario(scenario):
    simulate(scenario)


def test_guarded_tasks_wake():
    simulate(lambda: every_way_to_wake("majority"))


@pytest.mark.seeds(slow=[1], soak=range(2, 12))
@pytest.mark.parametrize("guard", ["available", "majority"])
@pytest.mark.draws_modes
def test_under_drawn_faults(guard, seed, monkeypatch):
    unloaded = []
    unload = DormantTasks.unload
    monkeypatch.setattr(DormantTasks, "unload", lambda self, task: unloaded.append(task) or unload(self, task))
    scenario = replace(MIXED, tasks=24, cancels=0.1, settings=replace(ARCHIVING, unload_after_s=0.05))
    outcome = run_seed(seed, scenario, agent_maker(guard=guard))
    assert outcome.violations == []
    assert not outcome.sometimes["still waiting"]
    assert unloaded


PLANTED = [
    (blocked_reminders_delay_no_other_conversation, dormancy.Dormancy, "turn_moved", None),
    (every_way_to_wake, dormancy.Dormancy, "recover", None),
    (signal_archived_before_the_task_ran, open_tasks, "may_have_ended", False),
    (turn_keeps_its_place, DormantTasks, "complete_conversations", None),
    (message_answers_a_question, TurnQueues, "load", None),
    (floors_keep_it, DormantTasks, "unfinished", []),
    (finished_and_forgotten_elsewhere, dormant, "passes", True),
    (many_fall_due_together, dormancy.Dormancy, "_room", 1000),
]


@pytest.mark.slow
@pytest.mark.parametrize(("scenario", "owner", "name", "result"), PLANTED, ids=[one[2] for one in PLANTED])
def test_a_planted_bug_is_caught(scenario, owner, name, result, bug_patch):
    bug_patch.setattr(owner, name, lambda *args: result)
    with pytest.raises(AssertionError):
        simulate(scenario)
