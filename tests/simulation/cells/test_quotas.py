"""The cells together stay within each quota, as its provider sees it, and each can use its share."""

import asyncio
from dataclasses import replace

import anyio
import pytest
from tests.agents import new_agent
from tests.simulation.cells.chatting import MOVING, STAYING, Chats, people
from tests.simulation.cells.deployment import AGENT, SimCell

from actonce import ConfigError, QuotaTimeout
from actonce.core.cells import Phase
from actonce.core.errors import WrongState
from actonce.core.settings import LAN
from actonce.facade.queries import Queries
from actonce.features.cells.split import Split
from actonce.features.quotas import service
from actonce.features.quotas.division import Price
from actonce.model.quotas import BURST
from actonce.sim.cluster import simulate
from actonce.sim.limit_checkers import over

SETTINGS = replace(LAN, retry_wait_max_s=1.0)
ADA, EVE = MOVING[0], STAYING[0]
QUOTAS = [
    {"limit": 21, "per": 4.0, "tokens": 90},
    {"limit": (91, "day")},
    {"limit": 30, "per": 4.0, "burst": 6},
    {"limit": 24, "per": 4.0, "reclaim": 3.0},
]


class Limited(Chats):
    """Each message makes as many calls as it says, or as it can without waiting long."""

    def __init__(self, quota, *, per_cell_limits=False, **options):
        super().__init__(guard="majority" if "reclaim" in quota else "available", settings=SETTINGS, **options)
        self.quota = quota
        self.per_cell_limits = per_cell_limits
        self.calls = []

    def _agent(self, world, feed):
        agent = new_agent(AGENT)
        self.spec = agent.quota("llm", flight=0.5, **self.quota)
        feed.provider.calls = self.calls

        @agent.task("chat", conversation=lambda message: message["chat"])
        async def chat(ctx, message):
            units = {"tokens": message.get("tokens", 3)} if "tokens" in self.quota else {}
            for made in range(message.get("calls", 1)):
                try:
                    async with ctx.quota("llm", timeout=message.get("patience_s", 2), **units) as spend:
                        await feed.provider.call(world, requests=1, **units)
                        spend.used(**units)
                except QuotaTimeout:
                    return made
                except ConfigError as error:
                    return str(error)
            return message.get("calls", 1)

        return agent

    async def add(self, cell, names):
        mesh = self.cells[cell] = SimCell(self, cell, names, roster=tuple(names) if self.guard == "majority" else ())
        mesh.per_cell_limits = self.per_cell_limits
        await mesh.form()
        return mesh

    async def spend(self, person, calls=1000, **fields):
        return await self.result(person, await self.say(person, calls=calls, **fields))

    def violations(self):
        found = list(self.failures)
        for resource in self.spec.resources:
            uses = sorted((call.at, call.units[resource.unit.removesuffix(BURST)]) for call in self.calls)
            found += list(over(resource, uses))[:1]
        return found

    def report(self, name):
        return Queries(self.engine(name)).quotas()


async def with_kills(seed):
    chats = await Limited(QUOTAS[seed % len(QUOTAS)], seed=seed).begin()
    rng, over_now = chats.rng, []

    async def talk(person):
        while not over_now:
            await chats.spend(person, 3, tokens=rng.randint(1, 9))
            await anyio.sleep(rng.uniform(0, 1))

    async with anyio.create_task_group() as group:
        for person in (*MOVING[:3], *STAYING):
            group.start_soon(talk, person)
        await anyio.sleep(rng.uniform(1, 3))
        command = asyncio.create_task(chats.split())
        for step in rng.sample([Phase.FROZEN, Phase.SWITCHED], rng.choice([1, 2])):
            seen = len(chats.progress)
            await chats.home.until(lambda at=seen, step=step: step in [one.step for one in chats.progress[at:]], 8)
            await anyio.sleep(rng.uniform(0, 0.2))
            mesh = rng.choice([chats.home, chats.two])
            victims = rng.sample(mesh.names, rng.choice([1, 1, 3]))
            for name in victims:
                mesh.kill(name)
            await anyio.sleep(rng.uniform(0.1, 2))
            for name in victims:
                mesh.start(name)
        await command
        await anyio.sleep(7)
        over_now.append(True)
    if "per" in chats.quota:
        assert {call.replica in "abc" for call in chats.calls[-20:]} == {True, False}, "a cell has no permits"
    return chats.violations()


def violations(seed):
    return simulate(lambda: with_kills(seed))


@pytest.mark.seeds(slow=[1], soak=range(3, 100))
def test_the_cells_stay_within_the_quota_across_a_split_with_kills(seed):
    assert violations(seed) == []


@pytest.mark.slow
def test_a_target_that_forgets_what_was_spent_is_caught(catch, bug_patch):
    bug_patch.setattr(service, "spent_by_source", lambda state: 0)
    catch(1, violations)


@pytest.mark.slow
def test_a_source_that_keeps_its_whole_quota_is_caught(catch, bug_patch):
    price_of = Price.of
    bug_patch.setattr(Price, "of", lambda slots: Price() if slots.is_home else price_of(slots))
    catch(4, violations)


def test_what_is_left_of_a_budget_is_divided_by_each_split():
    async def scenario():
        chats = await Limited({"limit": (103, "day")}).begin("a", "d")
        assert (chats.report("d")["limits"][0]["units"], chats.report("d")["warnings"]) == (0, [])
        assert await chats.spend(ADA, 21) == 21
        await chats.split()
        await chats.add("three", "g")
        await chats.split("two", "three")
        rows = [chats.report(name)["limits"][0] for name in "adg"]
        assert [(row["units"], row["declared"]) for row in rows] == [(51, 103), (25, 103), (25, 103)]
        everyone = [EVE, *people(1, range(130, 180)), *people(1, range(200, 256))]
        assert [await chats.spend(person) for person in everyone] == [41, 20, 20]
        assert chats.violations() == []

    simulate(scenario)


def test_a_restart_and_a_new_limit_keep_the_share():
    async def scenario():
        chats = await Limited({"limit": 10, "per": "1m"}).begin("a", "d")
        await chats.split()
        chats.quota = {"limit": 20, "per": "1m"}
        chats.home.restart("a")
        chats.two.restart("d")
        assert [await chats.spend(person) for person in (ADA, EVE)] == [10, 10]

    simulate(scenario)


def test_a_split_that_is_aborted_in_its_freeze_leaves_the_whole_quota(monkeypatch):
    async def scenario():
        chats = await Limited({"tokens": (100, "day")}).begin("a", "d")
        command = asyncio.create_task(chats.split())
        await chats.home.sure(lambda: chats.engine("a").quotas.price.now == 2)
        large = await chats.say(EVE, tokens=70, patience_s=60)
        await anyio.sleep(1)
        command.cancel()
        assert chats.calls == []
        await chats.splitting().abort()
        assert await chats.result(EVE, large) == 1
        assert await chats.spend(ADA, tokens=10) == 3

    monkeypatch.setattr(Split, "_finish_copy", lambda *_: anyio.sleep_forever())
    simulate(scenario)


def test_a_call_that_no_longer_fits_the_share_fails_with_the_cure_even_if_it_waits():
    async def scenario():
        chats = await Limited({"tokens": 100, "per": "1m"}).begin("a", "d")
        assert await chats.spend(EVE, 1, tokens=60) == 1
        waiting = await chats.say(EVE, tokens=60, patience_s=600)
        await anyio.sleep(1)
        await chats.split()
        cure = "this cell has 1/2 of quota 'llm', which is never more than 50 at once; ask for less, or raise the limit"
        assert await chats.result(EVE, waiting) == await chats.spend(ADA, tokens=60) == f"tokens=60: {cure} to 120"
        assert await chats.spend(ADA, 1, tokens=50, patience_s=70) == 1
        assert chats.violations() == []

    simulate(scenario)


def test_with_per_cell_limits_each_cell_has_the_whole_quota():
    async def scenario():
        chats = await Limited({"limit": (10, "day")}, per_cell_limits=True).begin("a", "d")
        assert await chats.spend(ADA, 4) == 4
        await chats.split()
        assert [await chats.spend(person) for person in (EVE, ADA)] == [6, 10]

    simulate(scenario)


def test_a_split_is_refused_if_it_could_not_divide_a_quota():
    async def scenario():
        chats = await Limited({"limit": 60, "per": "1m", "burst": 1}).begin("a", "d")
        with pytest.raises(WrongState, match=r"llm/requests\.burst is limited to 1, .* raise that limit to 2"):
            await chats.split()

        chats.quota = {"limit": 60, "per": "1m"}
        chats.two.per_cell_limits = True
        for name in "ad":
            chats.mesh_of(name).restart(name)
        with pytest.raises(ConfigError, match="a and d differ in their quotas or in --per-cell-limits"):
            await chats.split()

        await anyio.sleep(1)
        chats.two.per_cell_limits = False
        chats.two.restart("d")
        with pytest.raises(WrongState, match="has made permits of its own"):
            await chats.split()

    simulate(scenario)
