"""Attributes, calls, `ctx.signal` and `ctx.first` reach other cells, also while one is down and across a split."""

import asyncio
import itertools
import json
import re
from dataclasses import replace
from urllib.parse import quote

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import dice
from tests.simulation.cells.deployment import AGENT
from tests.simulation.cells.two_cells import TwoCells

from actonce import CallRefused, NonRetryable
from actonce.client.cells import CellSession
from actonce.client.session import Session
from actonce.core.cells import HOME_SLOT, slot_of
from actonce.core.errors import KeyReused, NoSuchTask, NotSettled, WrongState
from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.features.cells import calls
from actonce.features.waits.signals import Signals
from actonce.sim.cluster import simulate
from actonce.tasks.replication.confirmed import Confirmations
from actonce_crdt import OLDEST_VERSION


def people(slots):
    """Those whose conversations of all three kinds have one of these slots."""
    for number in itertools.count():
        if {slot_of(f"{kind}/p{number}") for kind in ("job", "cart", "parcel")} <= {*slots} - {HOME_SLOT}:
            yield f"p{number}"


HERE = next(people(range(120)))
AWAY, ALSO_AWAY = itertools.islice(people(range(130, 256)), 2)
FORGETFUL = replace(EAGER_ARCHIVE, retention_s=5.0, forget_after_s=10.0, unload_after_s=0.5)
parted = pytest.mark.parametrize(("own", "other"), [(HERE, AWAY), (AWAY, HERE)], ids=["from home", "to home"])
REPLICAS = {HERE: "ab", AWAY: "de"}
"""Those of each person's cell, after the split."""


class Shop(TwoCells):
    """A `job` runs the test's handler. All kinds but that are for it to talk to."""

    def __init__(self, handler, **options):
        super().__init__(self._agent, **options)
        self.handler = handler
        self.attempts = set()

    def _agent(self, world, feed):
        agent = new_agent(AGENT)

        @agent.task("job", retention="1h")
        async def job(ctx, _):
            self.attempts.add(ctx.attempt)
            return await self.handler(ctx)

        @agent.task("cart", retention="1h")
        async def cart(ctx, _):
            items = []
            while True:
                ctx.set_attributes(items=len(items))
                name, got = await ctx.first(
                    add=ctx.next_call("add"), gift=ctx.wait_for("gift"), pay=ctx.wait_for("pay")
                )
                if name == "pay":
                    return items
                if name == "gift":
                    items.append(got)
                elif got.value in items:
                    await got.refuse("it is in the cart")
                else:
                    items.append(got.value)
                    await got.answer(len(items))

        @agent.task("parcel")
        async def parcel(ctx, seconds):
            await ctx.sleep(abs(seconds))
            if seconds < 0:
                raise NonRetryable("lost")
            return f"took {seconds}"

        return agent

    async def submit(self, kind, person, payload=None, **options):
        return await self.client("a").submit(kind, payload, key=person, conversation=person, **options)

    def stop(self, person):
        for name in REPLICAS[person]:
            self.mesh_of(name).kill(name)

    def start(self, person):
        for name in REPLICAS[person]:
            self.mesh_of(name).start(name)


def run(scenario, handler=None, *, split=True, **options):
    async def main():
        shop = await Shop(handler, **options).begin(split=split)
        with anyio.fail_after(300):
            await scenario(shop)
        assert shop.failures == []
        assert shop.attempts <= {1}

    simulate(main)


async def found(client, **where):
    return sorted(row["task"] for row in await client.tasks(where=where))


# Callers


@pytest.mark.parametrize("session", [Session, CellSession])
def test_any_replica_takes_calls_and_shows_attributes(session):
    async def scenario(shop):
        client = shop.client("a", session)
        for person in (HERE, AWAY):
            await client.submit("cart", None, key=person, conversation=person, attributes={"customer": "acme"})
        for name in "ae":
            client = shop.client(name, session)
            for person in (HERE, AWAY):
                cart = client.handle(f"cart/{person}")
                assert await cart.call("add", "tea", key="first") == 1
                with pytest.raises(CallRefused, match="it is in the cart"):
                    await cart.call("add", "tea")
                with pytest.raises(KeyReused):
                    await cart.call("add", "milk", key="first")
                assert await cart.attributes() == {"customer": "acme", "items": 1}
            assert await found(client, customer="acme", items=1) == sorted([f"cart/{HERE}", f"cart/{AWAY}"])
            assert await found(client, customer="other") == []
            with pytest.raises(NoSuchTask):
                await client.handle("cart/none").call("add")

        query = "where=" + quote(json.dumps({"items": 1}))
        for place in ("cell=two", f"conversation=cart/{AWAY}"):
            answer = await shop.http("a", f"GET /tasks?{query}&{place}")
            assert [row["task"] for row in answer.json] == [f"cart/{AWAY}"]
        unfinished = await client.tasks(state="unfinished")
        assert sorted((row["task"], row["cell"]) for row in unfinished) == sorted(
            [(f"cart/{HERE}", "home"), (f"cart/{AWAY}", "two")]
        )
        assert await client.cancel_tasks(where={"customer": "other"}) == []
        assert len(await client.cancel_tasks(where={"customer": "acme"})) == 2

    run(scenario)


@pytest.mark.parametrize("path", ["/submit", "/submit-with-attributes"])
def test_a_forwarded_submission_keeps_its_attributes(path):
    async def scenario(shop):
        body = {"kind": "parcel", "key": "1", "payload": 1, "conversation": AWAY, "attributes": {"to": "Oslo"}}
        assert (await shop.http("a", f"POST {path}", body)).status == 202
        assert (await shop.http("b", "GET /attributes/parcel/1")).json["attributes"] == {"to": "Oslo"}

    run(scenario)


@pytest.mark.parametrize(("version", "status"), [(OLDEST_VERSION, 202), (OLDEST_VERSION - 1, 503)])
def test_a_cell_refuses_the_call_of_one_that_is_too_old(version, status, monkeypatch):
    async def scenario(shop):
        answer = await shop.http(
            "a", "POST /submit", {"kind": "parcel", "key": "1", "payload": 1, "conversation": AWAY}
        )
        assert answer.status == status, answer.text
        assert ("stop all cells" in answer.text) == (status != 202)

    monkeypatch.setattr(calls, "VERSION", version)
    run(scenario)


def test_a_search_fails_while_a_cell_is_down_and_a_call_can_be_repeated():
    async def scenario(shop):
        cart = await shop.submit("cart", AWAY, attributes={"customer": "acme"})
        assert await cart.call("add", "tea", key="first") == 1
        shop.stop(AWAY)
        for request in (
            found(shop.client("a"), customer="acme"),
            cart.attributes(),
            cart.call("add", "jam", key="next"),
        ):
            with pytest.raises(NotSettled):
                await request
        shop.start(AWAY)
        await shop.two.formed()
        assert [await cart.call("add", "tea", key="first"), await cart.call("add", "jam", key="next")] == [1, 2]
        assert await found(shop.client("a"), customer="acme") == [cart.id]

    run(scenario)


@pytest.mark.parametrize("settings", [LAN, FORGETFUL], ids=["loaded", "archived"])
def test_a_split_moves_attributes_answers_and_open_calls(settings):
    async def answer_late(ctx):
        await ctx.wait_for("go")
        call = await ctx.next_call("ask")
        await call.answer(call.value * 2)

    async def scenario(shop):
        cart = await shop.submit("cart", AWAY, attributes={"customer": "secret-label"})
        assert await cart.call("add", "secret-item", key="first") == 1
        job = await shop.submit("job", AWAY)
        answered = asyncio.create_task(job.call("ask", 21))
        never_answered = asyncio.create_task(job.call("other"))
        await anyio.sleep(4)
        await shop.split()
        assert await found(shop.client("a"), customer="secret-label", items=1) == [cart.id]
        assert [await cart.call("add", "secret-item", key="first"), await cart.call("add", "jam")] == [1, 2]
        await job.signal("go")
        assert await answered == 42
        with pytest.raises(WrongState, match="has ended without an answer"):
            await never_answered
        assert shop.holders("secret-label") == shop.holders("secret-item") == ["d", "e"]

    run(scenario, answer_late, split=False, settings=settings)


def test_a_forwarded_signal_whose_answer_is_lost_counts_once(monkeypatch):
    async def scenario(shop):
        cart = await shop.submit("cart", AWAY)
        body = {"task": cart.id, "name": "gift", "value": "tea"}
        with monkeypatch.context() as patch:
            patch.setattr(Signals, "_when_all_have_it", lambda self, reply: None)
            patch.setattr(Confirmations, "when_read", lambda self, reply: None)
            lost = await shop.http("a", "POST /signal", body)
        assert lost.status == 503
        [key] = set(re.findall(r"key='(.+?)'", lost.json["error"]))
        assert await cart.signal("gift", "tea", key=key) is False
        assert await cart.signal("gift", "tea") is True
        await cart.signal("pay")
        assert await cart.result() == ["tea", "tea"]

    run(scenario)


# Handlers


@parted
def test_a_handler_signals_and_labels_tasks_of_another_cell(own, other):
    async def handler(ctx):
        cart = await ctx.spawn("cart", None, key="child", conversation=other, attributes={"customer": "acme"})
        sent = [await ctx.signal(cart, "gift", "tea"), await ctx.signal(cart, "gift", "tea")]
        sent += [await ctx.signal(cart, "gift", "x" * 200_000), await ctx.signal(cart, "pay")]
        [items] = await ctx.gather(cart)
        sent.append(await ctx.signal(cart, "gift", "too late"))
        try:
            await ctx.signal("cart/none", "gift")
        except NoSuchTask:
            return sent, [len(item) for item in items]

    async def scenario(shop):
        job = await shop.submit("job", own)
        assert await job.result() == [[True, True, True, True, False], [3, 3, 200_000]]
        assert len(await found(shop.client("a"), customer="acme", items=3)) == 1

    run(scenario, handler)


@parted
def test_a_signal_finds_a_turn_whose_key_has_the_slot_of_the_sender(own, other):
    """The sender has its slot from its key, but the turn from its conversation."""
    key = next(key for key in map(str, itertools.count()) if slot_of(key) == slot_of(f"job/{own}"))

    async def handler(ctx):
        return await ctx.signal(f"cart/{key}", "pay")

    async def scenario(shop):
        client = shop.client("a")
        cart = await client.submit("cart", None, key=key, conversation=other)
        job = await client.submit("job", None, key=key)
        assert (await job.result(), await cart.result()) == (True, [])

    run(scenario, handler)


@parted
def test_a_signal_waits_for_a_cell_that_is_down(own, other):
    async def handler(ctx):
        await ctx.sleep(3)
        return [await ctx.signal(f"cart/{other}", "gift", "tea"), await ctx.signal(f"cart/{other}", "pay")]

    async def scenario(shop):
        cart = await shop.submit("cart", other)
        await shop.submit("job", own)
        shop.stop(other)
        await anyio.sleep(20)
        shop.start(other)
        await shop.mesh_of(REPLICAS[other][0]).formed()
        assert await cart.result() == ["tea"]
        assert await shop.client("a").result(f"job/{own}") == [True, True]

    run(scenario, handler)


@pytest.mark.seeds(quick=[1], soak=range(2, 40))
@pytest.mark.draws_modes
def test_each_signal_and_call_counts_once_during_a_split_and_a_crash(seed):
    own, other = [(HERE, AWAY), (AWAY, HERE), (AWAY, ALSO_AWAY)][seed % 3]
    gifts = list(range(12))
    bought = [f"item {number}" for number in range(8)]

    async def handler(ctx):
        for gift in gifts:
            assert await ctx.signal(f"cart/{other}", "gift", gift)
            await ctx.sleep(0.1)

    async def buy(cart):
        for item in bought:
            await cart.call("add", item)
            await anyio.sleep(0.15)

    async def scenario(shop):
        victim = "bde"[seed // 3 % 3]
        cart = await shop.submit("cart", other)
        job = await shop.submit("job", own)
        buying = asyncio.create_task(buy(cart))
        await anyio.sleep(0.3)
        splitting = asyncio.create_task(shop.split())
        await anyio.sleep(dice(seed, "crash").uniform(0, 1))
        shop.mesh_of(victim).restart(victim)
        await asyncio.gather(splitting, buying, job.result())
        await cart.signal("pay")
        items = await cart.result()
        assert sorted(items, key=lambda item: item in bought) == gifts + bought
        assert await cart.attributes() == {"items": len(items)}

    run(scenario, handler, split=False, seed=seed)


def race(other, *, parcel_s, late_s):
    async def handler(ctx):
        parcel = await ctx.spawn("parcel", parcel_s, conversation=other)
        name, got = await ctx.first(sent=ctx.gather(parcel, return_exceptions=True), late=ctx.sleep(late_s))
        return name if name == "late" else str(got[0])

    return handler


@parted
@pytest.mark.parametrize(
    ("parcel_s", "late_s", "outcome"),
    [(3, 60, "took 3"), (-3, 60, "lost"), (60, 3, "late")],
    ids=["ends", "fails", "late"],
)
def test_first_races_a_child_in_another_cell(own, other, parcel_s, late_s, outcome):
    async def scenario(shop):
        job = await shop.submit("job", own)
        assert outcome in await job.result(10)

    run(scenario, race(other, parcel_s=parcel_s, late_s=late_s))


@pytest.mark.parametrize(("own", "other"), [(HERE, AWAY), (AWAY, HERE), (AWAY, ALSO_AWAY)])
@pytest.mark.parametrize("settings", [LAN, FORGETFUL], ids=["loaded", "archived"])
def test_first_sees_the_end_of_a_child_after_a_split(own, other, settings):
    async def scenario(shop):
        job = await shop.submit("job", own)
        await anyio.sleep(3)
        await shop.split()
        assert await job.result(20) == "took 10"

    run(scenario, race(other, parcel_s=10, late_s=200), split=False, settings=settings)


@parted
@pytest.mark.parametrize(("late_s", "outcome"), [(8, "late"), (100, "took 3")])
def test_first_waits_for_a_cell_that_is_down_until_its_timer_ends(own, other, late_s, outcome):
    async def scenario(shop):
        await shop.submit("job", own)
        await anyio.sleep(1)
        shop.stop(other)
        await anyio.sleep(12)
        engine = shop.engine(REPLICAS[own][0])
        assert (engine.ledger.task(f"job/{own}").done is not None) == (outcome == "late")
        shop.start(other)
        await shop.mesh_of(REPLICAS[other][0]).formed()
        assert await shop.client("a").result(f"job/{own}") == outcome

    run(scenario, race(other, parcel_s=3, late_s=late_s))


@parted
def test_first_keeps_the_result_of_a_child_that_expires_before_its_sibling_ends(own, other):
    async def handler(ctx):
        quick = await ctx.spawn("parcel", 1, conversation=other)
        slow = await ctx.spawn("parcel", 40, conversation=other)
        return await ctx.first(sent=ctx.gather(quick, slow), late=ctx.sleep(200))

    async def scenario(shop):
        job = await shop.submit("job", own)
        await anyio.sleep(35)
        assert len(await shop.client("a").tasks(kind="parcel")) == 1
        for name in REPLICAS[own]:
            shop.mesh_of(name).restart(name)
        await shop.mesh_of(name).formed()
        assert await job.result() == ["sent", ["took 1", "took 40"]]

    run(scenario, handler, settings=FORGETFUL)


@parted
def test_what_was_ready_first_wins_also_in_another_cell(own, other):
    async def handler(ctx):
        parcel = await ctx.spawn("parcel", 2, conversation=other)
        await ctx.sleep(8)
        winners = []
        for _ in range(2):
            name, _ = await ctx.first(note=ctx.wait_for("note"), sent=ctx.gather(parcel))
            winners.append(name)
        return winners

    async def scenario(shop):
        job = await shop.submit("job", own)
        await job.signal("note", "before the parcel's end")
        await anyio.sleep(5)
        await job.signal("note", "after it")
        assert await job.result() == ["note", "sent"]

    run(scenario, handler)
