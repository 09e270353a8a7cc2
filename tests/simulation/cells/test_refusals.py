"""A split that cannot be right changes nothing, and says why."""

import pytest
from tests.simulation.cells.chatting import MOVING, Chats
from tests.simulation.cells.deployment import SimCell

from actonce.core.cells import slot_of, slot_of_id
from actonce.core.errors import ConfigError, NotInCell, PayloadInvalid, WrongState
from actonce.facade.commands import Commands
from actonce.sim.cluster import simulate
from actonce.storage.hash_slots import slot_of_scope
from actonce.storage.scopes import scope_of
from actonce.tasks.children import child_key
from actonce.tasks.control_state import Target


def test_the_hashes_are_pinned():
    assert [slot_of(""), slot_of("chat/ada"), slot_of_id("reply/m-1")] == [183, 9, 41]
    assert slot_of_scope(scope_of("chat/ada")) == slot_of("chat/ada")


@pytest.mark.parametrize("root", ["job/7", "job/a/b", "job/a>b", "job/" + "x" * 190, "cron:daily:2026-01-01T00:00:00Z"])
@pytest.mark.parametrize("name", ["#1", "a/b", "a>b", "n" * 100, "n" * 250])
def test_a_descendant_has_the_slot_of_its_parent_or_none(root, name):
    parent = root
    for _ in range(12):
        child = f"part/{child_key(parent, name)}"
        assert slot_of_id(child) in (slot_of_id(parent), None)
        parent = child


async def rename(mesh, cell):
    mesh.cell = cell
    for name in mesh.names:
        mesh.restart(name)
    await mesh.formed()


async def without_a_name(chats):
    await rename(chats.home, "")


async def under_a_pause(chats):
    order = {"target": Target(), "mode": "pause", "reason": ""}
    await chats.call("a", lambda engine, reply: Commands(engine).control(reply, **order))


async def into_a_used_mesh(chats):
    await rename(chats.two, "")
    await chats.two.outcome("child", name="d")
    await rename(chats.two, "two")


async def between_dependent_tasks(chats):
    await rename(chats.home, "")
    first, second = (next(key for key in "abcdefgh" if (slot_of(key) > 130) == side) for side in (True, False))
    chats.home.submit("a", "child", None, second, after=[f"child/{first}"])
    await chats.home.sure(lambda: chats.home.acknowledged)
    await rename(chats.home, "home")


@pytest.mark.parametrize(
    ("prepare", "error", "text"),
    [
        (without_a_name, ConfigError, "restart replica a with the --cell"),
        (under_a_pause, WrongState, "actonce resume"),
        (into_a_used_mesh, WrongState, "holds data"),
        (between_dependent_tasks, WrongState, "would be in another cell"),
    ],
)
def test_a_split_is_refused(prepare, error, text):
    async def scenario():
        chats = await Chats().begin("a", "d")
        chats.watching.cancel()
        await prepare(chats)
        with pytest.raises(error, match=text):
            await chats.split()
        assert [len(engine.ledger.slots.served) for engine in chats.live()] == [256, 0]

    simulate(scenario)


def test_a_cell_refuses_other_slots_and_dependencies_across_slots():
    async def scenario():
        chats = await Chats().begin("a", "d")
        with pytest.raises(NotInCell):
            chats.two.put("child", name="d")
        with pytest.raises(PayloadInvalid, match="may be in another cell"):
            chats.home.submit("a", "child", None, "2", after=["child/1"])

    simulate(scenario)


def test_another_mesh_with_the_name_of_a_cell_stops_and_keeps_its_data():
    async def scenario():
        chats = await Chats().begin("a", "d")
        chats.watching.cancel()
        await chats.split()
        staging = chats.cells["staging"] = SimCell(chats, "", "s")
        await staging.form()
        staging.submit("s", "chat", {"chat": MOVING[0], "text": "staged"}, "1")
        await staging.sure(lambda: chats.posts)
        await rename(staging, "home")
        await staging.lapse(5)
        assert ["cell 'home' is another mesh" in one for one in chats.failures] == [True]
        assert chats.holders("staged") == ["s"]

    simulate(scenario)
