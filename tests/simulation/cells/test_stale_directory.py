"""The directory loses its acknowledged write of a switch, as NATS can when its host loses power."""

import asyncio

import anyio
import pytest
from tests.simulation.cells.chatting import MOVING, Chats

from actonce.core.cells import Phase
from actonce.sim.cluster import simulate

PAUSE_S = 4


async def lose_the_switch(chats):
    """Only the target hears of the switch. Then the command dies, and the directory is back at the freeze."""
    frozen = {}
    ask = chats.ask

    async def watch(address, request, answer):
        layout = getattr(request, "layout", None)
        phase = layout.move.phase if layout is not None else None
        if phase is Phase.FROZEN and not frozen:
            frozen.update(chats.nats.registers)
            await anyio.sleep(1.2)  # the members read the freeze
            chats.nats.unreachable.add("a")
        elif phase is Phase.SWITCHED:
            await anyio.sleep_forever()
        return await ask(address, request, answer)

    chats.ask = watch
    command = asyncio.create_task(chats.split(pause_s=PAUSE_S))
    await chats.two.sure(lambda: chats.engine("d").ledger.slots.served)
    command.cancel()
    chats.ask = ask
    chats.nats.down = True
    chats.nats.registers = frozen
    await anyio.sleep(3 * PAUSE_S)
    assert chats.engine("a").ledger.slots.layout.move.phase is Phase.FROZEN
    chats.nats.unreachable.clear()
    await anyio.sleep(3 * PAUSE_S)
    chats.nats.down = False


@pytest.mark.parametrize("first", ["the source", "the command"])
def test_a_lost_switch_is_restored_before_anyone_ends_the_freeze(first):
    async def scenario():
        chats = await Chats().begin("a", "d")
        await chats.result(MOVING[0], await chats.say(MOVING[0]))
        await lose_the_switch(chats)
        chats.nats.slow_s["d"] = 0.4
        if first == "the source":
            await anyio.sleep(3 * PAUSE_S)
            assert chats.failures == []
        await chats.split(timeout_s=10)
        await chats.say(MOVING[0])
        await chats.check()
        chats.check_disks()

    simulate(scenario)
