"""A split keeps every message, reminder and memory, whatever fails during it."""

import anyio
import pytest
from tests.simulation.cells.chatting import MOVING, STAYING, Chats

from actonce.lab.sim.cluster import simulate


async def under_load(**options):
    chats = await Chats(**options).begin()
    over = []
    async with anyio.create_task_group() as group:
        for person in (*MOVING, *STAYING):
            group.start_soon(chats.chat, person, lambda: over)
        await anyio.sleep(5)
        over.append(await chats.split())
    await chats.check()
    chats.check_disks()
    assert chats.longest_s < 5


@pytest.mark.parametrize("guard", ["available", "majority"])
def test_a_split_under_load_answers_each_message_once_and_in_order(guard):
    simulate(lambda: under_load(guard=guard))
