"""Schedules made at run time: each occurrence fires once, and none after a deletion. One scenario for each trap."""

import asyncio
from collections import Counter
from dataclasses import replace

import pytest
from tests.agents import in_modes
from tests.runtime.harness import broken, run
from tests.simulation.schedules.reminders import ADA, Reminders, violations

from actonce.core.errors import NotSettled
from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.facade.commands import Commands
from actonce.features.memory.scopes import internal_name
from actonce.features.schedules import due
from actonce.features.schedules.changes import ScheduleChanges
from actonce.features.schedules.occurrences import Occurrences
from actonce.features.schedules.scheduler import BACKFILL_MAX
from actonce.features.schedules.service import Schedules
from actonce.features.schedules.store import DUE, HEADS, Head, ScheduleStore
from actonce.storage.archived_memory import row_range
from actonce.tasks.control_state import Target
from actonce_crdt import Task, encode

TICK = {"name": "tick", "every": 1}


def is_head(record):
    return record.key.startswith(f"m:{HEADS}\0")


async def formed(*arguments, **options):
    lab = Reminders(*arguments, **options)
    await lab.form()
    return lab


async def stays_deleted(lab):
    await asyncio.sleep(3)
    assert lab.after_deletion() == []
    assert [name for on in lab.names for name in lab.listed(on)] == []
    assert await lab.quiet()


async def queued_behind_its_deletion():
    lab = await formed()
    await lab.create(**TICK, overlap="queue")
    lab.say(["work", 2.5], ["unset", "tick"])
    await lab.sure(lambda: len(lab.engine("a").ledger.tasks.turns_of(ADA)) == 3)
    await stays_deleted(lab)
    assert broken(lab) == []


async def deleted_while_it_runs_or_sleeps():
    lab = await formed(settings=replace(LAN, unload_after_s=0.1))
    await lab.create("sleeps", at=lab.now(), do=[["sleep", "9d"]])
    await lab.create("works", conversation=None, at=lab.now(), do=[["work", 3]])
    await lab.sure(lambda: bool(lab.engine("a").claims.sleepers.asleep))
    assert await lab.delete("works", conversation=None)
    assert await lab.delete("sleeps")
    assert await lab.quiet()
    assert lab.texts() == []
    for task in list(lab.engine("a").ledger.state.tasks):
        await lab.ask("a", Commands.retry, task)
    await stays_deleted(lab)


async def an_unread_occurrence_returns():
    lab = await formed()
    keeper = lab.keeper()
    await lab.create("tick", every=5, on=lab.other(keeper))
    await lab.die_unheard(keeper, lambda record: isinstance(record, Task))
    await lab.delete("tick", on=lab.other(keeper))
    assert lab.began == []
    await lab.come_back(keeper)
    await stays_deleted(lab)


@in_modes(guard="available")
async def an_unread_creation_returns():
    lab = await formed()
    owner = lab.owner()
    lab.say(["work", 0.2], ["set", TICK])
    await lab.die_unheard(owner, is_head)
    await lab.sure(lambda: bool(lab.texts()))
    await lab.delete("tick", on=lab.other(owner))
    await lab.come_back(owner)
    await stays_deleted(lab)


async def several_unread_replacements_return():
    lab = await formed()
    await lab.create("tick", every="1h")
    creations = [asyncio.create_task(lab.create("tick", every=every)) for every in (3, 2, 1)]
    await lab.die_unheard("a", is_head)
    for creation in creations:
        creation.cancel()
    await lab.delete("tick", on="b")
    await lab.come_back("a")
    await stays_deleted(lab)


async def concurrent_changes_to_one_name_all_end():
    lab = await formed()
    for key in "xy":
        lab.submit("a", "chat", [["set", {"name": "tick", "every": "9h"}]], key)
    await asyncio.gather(*(lab.create("tick", on=on, conversation=None, every=f"{n}h") for on in "abc" for n in "12"))
    assert await lab.quiet()
    assert [lab.listed(on) for on in "abc"] == [["tick"]] * 3


@in_modes(guard="available")
async def an_unread_deletion_returns():
    lab = await formed()
    owner = lab.owner()
    await lab.create("tick", every="1h")
    lab.say(["work", 0.2], ["unset", "tick"])
    await lab.die_unheard(owner, is_head)
    await lab.sure(lambda: bool(lab.deleted))
    await lab.create("tick", at=lab.now() + 3, on=lab.other(owner))
    await lab.come_back(owner)
    await asyncio.sleep(5)
    assert lab.texts() == ["tick"]


@in_modes(guard="available")
async def an_unread_creation_returns_to_a_deleted_conversation():
    lab = await formed()
    owner = lab.owner()
    lab.say(["work", 1], ["set", TICK])
    await lab.die_unheard(owner, is_head)
    await lab.ask(lab.other(owner), Commands.delete_conversation, ADA)
    await lab.come_back(owner)
    await stays_deleted(lab)
    assert lab.texts() == []


async def a_tool_runs_again_after_the_deletion():
    lab = await formed()
    lab.say(["tool", [["set", TICK], ["work", 2]]])
    await lab.sure(lambda: bool(lab.listed()))
    await lab.delete("tick")
    lab.restart(lab.owner())
    await stays_deleted(lab)


async def an_occurrence_deletes_its_schedule_and_is_taken_over():
    lab = await formed()
    await lab.create(**TICK, do=[["unset", "tick"], ["work", 1]])
    await lab.sure(lambda: bool(lab.deleted))
    lab.restart(lab.owner())
    await asyncio.sleep(4)
    assert (lab.texts(), lab.listed(), broken(lab)) == (["tick"], [], [])


async def both_sides_create_and_one_deletes():
    lab = await formed(guard="available")
    owner = lab.owner()
    lab.say(["work", 1], ["set", {"name": "kept", "at": lab.now() + 9}], ["set", {"name": "gone", "every": 8}])
    await asyncio.sleep(0.2)
    lab.isolate(owner)
    await lab.sure(lambda: len(lab.listed(owner)) == 2)
    await lab.delete("gone", on=owner)
    await lab.sure(lambda: len(lab.listed(lab.other(owner))) == 2)
    lab.heal()
    await lab.sure(lambda: bool(lab.texts()))
    await stays_deleted(lab)
    assert lab.texts() == ["kept"]


async def a_guarded_minority_neither_fires_nor_acknowledges():
    lab = await formed(guard="majority", roster=tuple("abc"))
    await asyncio.sleep(1)
    await lab.create("once", at=lab.now() + 4)
    keeper = lab.keeper()
    lab.isolate(keeper)
    await asyncio.sleep(6)
    with pytest.raises(NotSettled, match="cut off"):
        await lab.delete("once", on=keeper)
    lab.heal()
    await stays_deleted(lab)
    assert lab.texts() == ["once"]


async def a_replacement_spares_only_what_has_begun():
    lab = await formed("a")
    await lab.create(**TICK, text="old", overlap="queue", do=[["work", 3]])
    await lab.sure(lambda: len(lab.engine("a").ledger.tasks.turns_of(ADA)) == 3)
    await lab.create("tick", text="new", at=lab.now())
    await stays_deleted(lab)
    assert lab.texts() == ["old", "new"]


async def the_owners_clock_is_an_hour_behind():
    lab = await formed()
    lab.skew(lab.owner(), -3600)
    lab.say(["set", {"name": "tick", "every": 2}])
    await asyncio.sleep(4.9)
    assert lab.texts() == ["tick"] * 2


async def an_outage_of_a_month():
    lab = await formed("a", settings=replace(EAGER_ARCHIVE, forget_after_s="90d"))
    await lab.create("single", at=lab.now() + 3600)
    for missed in ("skip", "once", "all"):
        await lab.create(missed, every="10m", missed=missed)
    await asyncio.sleep(1)
    lab.kill("a")
    lab.skip_time(30 * 86_400 + 300)
    lab.start("a")
    await asyncio.sleep(2)
    assert await lab.quiet()
    assert Counter(lab.texts()) == {"single": 1, "once": 1, "all": BACKFILL_MAX}
    assert sorted(lab.listed()) == ["all", "once", "skip"]


async def pauses_and_drains_hold_it_back():
    lab = await formed("a")
    for mode in ("pause", "drain", "own"):
        await lab.create(mode, at=lab.now() + 1)
        await lab.ask("a", Commands.pause_schedule, ADA, "own", paused=True)
        if mode != "own":
            await lab.ask("a", Commands.control, target=Target("remind", None), mode=mode, reason="")
        await asyncio.sleep(3)
        assert lab.listed() == [mode]
        await lab.ask("a", Commands.pause_schedule, ADA, "own", paused=False)
        await lab.ask("a", Commands.control, target=Target("remind", None), mode="run", reason="")
        await asyncio.sleep(1)
    assert lab.texts() == ["pause", "drain", "own"]


async def an_idle_conversation_waits_for_its_reminder():
    lab = await formed("a", idle="2s")
    lab.say(["set", {"name": "late", "at": lab.now() + 6}])
    await asyncio.sleep(12)
    assert lab.texts() == ["late"]
    assert not (await lab.ask("a", Commands.delete_conversation, ADA)).found


async def an_erasure_finds_a_conversation_by_its_schedule():
    lab = await formed("a")
    await lab.create("later", every=3600)
    assert await lab.ask("a", Commands.erase_conversation, ADA) is True
    assert await lab.ask("a", Commands.erase_conversation, ADA) is False


async def a_deleted_conversation_can_begin_again():
    lab = await formed("a")
    await lab.create(**TICK)
    assert (await lab.ask("a", Commands.delete_conversation, ADA)).found
    await stays_deleted(lab)
    await lab.create(**TICK)
    await lab.sure(lambda: bool(lab.texts()), 3)


async def without_its_scope_nothing_is_left():
    lab = await formed("a", settings=replace(EAGER_ARCHIVE, forget_after_s="1h"))
    engine = lab.engine("a")
    name = internal_name(ADA, "schedules")
    holders = []
    engine.ledger.written.subscribe(lambda record: b"passport" in encode(record) and holders.append(record.key))
    await lab.create("passport", every=2)
    assert [key.startswith(f"m:{name}\0") and "passport" not in key for key in holders] == [True]
    engine.memory.write([engine.memory.plan_wipe(name)], "")
    await asyncio.sleep(due.STALE_AFTER_S + 3)
    assert (lab.texts(), list(engine.schedules.store.index("remind", ""))) == ([], [])

    lab.skip_time(2 * 3600)
    await lab.create("next", at=engine.world.wall())
    await asyncio.sleep(3)
    assert len(list(engine.ledger.archive.rows_between(*row_range("l", DUE + "remind")))) == 1


@pytest.mark.parametrize(
    "scenario",
    [
        queued_behind_its_deletion,
        deleted_while_it_runs_or_sleeps,
        an_unread_occurrence_returns,
        an_unread_creation_returns,
        several_unread_replacements_return,
        concurrent_changes_to_one_name_all_end,
        an_unread_deletion_returns,
        an_unread_creation_returns_to_a_deleted_conversation,
        a_tool_runs_again_after_the_deletion,
        an_occurrence_deletes_its_schedule_and_is_taken_over,
        both_sides_create_and_one_deletes,
        a_guarded_minority_neither_fires_nor_acknowledges,
        a_replacement_spares_only_what_has_begun,
        the_owners_clock_is_an_hour_behind,
        an_outage_of_a_month,
        pauses_and_drains_hold_it_back,
        an_idle_conversation_waits_for_its_reminder,
        an_erasure_finds_a_conversation_by_its_schedule,
        a_deleted_conversation_can_begin_again,
        without_its_scope_nothing_is_left,
    ],
)
def test_a_trap(scenario):
    run(scenario)


@pytest.mark.parametrize("open_tasks_max", [2, 1000])
def test_a_backlog_misses_nothing_and_an_idle_tick_reads_nothing(open_tasks_max, monkeypatch):
    async def scenario():
        lab = await formed("a", settings=replace(LAN, open_tasks_max=open_tasks_max))
        for number in range(8):
            await lab.create(str(number), conversation=None, every="1h", do=[["work", 0.1]])
        with monkeypatch.context() as patch:
            patch.delattr(ScheduleStore, "index")
            await asyncio.sleep(1)
        lab.skip_time(3600)
        for _ in range(60):
            await asyncio.sleep(LAN.tick_s)
            lab.skip_time(20)
        await asyncio.sleep(5)
        assert sorted(lab.texts()) == list("01234567")

    monkeypatch.setattr(due, "ROWS_PER_TICK", 1)
    run(scenario)


@pytest.mark.seeds(quick=[1], slow=[94, 109], release=range(2, 8), soak=[*range(100, 109), *range(110, 300)])
@pytest.mark.draws_modes(but=[94, 109])
def test_reminders_under_faults(seed):
    assert run(violations, seed) == []


@pytest.mark.parametrize(
    ("owner", "method", "bug", "scenario"),
    [
        (Occurrences, "is_withdrawn", lambda *_: False, queued_behind_its_deletion),
        (Occurrences, "is_withdrawn", lambda *_: False, an_unread_occurrence_returns),
        (Occurrences, "_stop_withdrawn", lambda *_: None, deleted_while_it_runs_or_sleeps),
        (Head, "rank", lambda head: bool(head.generation), an_unread_creation_returns),
        (Head, "rank", lambda head: not head.generation, an_unread_deletion_returns),
        (Head, "rank", lambda head: 0, both_sides_create_and_one_deletes),
        (ScheduleStore, "begin_era", lambda *_: None, an_unread_creation_returns_to_a_deleted_conversation),
        (ScheduleChanges, "_noted", lambda *_: None, a_tool_runs_again_after_the_deletion),
        (ScheduleChanges, "_when_read", lambda self, reply: reply(), several_unread_replacements_return),
        (Schedules, "_pending", lambda *_: [], an_occurrence_deletes_its_schedule_and_is_taken_over),
        (Schedules, "has_any", lambda *_: False, an_idle_conversation_waits_for_its_reminder),
        (ScheduleStore, "trim", lambda *_: None, without_its_scope_nothing_is_left),
    ],
)
@pytest.mark.slow
def test_a_planted_bug_is_caught(owner, method, bug, scenario, bug_patch):
    bug_patch.setattr(owner, method, bug)
    with pytest.raises(AssertionError):
        run(scenario)


def test_the_search_catches_an_occurrence_after_a_deletion(catch, bug_patch):
    bug_patch.setattr(Occurrences, "is_withdrawn", lambda *_: False)
    catch(1, lambda seed: run(violations, seed))
