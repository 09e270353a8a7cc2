"""A replica that is cut off again and again waits longer for each readmission, but the others never wait for it."""

import asyncio
import itertools

import pytest
from tests.runtime.harness import run
from tests.simulation.mesh import GIVEN_UP_S, Mesh, Plan

from actonce.mesh.suspicion import REENTRY_DOUBLINGS_MAX

pytestmark = pytest.mark.modes(guard="available")

WAIT_S = 3.0
"""The limit that reference/faults.md gives."""
RECORDS = ("ab", "cb", "ba", "bc")
"""A replica, and the peer whose removals it counts. The counts differ after a restart, or after short cuts."""


async def healed(flapping):
    """b was cut off. These records say that it has often happened before."""
    mesh = Mesh(1, "abc", Plan(work_s=(0.1, 0.1)))
    await mesh.form()
    keys = [mesh.key_of(name) for name in "abc"]
    mesh.network.cut({"b"}, {"a", "c"})
    await asyncio.sleep(3 * GIVEN_UP_S)
    for name, peer in flapping:
        mesh.engine(name).membership.peers[peer].removals = REENTRY_DOUBLINGS_MAX + 1
    mesh.network.heal()
    await asyncio.sleep(WAIT_S / 2)
    return mesh, keys


async def check_that_a_and_c_work(mesh, keys):
    def have_worked():
        may_act = all(engine.membership.act_until() > engine.world.now() for engine in map(mesh.engine, "ac"))
        return may_act and all(mesh.knows_outcome(f"reply/{key}") for key in keys)

    for key in keys:
        mesh.ask(key, "a")
    assert await mesh.until(have_worked, WAIT_S), mesh.story()


@pytest.mark.parametrize("is_cut_again", [False, True], ids=["healed", "cut again"])
@pytest.mark.parametrize("flapping", list(itertools.combinations(RECORDS, 2)), ids="+".join)
def test_the_larger_side_works_whichever_replicas_remember_the_flapping(flapping, is_cut_again):
    async def scenario():
        mesh, keys = await healed(flapping)
        if is_cut_again:
            mesh.network.cut({"b"}, {"a", "c"})
        await check_that_a_and_c_work(mesh, keys)

    run(scenario)


def test_the_larger_side_keeps_a_flapping_replica_out_and_works_meanwhile():
    async def scenario():
        mesh, keys = await healed(RECORDS)
        await check_that_a_and_c_work(mesh, keys)
        assert {member.name for member in mesh.engine("a").membership.view.members} == {"a", "c"}
        assert await mesh.formed(60), mesh.story()

    run(scenario)
