"""`keys`, `items` and `values` of a memory map, and so `dict(map)`: as those of a dict, also in a rerun."""

from dataclasses import dataclass

import pytest
from tests.agents import new_agent

from actonce import FileSink
from actonce.features.memory.transaction import Transaction

PRICES = {"de": 19, "fr": None, "spain": 21}


@dataclass
class Order:
    item: str


def copies_of(memory):
    prices = memory.map("prices")
    for field, value in PRICES.items():
        prices[field] = value
    updated = {}
    updated.update(prices)
    zipped = dict(zip(prices.keys(), prices.values(), strict=True))
    return [dict(prices), {**prices}, updated, dict(prices.items()), zipped]


async def in_async_handler(ctx, _):
    return copies_of(ctx.memory)


def in_sync_handler(ctx, _):
    return copies_of(ctx.memory)


async def in_conversation(ctx, _):
    return copies_of(ctx.conversation)


@pytest.mark.parametrize("handler", [in_async_handler, in_sync_handler, in_conversation])
def test_each_way_to_copy_a_map_gives_its_fields(run_agent, handler):
    agent = new_agent("shop")
    agent.task("copy", conversation=lambda _: "ann")(handler)
    assert run_agent(agent).submit("copy").result() == [PRICES] * 5


def test_views_are_typed_and_follow_the_map(run_agent):
    agent = new_agent("shop")

    @agent.task("look")
    async def look(ctx, _):
        orders = ctx.memory.map("orders", returns=Order)
        fields, items, values = orders.keys(), orders.items(), orders.values()
        assert (dict(orders), len(items), bool(values)) == ({}, 0, False)
        orders["bob"], orders["ann"] = {"item": "jam"}, {"item": "tea"}
        assert fields & {"ann", "cyd"} == {"ann"}
        assert list(items) == [("ann", Order("tea")), ("bob", Order("jam"))]
        assert ("ann", Order("tea")) in items
        assert Order("jam") in values

    run_agent(agent).submit("look").result()


def rewrite(ctx, fields):
    prices = ctx.memory.map("prices")
    prices.clear()
    for field, value in fields.items():
        prices[field] = value


def by_hand(prices):
    return {field: prices[field] for field in prices}


def by_items(prices):
    return dict(prices.items())


@pytest.mark.parametrize("copy", [by_hand, dict, by_items])
def test_a_rerun_keeps_the_copy_that_it_has_posted(run_agent, copy):
    agent = new_agent("shop")
    agent.sink("out", FileSink("unused.jsonl"))
    agent.task("rewrite")(rewrite)

    @agent.task("quote")
    async def quote(ctx, _):
        copied = copy(ctx.memory.map("prices"))
        await ctx.post("out", copied)
        await ctx.sleep("1h")
        return copied

    bot = run_agent(agent)
    bot.submit("rewrite", PRICES)
    task = bot.submit("quote", run=False)
    bot.skip("1m")
    bot.submit("rewrite", {"de": 7, "it": 22}, run=False)
    assert task.result(within="2h") == PRICES
    assert bot.posts() == [PRICES]


def test_a_field_that_is_gone_when_its_value_is_read_is_left_out(run_agent, monkeypatch):
    """Another task may delete it between the two reads."""
    agent = new_agent("shop")
    agent.task("rewrite")(rewrite)

    @agent.task("look")
    async def look(ctx, _):
        prices = ctx.memory.map("prices")
        return [dict(prices.items()), list(prices.values()), 20 in prices.values()]

    bot = run_agent(agent)
    bot.submit("rewrite", {"de": 19})
    monkeypatch.setattr(Transaction, "members", lambda *_: iter(["at", "de"]))
    assert bot.submit("look").result() == [{"de": 19}, [19], False]
