"""A replay gives no other task its old values, and no action leaves a strict test without a change that it needs."""

import io
from dataclasses import dataclass, field

import pytest
from pydantic import SecretStr
from tests.agents import new_agent
from tests.simulation.replay.deploying import release

from actonce import TaskFailed
from actonce.testing import Harness

CATALOGUES = {}
ORDERS = {}


class Catalogue:
    euros_in_file = 40

    def __init__(self):
        self.euros = None

    def price(self):
        self.euros = self.euros or self.euros_in_file
        return self.euros


@dataclass
class Order:
    euros: int = 100
    attachment: object = None
    _parts: list = field(default_factory=list)


@pytest.fixture(autouse=True)
def empty_globals():
    CATALOGUES.clear()
    ORDERS.clear()


@pytest.mark.parametrize("imported", [["berlin"], []], ids=["made on import", "made on first use"])
def test_a_replay_leaves_no_old_price_in_a_global_cache(imported, monkeypatch, caplog):
    agent = new_agent("shop")

    @agent.task("order")
    async def order(ctx, payload):
        euros = await ctx.step("price", CATALOGUES.setdefault("berlin", Catalogue()).price)
        await ctx.sleep("2h")
        return euros

    def start_process(euros):
        monkeypatch.setattr(Catalogue, "euros_in_file", euros)
        CATALOGUES.clear()
        CATALOGUES.update({shop: Catalogue() for shop in imported})

    start_process(40)
    with Harness(agent) as bot:
        ada = bot.submit("order")
        bot.skip("1h")
        start_process(55)
        bot.crash()
        assert ada.result(within="3h") == 40
        assert bot.submit("order").result(within="3h") == 55
    assert ("no longer has the old values" in caplog.text) == (not imported)


@pytest.mark.parametrize("restarts", [False, True], ids=["to any task", "to its child after a restart"])
def test_a_task_hands_on_the_order_that_it_has_put_into_a_global_dict(restarts):
    agent = new_agent("shop")

    @agent.task("order")
    async def order(ctx, payload):
        ORDERS["ada"] = Order()
        await ctx.step("coupon", setattr, ORDERS["ada"], "euros", 75)
        await ctx.sleep("2h")
        if restarts:
            await ctx.spawn("bill", None)
        return ORDERS["ada"].euros

    billed = []

    @agent.task("bill")
    async def bill(ctx, payload):
        await ctx.effect("bill", lambda one: billed.append(one.euros), ORDERS["ada"])

    with Harness(agent) as bot:
        ada = bot.submit("order")
        bot.skip("1h")
        if restarts:
            ORDERS.clear()
            bot.crash()
        assert ada.result(within="3h") == 75
        if not restarts:
            bot.submit("bill")
        bot.skip("1m")
    assert billed == [75]


def test_an_unrelated_task_is_warned_that_a_replayed_order_has_lost_its_changes(caplog):
    """A known limit: in a new process, the order cannot be told from a cache that is made on first use."""
    agent = new_agent("shop")

    @agent.task("order")
    async def order(ctx, payload):
        ORDERS["ada"] = Order()
        await ctx.step("coupon", setattr, ORDERS["ada"], "euros", 75)
        await ctx.sleep("2h")

    @agent.task("bill")
    async def bill(ctx, payload):
        return await ctx.step("bill", getattr, ORDERS["ada"], "euros")

    with Harness(agent) as bot:
        ada = bot.submit("order")
        bot.skip("1h")
        ORDERS.clear()
        bot.crash()
        ada.result(within="3h")
        assert bot.submit("bill").result() == 100
    assert "no longer has the old values" in caplog.text


def mailing(render, act, old=None):
    async def job(ctx, payload):
        order = Order(attachment=old)
        await ctx.step("render", render, order)
        await ctx.sleep("1h")
        await act(ctx, order)

    return release(job)


def post(ctx, order):
    return ctx.post("out", bool(order.attachment or order._parts))


@pytest.mark.parametrize(
    "render",
    [lambda order: setattr(order, "attachment", io.BytesIO()), lambda order: order._parts.append(io.BytesIO())],
    ids=["attribute", "private list"],
)
def test_a_mail_leaves_with_its_buffer(render):
    with Harness(mailing(render, post), strict=True) as bot:
        bot.submit("job").result(within="2h")
        assert bot.posts() == [True]


def test_no_mail_leaves_with_an_old_secret():
    with Harness(mailing(lambda order: setattr(order, "attachment", SecretStr("new")), post, SecretStr("old"))) as bot:
        with pytest.raises(TaskFailed, match=r"order\.attachment holds a"):
            bot.submit("job").result(within="2h")
        assert bot.posts() == []


@pytest.mark.parametrize("act", [post, lambda ctx, order: ctx.effect("send", bool, order)], ids=["post", "effect"])
@pytest.mark.parametrize(
    "render",
    [
        lambda order: setattr(order, "attachment", iter([b"%PDF"])),
        lambda order: setattr(order, "_index", "x" * 9_000_000),
    ],
    ids=["no data", "large cache"],
)
def test_a_strict_test_fails_over_a_change_that_cannot_be_stored(render, act):
    says = "would fail after a long wait.*step 'render'"
    with pytest.raises(AssertionError, match=says), Harness(mailing(render, act), strict=True) as bot:
        bot.submit("job").result(within="2h")
