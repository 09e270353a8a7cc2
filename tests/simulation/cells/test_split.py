"""A split keeps every message, reminder and memory, whatever fails during it."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace

import anyio
import pytest
from tests.simulation.cells.chatting import MOVING, STAYING, Chats

from actonce.core.cells import Phase
from actonce.core.errors import NotSettled
from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.facade.queries import Queries
from actonce.features.cells.rows import MovingRows
from actonce.features.cells.sides import Side
from actonce.features.cells.split import Split
from actonce.sim.cluster import simulate
from actonce.storage.eraser import Eraser
from actonce.storage.hash_slots import HeldSlots

EAGER = replace(EAGER_ARCHIVE, unload_after_s=0.5)
ADA, BOB = MOVING[:2]


@asynccontextmanager
async def load(chats):
    over = []
    async with anyio.create_task_group() as group:
        for person in (*MOVING, *STAYING):
            group.start_soon(chats.chat, person, lambda: over)
        await anyio.sleep(3)
        yield
        over.append(True)
    await chats.check()


async def under_load(**options):
    chats = await Chats(**options).begin()
    async with load(chats):
        await chats.split()
    chats.check_disks()
    assert chats.longest_s < 5


@pytest.mark.parametrize(("guard", "settings"), [("available", EAGER), ("majority", LAN)], ids=["archived", "majority"])
def test_a_split_under_load_answers_each_message_once_and_in_order(guard, settings):
    simulate(lambda: under_load(guard=guard, settings=settings))


async def reach(chats, step):
    """Wait until the command next reports this step, or its end."""
    seen = len(chats.progress)
    await chats.home.until(lambda: any(one.step in (step, "done") for one in chats.progress[seen:]), 15)


async def with_kills(seed):
    chats = Chats(seed=seed, settings=EAGER if seed % 2 else LAN, guard="available" if seed % 3 else "majority")
    await chats.begin()
    rng = chats.rng
    async with load(chats):
        command = asyncio.create_task(chats.split())
        for step in (Phase.COPYING, Phase.FROZEN, Phase.FROZEN, Phase.SWITCHED):
            if command.done():
                break
            await reach(chats, step)
            await anyio.sleep(rng.uniform(0, 0.2))
            victims = rng.sample(["home", "two", "command", "nats"], rng.choice([1, 1, 2]))
            meshes = [chats.cells[one] for one in victims if one in chats.cells]
            killed = [(mesh, name) for mesh in meshes for name in rng.sample(mesh.names, rng.choice([1, 1, 3]))]
            for mesh, name in killed:
                mesh.kill(name)
            chats.nats.down = "nats" in victims
            is_killed = "command" in victims and command.cancel()
            await anyio.sleep(rng.uniform(0.1, 4))
            chats.nats.down = False
            for mesh, name in killed:
                mesh.start(name)
            if is_killed:
                command = asyncio.create_task(chats.split())
        await command
    chats.check_disks()


@pytest.mark.seeds(quick=range(1, 2), soak=range(2, 200))
@pytest.mark.draws_modes
def test_a_split_survives_kills_of_either_side_the_command_and_the_directory(seed):
    simulate(lambda: with_kills(seed))


async def waiting_work_moves():
    chats = await Chats(settings=EAGER).begin("ab", "de")
    await chats.result(ADA, await chats.say(ADA, times=3000))
    waiting = await chats.say(ADA, waits=1)
    await chats.say(ADA)
    dormant = await chats.say(BOB, waits=1)
    with anyio.fail_after(60):
        while dormant not in chats.engine("a").ledger.dormant:  # other turns move it to the archive
            await chats.say(chats.rng.choice(STAYING))
            await anyio.sleep(1)
    await chats.result(MOVING[2], await chats.say(MOVING[2], reminds=chats.in_s(10)))
    await chats.split()
    chats.check_disks()
    chats.nats.down = True
    for mesh in chats.cells.values():
        for name in mesh.names:
            mesh.restart(name)
    await chats.approve(ADA, waiting)
    await chats.approve(BOB, dormant)
    assert await chats.result(ADA, waiting) == 3000 * len(chats.said[ADA][0]["text"])
    await chats.say(STAYING[0])
    await chats.check()
    assert chats.engine("a").ledger.tasks.open_count() == 0


def test_waiting_turns_reminders_and_blobs_move_and_need_no_directory_afterwards():
    simulate(waiting_work_moves)


async def a_member_is_cut_off():
    chats = await Chats().begin("ab", "d")
    await chats.result(ADA, await chats.say(ADA))
    command = asyncio.create_task(chats.split())
    await reach(chats, Phase.COPYING)
    chats.home.isolate("b")
    chats.unreachable.add("b")
    chats.nats.unreachable.add("b")
    await anyio.sleep(15)
    assert chats.failures == []
    assert "replica b does not answer" in chats.progress[-1].text
    await chats.result(ADA, await chats.say(ADA))
    chats.home.heal()
    chats.unreachable.clear()
    await command
    await chats.check()


def test_no_slot_moves_while_a_member_with_a_stale_layout_may_act():
    simulate(a_member_is_cut_off)


def test_the_members_end_the_freeze_of_a_command_that_has_died():
    async def scenario():
        chats = await Chats().begin("a", "d")
        await chats.result(BOB, await chats.say(BOB, reminds=chats.in_s(2)))
        await chats.say(ADA, work_s=2)
        command = asyncio.create_task(chats.split(pause_s=3))
        await reach(chats, Phase.FROZEN)
        command.cancel()
        await chats.result(STAYING[0], await chats.say(STAYING[0]))
        assert chats.longest_s < 1
        await chats.say(ADA)
        assert 2 < chats.longest_s < 6
        await chats.check()
        assert any("is unfinished" in one for one in Queries(chats.engine("a")).warnings())

    simulate(scenario)


@pytest.mark.parametrize("when", ["before", "during", "after"])
def test_an_erasure_leaves_the_text_in_neither_cell(when):
    async def erase(chats):
        await chats.anywhere(ADA, lambda to, reply: to.erase_conversation(f"chat/{ADA}", reply))

    async def scenario():
        chats = await Chats(settings=EAGER).begin("ab", "de")
        await chats.result(ADA, await chats.say(ADA, times=3000, spawns=1, reminds=chats.in_s(3600)))
        await chats.say(BOB)
        if when == "during":
            command = asyncio.create_task(chats.split(pause_s=1))
            await reach(chats, Phase.FROZEN)
            command.cancel()
            assert "d" in chats.holders(f"text{ADA}-")
        if when != "after":
            await erase(chats)
        await chats.split()
        if when == "after":
            await erase(chats)
        await chats.two.sure(lambda: Queries(chats.engine("e")).erasure(f"chat/{ADA}")["pending"] == [])
        assert chats.holders(f"text{ADA}-") == []
        assert not (await chats.deliver(chats.said.pop(ADA)[0])).new
        fresh = await chats.deliver({"chat": ADA, "text": "again"})
        await chats.result(ADA, fresh.task)
        assert chats.posts[-1].body["found"] == [[], 0, ""]
        await chats.check()

    simulate(scenario)


def test_a_cell_splits_again_after_the_directory_has_lost_its_data():
    async def scenario():
        chats = await Chats().begin("a", "d")
        await chats.add("three", "g")
        async with load(chats):
            first = await chats.split()
            assert await chats.split() == first
            chats.nats.registers.clear()
            layout = await chats.split("two", "three")
        assert [len(layout.slots_of(cell)) for cell in chats.cells] == [128, 64, 64]
        chats.check_disks()

    simulate(scenario)


def test_an_aborted_split_leaves_nothing_in_the_target():
    async def scenario():
        chats = await Chats().begin("a", "d")
        await chats.result(ADA, await chats.say(ADA))
        command = asyncio.create_task(chats.split())
        await reach(chats, Phase.FROZEN)
        command.cancel()
        chats.two.kill("d")
        with pytest.raises(NotSettled, match="Run it again"):
            await chats.split(timeout_s=2)
        assert set((await chats.splitting().abort()).cells) == {"home"}
        chats.two.start("d")
        await chats.say(ADA)
        await chats.home.sure(lambda: chats.holders(f"text{ADA}-") == ["a"])
        await chats.check()

    simulate(scenario)


def test_a_purge_that_does_not_end_times_out_and_can_be_finished(monkeypatch):
    async def scenario():
        chats = await Chats().begin("a", "d")
        await chats.result(ADA, await chats.say(ADA))
        with monkeypatch.context() as patch, anyio.fail_after(60):
            patch.setattr(chats.engine("a").purge, "tick", lambda caught_up: None)
            with pytest.raises(NotSettled, match="still removing the moved data from a"):
                await chats.split(timeout_s=5)
        assert (await chats.split()).move is None
        assert chats.holders(f"text{ADA}-") == ["d"]

    simulate(scenario)


def test_tasks_below_the_floor_move_without_becoming_late():
    async def scenario():
        chats = await Chats(settings=replace(EAGER, forget_after_s=60.0)).begin("a", "d")
        task = await chats.say(ADA, waits=1)
        await anyio.sleep(90)
        assert chats.engine("a").ledger.state.floors
        await chats.split()
        await anyio.sleep(30)
        await chats.approve(ADA, task)
        await chats.check()

    simulate(scenario)


async def only_the_first_member(self, layout=None):
    return [await self.any(layout)]


async def skip(*_):
    pass


def without_index(self, key, slots, read=MovingRows.read):
    row = read(self, key, slots)
    return None if row is None or row.is_shared else row


async def a_turn_ends_during_the_freeze():
    chats = await Chats().begin("a", "d")
    await chats.say(ADA, work_s=1)
    ask = chats.ask

    async def hide_the_switch(address, request, answer):
        """The frozen source has time to go on, between the last copy and the news of the switch."""
        layout = getattr(request, "layout", None)
        is_switch = layout is not None and layout.move is not None and layout.move.phase is Phase.SWITCHED
        if is_switch and address.startswith("a") and anyio.current_time() < hidden_until:
            raise NotSettled("a is unreachable")
        return await ask(address, request, answer)

    hidden_until = anyio.current_time() + 4
    chats.nats.unreachable.add("a")
    chats.ask = hide_the_switch
    await chats.split()
    await chats.check()


def test_a_source_that_misses_the_switch_stays_frozen():
    simulate(a_turn_ends_during_the_freeze)


async def a_message_comes_last():
    chats = await Chats().begin("a", "d")
    ask = chats.ask

    async def speak_before_the_freeze(address, request, answer):
        layout = getattr(request, "layout", None)
        if layout is not None and not chats.said and layout.move.phase is Phase.FROZEN:
            await chats.say(ADA)
        return await ask(address, request, answer)

    chats.nats.unreachable.add("a")
    chats.ask = speak_before_the_freeze
    await chats.split()
    await chats.check()


def test_a_message_between_the_copy_and_the_freeze_moves():
    simulate(a_message_comes_last)


PLANTED = {
    "absent members do not count": (Side, "all", only_the_first_member, a_member_is_cut_off, "two cells act"),
    "runs go on while frozen": (HeldSlots, "stops", lambda *_: False, a_turn_ends_during_the_freeze, "answers"),
    "no copy while frozen": (Split, "_finish_copy", skip, a_message_comes_last, "unknown"),
    "the index stays": (MovingRows, "read", without_index, waiting_work_moves, "reminder"),
    "the source keeps its rows": (Eraser, "_sweep_foreign", lambda _: iter(()), waiting_work_moves, "wrong cell"),
}


@pytest.mark.slow
@pytest.mark.parametrize("bug", PLANTED)
def test_a_planted_bug_is_caught(bug, bug_patch):
    owner, name, replacement, scenario, complaint = PLANTED[bug]
    bug_patch.setattr(owner, name, replacement)
    with pytest.raises(AssertionError, match=complaint):
        simulate(scenario)
