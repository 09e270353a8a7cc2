"""A split of real processes under load and SIGKILL, and what follows it. `simulation/cells/` has the twins."""

import asyncio
import random
import shutil

import anyio
import pytest
from tests.lab.cells.callers import BLOB, Callers
from tests.lab.cells.rig import Cells
from tests.processes import WAIT_S
from tests.simulation.cells.chatting import people

from actonce.features.effects.lookup_controls import MADE_UP_DIGITS

pytestmark = pytest.mark.anyio

MOVER, *MOVING = people(5, range(130, 256))
STAYER, *STAYING = people(3, range(120))
EVERYONE = (MOVER, STAYER, *MOVING, *STAYING)
FAULTS = (
    ("copying", ["command", "d"]),
    ("frozen", ["b"]),
    ("frozen", ["command", "nats", "d", "e"]),
    ("switched", ["command", "a", "b"]),
)


async def back_up_open_turns(cells, callers):
    for person in (MOVER, STAYER):
        await callers.say(person, blocks=True, reminds_in_s=86_400, **BLOB)
    await cells.until("both turns on a", lambda: all("a" in cells.holders(f"text{one}-") for one in (MOVER, STAYER)))
    await cells.cli("journal", "backup", "backup.actonce", "--data=a")
    (cells.folder / "unblocked").touch()


async def kill_and_restart(cells, victims):
    cells.kill(*victims)
    if "command" not in victims:
        await cells.split_until("waiting")
    cells.nats.start()
    await cells.start_replicas()


async def check_everyone(cells, callers):
    await asyncio.gather(*map(callers.check, EVERYONE))
    for person in EVERYONE:
        owner = cells.two if person in (MOVER, *MOVING) else cells.home
        await callers.ask(person)
        assert callers.answers(person)[-1]["by"] in owner.network.addresses
        assert cells.holders(f"text{person}-") == list(owner.network.addresses)


async def roll_the_directory_back(cells, layout):
    async def is_restored():
        return await cells.directory() == layout

    shutil.rmtree(cells.folder / "nats-0")
    (cells.folder / "nats-frozen").rename(cells.folder / "nats-0")
    cells.nats.start()
    await cells.until("the cells to restore the directory", is_restored)


async def erase(cells, callers, person):
    status = await callers.client.erase_conversation("chat", person, wait=WAIT_S)
    assert (status["found"], status["pending"]) == (True, [])
    assert cells.holders(f"text{person}-") == []


async def restore_home(cells, callers):
    """Of the two turns that are open in the backup, only the one that has stayed runs again, and finds its post."""
    before = len(callers.posts())
    lookups = cells.folder / "lookups"
    lookups.write_text("")
    for replica in cells.home.replicas:
        cells.kill(replica.name)
        shutil.rmtree(replica.data)
    await cells.cli("journal", "import", "backup.actonce", "--data=a", "--agent=kevin", "--name=a")
    cells.home.bootstrap_again()
    await cells.start_replicas()
    await callers.ask(STAYER)
    await callers.ask(MOVER)
    await cells.until("the purge", lambda: cells.holders(f"text{MOVER}-") == ["d", "e"])
    assert [post["chat"] for post in callers.posts()[before:]] == [STAYER, MOVER]
    real_keys = {key for key in lookups.read_text().splitlines() if MADE_UP_DIGITS not in key}  # not the control's
    assert real_keys == {callers.answers(STAYER)[0]["key"]}
    await callers.check(MOVER)


@pytest.mark.soak
async def test_cells_act_once_through_kills_a_stale_directory_and_a_restore(tmp_path):
    async with Cells(tmp_path, home="ab", two="de", guard="available") as cells:
        callers = Callers(cells, random.Random(1))
        await back_up_open_turns(cells, callers)
        waiting = await callers.say(MOVER, waits=True, **BLOB)
        await callers.say(MOVER)
        async with callers.chatting([*MOVING, *STAYING]):
            for step, victims in FAULTS:
                await cells.split_until(step)
                if "nats" in victims:
                    shutil.copytree(tmp_path / "nats-0", tmp_path / "nats-frozen")
                await kill_and_restart(cells, victims)
            await cells.finish_split()
            layout = await cells.directory()

            cells.kill("nats")
            await callers.ask(STAYER)
            cells.kill(*cells.replicas)
            await cells.start_replicas()
            await callers.client.signal(waiting, "go")
            await callers.ask(MOVER)
            await callers.ask(STAYER)
            await roll_the_directory_back(cells, layout)
        await check_everyone(cells, callers)
        assert len(await callers.client.schedules(conversation=f"chat/{MOVER}")) == 1
        await asyncio.gather(erase(cells, callers, MOVING[0]), erase(cells, callers, STAYING[0]))
        await restore_home(cells, callers)


@pytest.mark.seeds(release=[1], soak=range(2, 9))
async def test_a_split_survives_random_kills(seed, tmp_path):
    rng = random.Random(seed)
    async with Cells(tmp_path, home="abc", two="def", guard="available" if seed % 2 else "majority") as cells:
        callers = Callers(cells, random.Random(seed))
        async with callers.chatting(EVERYONE):
            for step in ("copying", "frozen", "frozen", "switched"):
                await anyio.sleep(rng.uniform(1, 3))
                await cells.split_until(step)
                groups = [["command"], ["nats"], "abc", "def", rng.choice("abc"), rng.choice("def")]
                victims = [name for group in rng.sample(groups, rng.randint(1, 3)) for name in group]
                cells.resume_split("done")
                await anyio.sleep(rng.uniform(0, 0.15))
                cells.kill(*victims)
                await anyio.sleep(rng.uniform(0, 3))
                cells.kill("command")
                cells.nats.start()
                await cells.start_replicas()
                if "two" in (await cells.directory()).owners:
                    break
            await cells.finish_split()
        await check_everyone(cells, callers)
        await erase(cells, callers, MOVER)
