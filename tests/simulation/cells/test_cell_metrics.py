"""What the metrics and warnings of a cell say, from before its split until another cell is down."""

import asyncio

import anyio
import pytest
from tests.runtime.server.scraping import scrape
from tests.simulation.cells.traffic import MOVING, Traffic

from actonce.core.errors import NotSettled
from actonce.facade.queries import Queries
from actonce.features.cells.calls import UNREACHABLE_S
from actonce.sim.cluster import simulate


async def raised(engine):
    """The metrics of cells that are not 0."""
    found = (await scrape(engine)).items()
    return {name.removeprefix("actonce_cell_"): value for name, value in found if "actonce_cell_" in name and value}


def test_a_cell_without_slots_says_so():
    async def scenario():
        traffic = Traffic(guard="available")
        await traffic.add("two", "d")
        found = await scrape(traffic.engine("d"))
        assert found['actonce_info{agent="kevin",replica="d",role="member",cell="two"}'] == 1
        assert found["actonce_cell_hash_slots"] == 0
        assert any("cell 'two' has no slots" in one for one in Queries(traffic.engine("d")).warnings())
        with pytest.raises(NotSettled, match="cell 'two' has no slots"):
            await traffic.client("d").submit("chat", {"chat": "ada", "text": "hello"})

    simulate(scenario)


def test_metrics_follow_a_split_the_directory_and_another_cell():
    async def scenario():
        traffic = Traffic(guard="available")
        home = await traffic.add("home", "a")
        await traffic.add("two", "d")
        engine = traffic.engine("a")
        command = asyncio.create_task(traffic.split())
        await home.sure(lambda: engine.cell.slots.served != engine.cell.slots.owned)
        command.cancel()
        traffic.nats.down = True
        await anyio.sleep(15)
        assert await raised(engine) == {"hash_slots": 256, 'split{phase="frozen"}': 1}

        traffic.nats.down = False
        await traffic.split()
        await anyio.sleep(3)
        healthy = {"hash_slots": 128, "directory_usable": 1}
        assert await raised(engine) == healthy

        traffic.apart = {"d"}
        traffic.items += [{"chat": MOVING[0], "text": text} for text in "xyz"]
        await anyio.sleep(10)
        assert await raised(engine) == healthy | {'unreachable{to="two"}': 1, 'errands{to="two"}': 3}
        traffic.apart = set()
        await home.sure(lambda: len(traffic.posts) == 3, UNREACHABLE_S / 2)
        assert await raised(engine) == healthy

    simulate(scenario)
