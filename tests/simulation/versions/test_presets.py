"""A mesh changes its preset, one replica after the other: its members give each other up at different times."""

import asyncio

import pytest
from tests.agents import in_modes
from tests.runtime.harness import run
from tests.simulation.mesh import Mesh, Plan

from actonce.core.settings import LAN, LAPTOP, WAN, Settings

pytestmark = pytest.mark.slow

KEYS = 3
FORM_S = 10.0


@in_modes(guard="available")
async def sleeper(seed: int, mine: Settings, others: Settings, sleep_s: float) -> Mesh:
    """a sleeps; b answers its messages, and dies before a wakes and gets them too."""
    mesh = Mesh(seed, "ab", Plan(work_s=(0.0, 0.05)))
    mesh.settings = mine
    mesh.start("a", new=True)
    mesh.settings = others
    mesh.start("b")
    assert await mesh.formed(FORM_S), mesh.story()
    keys = [mesh.key_of("a", nth=index) for index in range(KEYS)]
    mesh.pause("a")
    for key in keys:
        mesh.ask(key, "b")
    await asyncio.sleep(sleep_s)
    assert len(mesh.feed.posts) == KEYS, mesh.story()
    mesh.network.reset = 1.0  # what a had not read is lost
    mesh.kill("b")
    await asyncio.sleep(0.02)
    mesh.resume("a")
    await asyncio.sleep(0.05)
    for key in keys:
        mesh.ask(key, "a")
    await asyncio.sleep(FORM_S)
    mesh.start("b")
    assert await mesh.quiet(), mesh.story()
    return mesh


@pytest.mark.parametrize(
    ("mine", "others", "sleep_s"),
    [(LAPTOP, LAN, 3.0), (LAPTOP, LAN, 3.6), (WAN, LAN, 3.6), (LAPTOP, LAPTOP, 6.8), (LAN, LAN, 2.2)],
    ids=["laptop beside lan", "laptop beside lan, longer", "wan beside lan", "laptop", "lan"],
)
def test_who_was_given_up_while_it_slept_settles_anew(mine: Settings, others: Settings, sleep_s: float) -> None:
    mesh = run(sleeper, 1, mine, others, sleep_s)
    assert mesh.twice() == [], mesh.story()
