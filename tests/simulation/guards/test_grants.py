"""Which grants count for a claim, what needs their lease, and how a voter explains that it gives none."""

import asyncio
import re
from itertools import count
from types import SimpleNamespace

import pytest
from msgspec.structs import replace
from tests.runtime.harness import run
from tests.simulation.guards.planted_majority import ownership_off
from tests.simulation.voters import Voters

from actonce import NonRetryable
from actonce.core.settings import LAN, WAN
from actonce.facade.status.elections import guard_facts
from actonce.guards import voting
from actonce_crdt import Claim, Done


async def work(ctx, mesh):
    await asyncio.sleep(60)


def explain(mesh, name, task, state=None):
    return "\n".join(guard_facts(mesh.engine(name), task, state or mesh.state(task, name)))


async def isolate_at(mesh, name, entry_type):
    """Wait until a replica writes an entry of this type, and cut it off before it sends that."""
    written = []

    def cut(record):
        if type(record) is entry_type and not written:
            written.append(record)
            mesh.isolate(name)

    mesh.engine(name).ledger.written.subscribe(cut)
    await mesh.sure(lambda: written)


def test_a_voter_counts_down_the_lease_that_it_waits_for():
    async def scenario():
        def left_s():
            return [float(text) for text in re.findall(r"lease of a .* ends in (\S+) s", explain(mesh, "c", task))]

        mesh = await Voters(work).open()
        task = mesh.begin()
        await mesh.sure(lambda: mesh.runs)
        mesh.kill("a")
        await mesh.sure(left_s, 5)
        (before_s,) = left_s()
        await mesh.lapse(0.4)
        assert left_s() == [pytest.approx(before_s - 0.4, abs=0.15)]

    run(scenario)


async def overlap_after_the_voters_restart():
    """Return for how long a holder with the preset `wan` may still act after voters with `lan` have replaced it."""
    mesh = Voters(work)
    mesh.settings = WAN
    mesh.start("a", new=True)
    mesh.settings = LAN
    mesh.start("b")
    mesh.start("c")
    await mesh.sure(lambda: all(len(voters_of(engine)) == 3 for engine in mesh.live()), 60)
    await mesh.lapse(15)
    task = mesh.begin()
    await mesh.sure(lambda: mesh.runs == ["a"])
    mesh.isolate("a")
    for name in "bc":
        mesh.kill(name)
        mesh.start(name)
    holder = mesh.engine("a")
    await mesh.sure(lambda: any(grant.claimant != "a" for grant in mesh.state(task, "b").grants), 60)
    return holder.majority.until(SimpleNamespace(task=task, epoch=mesh.state(task, "a").epoch)) - holder.world.now()


def voters_of(engine):
    version = engine.electorate.version
    return version.voters if version is not None and engine.electorate.votes else ()


def test_restarted_voters_outwait_a_holder_with_a_longer_preset():
    assert run(overlap_after_the_voters_restart) < 0


def test_restarted_voters_that_assume_their_own_window_are_caught(bug_patch):
    bug_patch.setattr(voting, "UNKNOWN_WINDOW_S", 0.0)
    assert run(overlap_after_the_voters_restart) > 0


def test_grants_of_another_roster_with_the_same_number_decide_nothing():
    """Two sides that an operator has recovered separately can give their rosters the same number."""

    async def scenario():
        mesh = await Voters(work).open()
        task = mesh.begin()
        await mesh.sure(lambda: mesh.runs)
        assert "held by" in explain(mesh, "a", task)
        state = mesh.state(task)
        foreign = tuple(replace(grant, author=f"other-{grant.author}") for grant in state.grants)
        assert "held by" not in explain(mesh, "a", task, replace(state, grants=foreign))

    run(scenario)


def test_one_voter_that_knows_of_an_earlier_holder_makes_the_claimant_read_first(monkeypatch):
    """b has granted the task to a, and c knows nothing of that. Both then grant it to d, which has not heard a."""
    ownership_off(monkeypatch)

    async def scenario():
        has_posted = asyncio.Event()
        prices = count(40)

        async def quote():
            return next(prices)

        async def pay(ctx, mesh):
            price = await ctx.step("quote", quote)
            await ctx.post("out", price)
            await asyncio.sleep(0.01)
            has_posted.set()
            await asyncio.sleep(1)
            return price

        mesh = await Voters(pay, "abcd", roster=("a", "b", "c")).open()
        mesh.one_host = True  # a's death is proved at once, so nobody waits for its lease
        await mesh.lapse(0.5)
        mesh.network.cut({"a"}, {"c", "d"})
        mesh.network.cut({"b"}, {"c"})
        with monkeypatch.context() as patch:
            for name in "bcd":  # only what its author pushes arrives
                patch.setattr(mesh.engine(name).gossip.transfer, "asked", lambda *_: None)
                patch.setattr(mesh.engine(name).claims, "_is_ours", lambda *_: False)
            task = mesh.begin()
            await has_posted.wait()
            mesh.kill("a")
            patch.setattr(mesh.engine("d").claims, "_is_ours", lambda *_: mesh.state(task, "d").claim is None)
            mesh.put("job", key=task.removeprefix("job/"), name="d")
            await mesh.lapse(0.2)
            assert "held by  d" in explain(mesh, "d", task)
        mesh.heal()
        assert (await mesh.result(task, "d"), mesh.posts) == (40, [40])

    run(scenario)


def test_an_undecided_claim_does_not_block_the_retry_that_has_voided_it():
    async def flaky(ctx, mesh):
        if len(mesh.runs) == 1:
            raise NonRetryable("no")
        return "yes"

    async def scenario():
        mesh = await Voters(flaky).open()
        task = mesh.begin()
        await isolate_at(mesh, "a", Done)
        await isolate_at(mesh, "b", Claim)
        mesh.uncut("a", "c")
        mesh.uncut("c", "a")
        await mesh.result(task, "c")
        mesh.uncut("b", "a")
        mesh.uncut("b", "c")
        await mesh.sure(lambda: mesh.state(task).claim.author == "b")
        mesh.engine("a").commands.retry(task, lambda answer: None)
        await mesh.lapse(0.1)
        mesh.drop_links("b")  # so it never sees the task as failed
        mesh.heal()
        assert await mesh.result(task) == "yes"

    run(scenario)
