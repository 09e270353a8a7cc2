"""A cell that is restored, or founded again, acts for no slot of another mesh."""

import copy
import re

import anyio
import pytest
from tests.simulation.cells.chatting import MOVING, STAYING, Chats
from tests.simulation.cells.deployment import SimCell

from actonce.core.journal import VIEW
from actonce.facade.queries import Queries
from actonce.features.cells.founding import Founding
from actonce.sim.cluster import simulate

ADA, BOB = MOVING[0], STAYING[0]


async def back_up(chats, name):
    """An import is a journal without a view."""
    await anyio.sleep(2)
    disk = copy.deepcopy(chats.mesh_of(name).nodes[name].disk)
    disk.rows = [row for row in disk.rows if row.kind != VIEW]
    disk.synced, disk.mark, disk.scanned, disk.journal = len(disk.rows), 0, 0, disk.journal + 1
    return disk


async def found(mesh, name, *, disk=None, code=""):
    if mesh.is_up(name):
        mesh.kill(name)
    mesh.nodes[name].disk = disk or mesh.nodes[name].disk
    mesh.take_slots = code
    mesh.start(name, new=True)
    await anyio.sleep(10)


def code_in(texts):
    return re.search(r"--take-slots (\w+)", " ".join(texts))[1]


def waits(engine):
    return engine.membership.settled is None and not engine.ledger.slots.served


def lose_everything(chats):
    chats.home.kill("a")
    chats.two.kill("d")
    chats.nats.registers.clear()


async def a_backup_from_before_the_split():
    chats = await Chats().begin("a", "d")
    await chats.result(ADA, await chats.say(ADA, reminds=chats.in_s(20)))
    backup = await back_up(chats, "a")
    await chats.split()
    await chats.check()
    lose_everything(chats)
    for _ in range(2):
        await found(chats.home, "a", disk=backup)
        assert waits(chats.engine("a")), "it acts"
        assert chats.nats.registers == {}
    assert "Check the bucket" in " ".join(Queries(chats.engine("a")).warnings())
    chats.two.start("d")
    await chats.say(BOB)
    await chats.check()
    await chats.home.sure(lambda: chats.holders(f"text{ADA}-") == ["d"])


def test_a_restored_cell_waits_until_its_peers_have_written_the_directory():
    simulate(a_backup_from_before_the_split)


def test_a_restored_cell_waits_beside_a_directory_that_is_older_than_its_backup():
    async def scenario():
        chats = await Chats().begin("a", "d")
        await anyio.sleep(2)
        claimed = dict(chats.nats.registers)
        await chats.split()
        backup = await back_up(chats, "a")
        lose_everything(chats)
        chats.nats.registers = claimed
        await found(chats.home, "a", disk=backup)
        assert waits(chats.engine("a"))

    simulate(scenario)


@pytest.mark.parametrize("is_directory_lost", [False, True])
def test_a_cell_that_was_never_split_is_restored_by_its_claim_or_by_an_operator(is_directory_lost):
    async def scenario():
        chats = await Chats().begin("a", "d")
        await chats.result(ADA, await chats.say(ADA))
        backup = await back_up(chats, "a")
        chats.home.kill("a")
        if is_directory_lost:
            chats.nats.registers.clear()
        await found(chats.home, "a", disk=backup)
        assert waits(chats.engine("a")) == is_directory_lost
        if is_directory_lost:
            await found(chats.home, "a", code=code_in(Queries(chats.engine("a")).warnings()))
        await chats.split()
        await chats.say(ADA)
        await chats.check()

    simulate(scenario)


def test_all_cells_are_restored_without_a_directory_after_one_confirmation():
    async def scenario():
        chats = await Chats().begin("a", "d")
        await chats.split()
        await chats.result(ADA, await chats.say(ADA))
        home, two = await back_up(chats, "a"), await back_up(chats, "d")
        lose_everything(chats)
        await found(chats.home, "a", disk=home)
        code = code_in(Queries(chats.engine("a")).warnings())
        await found(chats.two, "d", disk=two, code=code)
        assert all(map(waits, chats.live()))
        await found(chats.home, "a", code=code)
        await chats.say(ADA)
        await chats.say(BOB)
        await chats.check()

    simulate(scenario)


async def replacement(chats, cell, names):
    """A new mesh for a cell, and the code that its founder asks for."""
    mesh = chats.cells[f"new {cell}"] = SimCell(chats, cell, names)
    await found(mesh, names[0])
    assert waits(mesh.engine(names[0]))
    return mesh, code_in([chats.failures.pop()])


@pytest.mark.parametrize(("cell", "lost", "person", "other"), [("two", "d", ADA, BOB), ("home", "a", BOB, ADA)])
def test_a_lost_cell_is_founded_again_and_its_old_mesh_never_acts(cell, lost, person, other):
    async def scenario():
        chats = await Chats().begin("a", "d")
        await chats.split()
        await chats.result(other, await chats.say(other))
        await chats.result(person, await chats.say(person, reminds=chats.in_s(15)))
        chats.cells[cell].kill(lost)
        del chats.said[person]
        chats.posts[:] = [post for post in chats.posts if post.body["chat"] == other]
        mesh, code = await replacement(chats, cell, "xy")
        await found(mesh, "x", code=code)
        mesh.start("y")
        await chats.say(person)
        await chats.say(other)
        await chats.check()
        await mesh.sure(lambda: set(chats.engine("x").ledger.slots.layout.cells[cell]) == {"x", "y"})

        chats.cells[cell].start(lost)
        await anyio.sleep(10)
        assert "was bootstrapped again" in chats.failures.pop()
        assert not any("reminder" in post.body for post in chats.posts)
        assert lost in chats.holders(f"text{person}-")

        for name in "xy":
            mesh.kill(name)
        mesh.wipe("x")
        await found(mesh, "x", code=code)
        assert code_in(chats.failures) != code

    simulate(scenario)


async def a_living_cell():
    chats = await Chats().begin("a", "d")
    layout = await chats.split()
    mesh, code = await replacement(chats, "two", "x")
    await found(mesh, "x", code=code)
    assert ["is not lost: d still runs" in one for one in chats.failures] == [True], "it is replaced"
    chats.failures.clear()
    mesh.kill("x")
    assert (await chats.directory("test").read()).cells == layout.cells
    await chats.say(ADA)
    await chats.check()


def test_a_living_cell_is_not_founded_again():
    simulate(a_living_cell)


def test_a_replica_joins_its_cell_on_an_empty_folder_while_the_directory_is_down():
    async def scenario():
        chats = await Chats().begin("ab", "d")
        await chats.split()
        chats.nats.down = True
        chats.home.kill("b")
        chats.home.wipe("b")
        assert waits(chats.home.start("b"))
        await chats.home.sure(lambda: len(chats.engine("b").ledger.slots.served) == 128)

    simulate(scenario)


@pytest.mark.slow
def test_a_founder_that_does_not_wait_is_caught(bug_patch):
    bug_patch.setattr(Founding, "hold", lambda *_: None)
    with pytest.raises(AssertionError, match="it acts"):
        simulate(a_backup_from_before_the_split)


@pytest.mark.slow
def test_a_roll_call_without_time_to_answer_is_caught(bug_patch):
    bug_patch.setattr("actonce.features.cells.founding.ROLL_CALL_S", 0)
    with pytest.raises(AssertionError, match="it is replaced"):
        simulate(a_living_cell)
