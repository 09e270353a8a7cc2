"""A plain agent's quota has a lease, which a deploy may lengthen, shorten or end on the same data folders."""

import math
from dataclasses import replace

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.quotas.quota_work import Callers, check, held, used

from actonce.core.settings import LAN
from actonce.engine.wiring import Parts
from actonce.features.quotas.escrow import Account

LIMIT = 30
SETTINGS = replace(LAN, tick_s=0.2, heartbeat_s=0.3, contact_window_s=1.2)


def shop(guard="majority", **options):
    agent = new_agent("shop", guard=guard)
    agent.quota("llm", LIMIT, 2.0, flight=0.5, **options)
    return agent


class Mesh(Lab):
    def __init__(self, agent, names="abc"):
        super().__init__(lambda world, feed: self.agent, names, SETTINGS)
        self.agent = agent
        self.one_host = False

    async def open(self):
        await self.form()
        await self.sure(lambda: all(held(self, name) == LIMIT // len(self.names) for name in self.names))
        return self

    async def deploy(self, agent):
        self.agent = agent
        for name in self.names:
            self.restart(name)
            await self.sure(
                lambda: self.is_formed() and all(self.until_of(one) > self.loop.time() for one in self.names)
            )

    def until_of(self, name):
        return self.engine(name).quotas.pools["llm"].until

    def check(self):
        check(self, self.engine("a").quotas.resource_states["llm/requests"].account.resource)


@pytest.mark.parametrize(("per", "lease_s"), [("1s", 60), ("1m", 60), ("1h", 360), ("day", 9000)])
def test_the_default_is_a_tenth_of_the_window_and_at_least_a_minute(per, lease_s):
    """A day counts with its greatest length, which is 25 hours."""
    assert new_agent("shop").quota("llm", 5, per).reclaim_s == lease_s
    assert new_agent("shop", guard="available").quota("llm", 5, per).reclaim_s is None


def test_a_dead_replicas_permits_come_back_after_a_minute():
    async def scenario():
        mesh = await Mesh(shop()).open()
        mesh.kill("c")
        await anyio.sleep(58)
        assert held(mesh, "a") + held(mesh, "b") == 20
        await mesh.sure(lambda: held(mesh, "a") + held(mesh, "b") == LIMIT, 10)

    run(scenario)


@pytest.mark.parametrize(("before", "after"), [(4.0, 15.0), (15.0, 4.0), (None, 4.0)])
def test_a_declared_lease_replaces_the_earlier_one(before, after):
    async def scenario():
        mesh = await Mesh(shop(reclaim=before)).open()
        await mesh.deploy(shop(reclaim=after))
        mesh.isolate("c")
        cut_at = mesh.loop.time()
        for name in "ac":
            Callers(mesh, name).start(10)
        await anyio.sleep(after + 8)
        assert used(mesh, cut_at + after - 2.5, cut_at + after)["c"] > 0
        assert used(mesh, cut_at + after + 0.5, mesh.loop.time())["c"] == 0
        assert held(mesh, "a") + held(mesh, "b") == LIMIT
        mesh.check()

    run(scenario)


def test_without_the_guard_the_lease_ends():
    async def scenario():
        mesh = await Mesh(shop(reclaim=4.0)).open()
        await mesh.deploy(shop("available"))
        await mesh.sure(lambda: all(mesh.until_of(name) == math.inf for name in "abc"))
        mesh.isolate("c")
        Callers(mesh, "c").start(10)
        await anyio.sleep(12)
        assert used(mesh, mesh.loop.time() - 3, mesh.loop.time())["c"] > 0
        mesh.check()

    run(scenario)


async def a_longer_lease_is_announced_in_vain():
    """c hears the voters' answers, but its new lease does not reach their disks before it is cut off."""
    mesh = await Mesh(shop(reclaim=4.0)).open()
    mesh.agent = shop(reclaim=30.0)
    engine = mesh.restart("c")
    engine.quotas.leases.is_kept = lambda *_: False
    await mesh.sure(mesh.is_formed)
    await anyio.sleep(1)
    assert mesh.until_of("c") < mesh.loop.time()


def test_a_lease_counts_only_once_a_majority_has_it():
    run(a_longer_lease_is_announced_in_vain)


def test_a_lease_that_counts_at_once_is_caught(bug_patch):
    recover = Account.recover

    def recover_and_trust(account, *given):
        recover(account, *given)
        account.is_lease_known = True

    bug_patch.setattr(Account, "recover", recover_and_trust)
    with pytest.raises(AssertionError):
        run(a_longer_lease_is_announced_in_vain)


async def permits_taken_by_a_late_call():
    """Return how often a handler enters its block, in which it dawdles until a majority has reclaimed its permit."""
    agent = shop(reclaim=4.0)
    entered = []

    @agent.task("call", placement="local", stand_in_after="1h")
    async def call(ctx, payload):
        async with ctx.quota("llm"):
            entered.append(ctx.attempt)
            await anyio.sleep(12 if len(entered) == 1 else 0)

    mesh = await Mesh(agent).open()
    mesh.put("call", name="c")
    await mesh.sure(lambda: entered)
    mesh.isolate("c")
    await mesh.sure(lambda: held(mesh, "a") + held(mesh, "b") == LIMIT, 10)
    mesh.heal()
    assert await mesh.done()
    return entered


def test_a_late_call_takes_a_new_permit_and_uses_up_no_attempt():
    assert run(permits_taken_by_a_late_call) == [1, 1]


def test_a_late_call_on_a_reclaimed_permit_is_caught(bug_patch):
    bug_patch.setattr(Parts, "_replay_permit_holders", lambda *_: None)
    assert run(permits_taken_by_a_late_call) == [1]
