"""A new poll waits while a removed one has left a cursor for its kind. A poll names the items that it drops."""

import asyncio
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.cells.chatting import MOVING, STAYING
from tests.simulation.cells.deployment import AGENT, Deployment

from actonce import LAN, Item, Polled
from actonce.core.world import nothing
from actonce.facade.queries import Queries
from actonce.features.sources.lost_cursors import LostCursors
from actonce.sim.cluster import simulate


class Shop(Lab):
    """Each poll finds the orders behind its cursor. `polls` has the names and kinds of the next release."""

    def __init__(self, names="a", **polls):
        super().__init__(self._agent, names, replace(LAN, retention_s=10, forget_after_s=20))
        self.polls = polls
        self.orders = ["tea"]
        self.shipped = []
        self.callers = set()

    def _agent(self, world, feed):
        agent = new_agent("shop")

        async def poll(ctx, cursor):
            self.callers.add(ctx.name)
            return Polled([Item(order, order) for order in self.orders[cursor or 0 :]], len(self.orders) or None)

        async def ship(ctx, order):
            self.shipped.append(order)

        for kind in ("order", "refund"):
            agent.task(kind)(ship)
        for name, kind in self.polls.items():
            agent.poll("1s", kind=kind, name=name)(poll)
        return agent

    async def open(self):
        await self.form()
        await asyncio.sleep(3)
        return self

    async def deploy(self, **polls):
        """Restart one replica after the other, and return the polls that are called afterwards."""
        self.polls = polls
        for name in self.names:
            self.restart(name)
            assert await self.whole()
            await asyncio.sleep(3)
        return await self.called()

    async def called(self):
        self.callers.clear()
        await asyncio.sleep(5)
        return self.callers

    def warnings(self, name="a"):
        return [text for text in Queries(self.engine(name)).warnings() if "has not begun" in text]


async def rename_after_the_retention(names):
    shop = await Shop(names, orders="order").open()
    await asyncio.sleep(90)
    await shop.deploy(new_orders="order")
    return shop


@pytest.mark.parametrize("names", ["a", pytest.param("abc", marks=pytest.mark.slow)])
def test_a_renamed_poll_waits_until_it_takes_the_old_name(names, caplog):
    async def scenario():
        shop = await rename_after_the_retention(names)
        assert shop.shipped == ["tea"]
        for name in names:
            (warning,) = shop.warnings(name)
            assert "name='orders'" in warning
            assert "`actonce cancel poll:orders`" in warning
        assert caplog.text.count("has not begun") == len(names)
        shop.orders.append("jam")
        assert await shop.deploy(orders="order") == {"orders"}
        assert (shop.shipped, shop.warnings()) == (["tea", "jam"], [])

    run(scenario)


def test_without_the_wait_an_old_item_runs_again(monkeypatch):
    monkeypatch.setattr(LostCursors, "holds_back", lambda self, poll: False)
    assert run(rename_after_the_retention, "a").shipped == ["tea", "tea"]


@pytest.mark.parametrize("names", ["a", pytest.param("abc", marks=pytest.mark.slow)])
def test_cancelling_the_former_poll_starts_the_new_one_afresh(names):
    async def scenario():
        shop = await Shop(names, orders="order").open()
        assert await shop.deploy(new_orders="order") == set()
        shop.engine("a").commands.cancel("poll:orders", nothing)
        assert (await shop.called(), shop.warnings()) == ({"new_orders"}, [])
        # The first name still has its cursor, but that is behind the second's by now.
        assert await shop.deploy(orders="order") == set()

    run(scenario)


@pytest.mark.parametrize("names", ["a", pytest.param("abc", marks=pytest.mark.slow)])
@pytest.mark.parametrize(
    "releases",
    [
        pytest.param([{"orders": "order", "mails": "order"}], id="a second poll"),
        pytest.param([{"orders": "order", "mails": "order"}, {"orders": "order"}], id="its rollback"),
        pytest.param([{"orders": "order", "mails": "order"}, {"mails": "order"}], id="one of two is removed"),
        pytest.param([{"refunds": "refund"}], id="a poll for another kind"),
        pytest.param([{}, {"orders": "order"}], id="a poll returns"),
        pytest.param([{"orders": "refund"}], id="a poll changes its kind"),
    ],
)
def test_other_changes_hold_back_no_poll(names, releases):
    async def scenario():
        shop = await Shop(names, orders="order").open()
        for polls in releases:
            assert (await shop.deploy(**polls), shop.warnings()) == (set(polls), [])

    run(scenario)


def test_a_poll_without_a_cursor_may_be_renamed():
    async def scenario():
        shop = Shop(orders="order")
        shop.orders.clear()
        await shop.open()
        assert await shop.deploy(new_orders="order") == {"new_orders"}

    run(scenario)


def test_one_of_two_polls_for_a_kind_is_renamed():
    async def scenario():
        shop = await Shop(orders="order", mails="order").open()
        assert await shop.deploy(orders="order", letters="order") == {"orders"}
        (warning,) = shop.warnings()
        assert "name='mails'" in warning

    run(scenario)


@pytest.mark.parametrize(("has_moved", "expected"), [(False, set()), (True, {"refunds"})])
def test_a_cursor_of_the_last_release_may_be_for_any_kind_until_it_moves(monkeypatch, has_moved, expected):
    async def scenario():
        with monkeypatch.context() as last_release:
            last_release.setattr(LostCursors, "note_kind", lambda self, cursor, kind: None)
            shop = await Shop(orders="order", removed="order").open()
        if has_moved:
            shop.orders.append("jam")
            await shop.called()
        assert await shop.deploy(orders="order") == {"orders"}
        assert await shop.deploy(refunds="refund") == expected

    run(scenario)


def correcting_agent(contents):
    """Its poll always returns the same two keys, with the last of `contents`."""
    agent = new_agent(AGENT)

    @agent.poll("1s", kind="invoice")
    async def invoices(ctx, cursor):
        return Polled([Item(person, contents[-1], conversation=person) for person in (MOVING[0], STAYING[0])], 1)

    @agent.task("invoice")
    async def invoice(ctx, content): ...

    return agent


async def check_trace(contents, size, caplog):
    def dropped():
        return caplog.text.count("poll 'invoices' has dropped an item that differs from the first with its id")

    await asyncio.sleep(3)
    contents.append(dict(reversed(contents[0].items())))
    await asyncio.sleep(3)
    assert dropped() == 0
    contents.append(contents[0] | {"iban": "secret" * size})
    await asyncio.sleep(5)
    assert dropped() == 2
    assert f"invoice/{MOVING[0]}" in caplog.text
    assert "secret" not in caplog.text


@pytest.mark.parametrize("size", [1, 20_000])
def test_other_content_under_a_known_key_is_logged_once(size, caplog):
    async def scenario():
        contents = [{"amount": 5, "iban": "first" * size}]
        await Lab(correcting_agent(contents)).form()
        await check_trace(contents, size, caplog)

    run(scenario)


@pytest.mark.modes(guard="available")
def test_each_cell_logs_the_items_that_it_drops(caplog):
    async def scenario():
        contents = [{"amount": 5, "iban": "first"}]
        deployment = Deployment(lambda world, feed: correcting_agent(contents))
        await deployment.add("two", "d")
        await deployment.add("home", "a")
        await deployment.split()
        await check_trace(contents, 1, caplog)

    simulate(scenario)
