"""The network parts in each phase of a split. Nothing is lost, and only an unguarded turn in a parted mesh doubles."""

import asyncio

import anyio
import pytest
from tests.simulation.cells.traffic import COMMAND, MOVING, Traffic

from actonce.features.cells.sides import Side
from actonce.sim.cluster import simulate

PLACES = ("source", "target", "between", "directory")
REQUESTS = {"copying": 4, "draining": 1, "frozen": 10, "switched": 2}
"""The command makes at least so many requests with the layout of each phase."""
PAUSE_S = 4


class Parted(Traffic):
    """The cut comes just before one of the command's requests, and may outlast both the pause and a takeover."""

    def __init__(self, place, **options):
        super().__init__(**options)
        self.place = place
        self.left = {phase: self.rng.randint(1, most) for phase, most in REQUESTS.items()}
        self.healing = None

    async def ask(self, address, request, answer):
        if (layout := getattr(request, "layout", None)) is not None and layout.move is not None:
            phase = "draining" if request.run_max_s else layout.move.phase
            self.left[phase] -= 1
            if self.left[phase] == 0 and self.healing is None:
                lasts_s = self.rng.uniform(0.5, 2 * PAUSE_S)
                self.part(lasts_s)
                await anyio.sleep(self.rng.choice([0, 0.8 * lasts_s]))  # both sides take messages meanwhile
        return await super().ask(address, request, answer)

    def part(self, seconds):
        rng = self.rng
        home, two = self.cells.values()
        if self.place == "directory":
            everyone = [*home.names, *two.names, COMMAND]
            self.nats.unreachable.update(rng.choice([everyone, home.names, two.names, rng.sample(everyone, 2)]))
        elif self.place == "between":
            self.apart = {*rng.choice([home, two]).names}
        else:
            mesh = home if self.place == "source" else two
            name = rng.choice(mesh.names)
            mesh.isolate(name, both_ways=rng.random() < 0.8)
            self.apart = rng.choice([set(), set(), {name}, {name, COMMAND}])
        if rng.random() < 0.5:
            self.nats.unreachable.update(self.apart)
        self.healing = asyncio.get_running_loop().call_later(seconds, self.heal)

    def heal(self):
        self.healing = None
        self.apart = set()
        self.nats.unreachable.clear()
        for mesh in self.cells.values():
            mesh.heal()

    async def watch_slots(self):
        while not self.failures:
            acting = [one.ledger.slots for one in self.live() if one.world.now() < one.gate.until]
            if any(a.cell != b.cell and a.served & b.served for a in acting for b in acting):
                self.failures.append("two cells act for one slot")
            await anyio.sleep(0.05)


async def split_while_parted(seed):
    place = PLACES[seed % 4]
    guard = "available" if seed // 4 % 2 else "majority"
    parted = Parted(place, seed=seed, guard=guard)
    home = await parted.add("home", "a" if place == "target" else "abc")
    await parted.add("two", "def" if place == "target" else "d")
    watching = asyncio.create_task(parted.watch_slots())
    async with parted.load():
        await parted.split(pause_s=PAUSE_S)
        await home.sure(lambda: parted.healing is None)
    await parted.check(may_double=guard == "available" and place in ("source", "target"))
    watching.cancel()
    assert max(parted.left.values()) <= 0, "a phase had no partition"


@pytest.mark.seeds(slow=[3, 5, 20, 26], soak=range(27, 200))
def test_a_split_survives_a_partition_in_each_phase(seed):
    simulate(lambda: split_while_parted(seed))


async def a_parted_member_takes_a_message():
    """The command reaches both sides, and copies from the other one."""
    traffic = Traffic(guard="available")
    home = await traffic.add("home", "abc")
    await traffic.add("two", "d")
    home.isolate("c")
    await anyio.sleep(PAUSE_S)
    message = {"chat": MOVING[0], "text": "alone", "how": "reminds"}
    await traffic.insist(lambda _: traffic.client("c").submit("chat", message, key="1"))
    traffic.due |= {"alone", "alone reminds"}
    await home.sure(lambda: traffic.posts)
    asyncio.get_running_loop().call_later(2, home.heal)
    await traffic.split(pause_s=PAUSE_S)
    await traffic.check()


def test_a_split_waits_for_what_a_parted_member_has_accepted():
    simulate(a_parted_member_takes_a_message)


@pytest.mark.slow
def test_a_split_that_does_not_wait_for_it_is_caught(bug_patch):
    bug_patch.setattr(Side, "in_sync", Side.all)
    with pytest.raises(AssertionError, match="lost"):
        simulate(a_parted_member_takes_a_message)
