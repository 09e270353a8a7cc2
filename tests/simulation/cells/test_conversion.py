"""Three replicas become a cell one at a time, under load, and then split. Nothing is lost or doubled."""

import anyio
import pytest
from tests.simulation.cells.traffic import Traffic

from actonce.features.cells import tasks
from actonce.sim.cluster import simulate


async def convert(seed):
    traffic = Traffic(seed=seed, guard="available" if seed % 2 else "majority")
    rng = traffic.rng
    home = await traffic.add("home", "abc", is_cell=False)
    async with traffic.load():
        home.cell = "home"
        for name in rng.sample(home.names, 3):
            if rng.random() < 0.5:
                home.kill(name)
            else:
                await home.leave(name)
            await anyio.sleep(rng.uniform(0, 2))
            home.start(name)
            assert await home.whole()
            await anyio.sleep(rng.uniform(0, 2))
        await traffic.add("two", "d")
        await traffic.split()
    await traffic.check()


@pytest.mark.seeds(slow=[1], soak=range(2, 100))
@pytest.mark.draws_modes
def test_a_rolling_conversion_answers_each_message_once(seed):
    simulate(lambda: convert(seed))


@pytest.mark.slow
def test_a_cell_that_gives_an_item_another_key_is_caught(bug_patch):
    submit = tasks.submit_or_store

    async def under_another_key(services, kind, key, *more, **options):
        return await submit(services, kind, key.replace("item", "cell-item"), *more, **options)

    bug_patch.setattr(tasks, "submit_or_store", under_another_key)
    with pytest.raises(AssertionError, match="doubled"):
        simulate(lambda: convert(1))
