"""Meshes that were founded apart merge only if one is told to join the other. A replica's address is its name."""

from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.core.journal import UPDATE
from actonce.mesh.strangers import Strangers
from actonce.sim.disk import Disk

agent = new_agent("shop", guard="available")


@agent.task("pay")
async def pay(ctx, order):
    return order


def start(lab, name, join="", *, new=False):
    lab.nodes[name].join = tuple(join or name)
    lab.start(name, new=new)


async def production():
    """a and b have a payment. They remember the addresses t and u, as they do that of a member that has left."""
    lab = Lab(agent, "abtu")
    start(lab, "a", new=True)
    start(lab, "b", "a")
    await lab.sure(lambda: lab.all_see(2))
    await lab.outcome("pay", key="real")
    for name in "ab":
        lab.engine(name).gossip.discovery.named("tu")
    return lab


async def readers_of_a_test_payment(lab):
    await lab.outcome("pay", key="test", name="t")
    await lab.lapse(3)
    return "".join(lab.knows_outcome("pay/test"))


async def found_a_test_mesh(join=""):
    lab = await production()
    start(lab, "u", "t")  # it waits, empty, and must not become a bridge
    await lab.lapse(2)
    start(lab, "t", join, new=True)
    return await readers_of_a_test_payment(lab), lab


def test_a_mesh_on_remembered_addresses_stays_apart():
    readers, lab = run(found_a_test_mesh)
    assert readers == "tu"
    assert lab.knows_outcome("pay/real") == ["a", "b"]
    assert (
        sum("t at t belongs to a mesh that was bootstrapped separately" in note for _, note in lab.engine("a").notes)
        == 1
    )


def test_trust_in_remembered_addresses_is_caught(bug_patch):
    bug_patch.setattr(Strangers, "accepts", lambda self, link: True)
    assert run(found_a_test_mesh)[0] == "abtu"


def test_one_join_merges_two_whole_meshes():
    readers, lab = run(found_a_test_mesh, "b")
    assert readers == "abtu"
    assert lab.all_see(4)


@pytest.mark.seeds(quick=[1], soak=range(2, 20))
def test_two_founders_that_name_each_other_become_one_mesh(seed):
    async def scenario():
        lab = Lab(agent, "at", seed=seed)
        start(lab, "a", "t", new=True)
        start(lab, "t", "a", new=True)
        assert await readers_of_a_test_payment(lab) == "at"

    run(scenario)


def test_a_restored_copy_stays_apart(monkeypatch):
    async def scenario():
        lab = await production()
        rows = [row for row in lab.nodes["b"].disk.rows if row.kind == UPDATE]
        disk = lab.nodes["t"].disk
        disk.rows, disk.synced, disk.mark = rows, len(rows), len(rows)
        opened = Disk.open
        monkeypatch.setattr(Disk, "open", lambda disk, name: replace(opened(disk, name), new=True))
        start(lab, "t", new=True)
        assert await readers_of_a_test_payment(lab) == "t"

    run(scenario)


def test_a_partition_heals_between_members_that_have_never_met():
    async def scenario():
        lab = await production()
        lab.isolate("a")
        start(lab, "t", "b")
        await lab.outcome("pay", name="t")
        await lab.leave("b")
        lab.heal()
        await lab.sure(lambda: lab.all_see(2))
        assert await readers_of_a_test_payment(lab) == "at"

    run(scenario)


@pytest.mark.parametrize("has_restarted", [False, True])
def test_a_member_that_has_lost_its_disk_is_taken_back_although_it_starts_as_new(has_restarted):
    async def scenario():
        lab = await production()
        start(lab, "t", "a")
        await lab.sure(lambda: lab.all_see(3))
        lab.kill("t")
        lab.wipe("t")
        for name in "ab" * has_restarted:
            lab.restart(name)
        start(lab, "t", new=True)
        await lab.sure(lambda: lab.all_see(3))
        assert await readers_of_a_test_payment(lab) == "abt"

    run(scenario)
