"""`pop` of a memory map: as that of a dict, and in a rerun as a read followed by `del`."""

from dataclasses import dataclass

import pytest
from tests.agents import new_agent

from actonce import MemoryInvalid, PayloadInvalid


@dataclass
class Order:
    item: str


def test_pop_is_that_of_a_dict(run_agent):
    agent = new_agent("shop")

    @agent.task("fill")
    async def fill(ctx, _):
        for field, value in {"ann": {"item": "tea"}, "bob": None, "cyd": 3, "7": 0}.items():
            ctx.memory.map("orders")[field] = value

    @agent.task("take", concurrency=1)
    async def take(ctx, _):
        orders = ctx.memory.map("orders")
        typed = ctx.memory.map("orders", returns=Order)
        assert typed.pop("ann") == Order("tea")
        assert (typed.pop("ann", None), typed.pop("ann", "none")) == (None, "none")
        with pytest.raises(KeyError, match="ann"):
            orders.pop("ann")
        assert (orders.pop("bob", "absent"), orders.pop(7)) == (None, 0)
        orders["own"] = 1
        assert (orders.pop("own"), "own" in orders) == (1, False)
        with pytest.raises(PayloadInvalid):
            typed.pop("cyd", None)
        with pytest.raises(MemoryInvalid):
            orders.pop("x" * 1000, None)

    bot = run_agent(agent)
    bot.submit("fill").result()
    bot.submit("take").result()
    assert bot.memory("orders") == {"cyd": 3}


def pop(orders):
    return orders.pop("ann", None)


def read_and_delete(orders):
    value = orders.get("ann")
    if value is not None:
        del orders["ann"]
    return value


@pytest.mark.parametrize("meanwhile", [{}, {"bob": "jam"}, {"ann": "milk"}, {"ann": None}], ids=str)
@pytest.mark.parametrize("cause", ["wait", "retry", "crash"])
@pytest.mark.usefixtures("allow_races")
def test_a_rerun_pops_as_it_would_read_and_delete(run_agent, cause, meanwhile):
    def outcome(take):
        agent = new_agent("shop")
        shipped = []

        @agent.task("edit")
        async def edit(ctx, fields):
            for field, value in fields.items():
                if value is None:
                    del ctx.memory.map("orders")[field]
                else:
                    ctx.memory.map("orders")[field] = value

        @agent.task("ship", retry_for="1h")
        async def ship(ctx, _):
            item = take(ctx.memory.map("orders"))
            with ctx.may_differ():  # a value that another task has deleted is gone
                await ctx.step("ship", shipped.append, item)
            if cause != "retry":
                await ctx.sleep("1h" if cause == "wait" else "10s")
            elif "open" not in ctx.memory:
                raise ConnectionError
            return item

        agent.task("open")(lambda ctx, _: ctx.memory.put("open", True))
        bot = run_agent(agent)
        bot.submit("edit", {"ann": "tea"})
        task = bot.submit("ship", run=False)
        bot.skip("1s")
        bot.submit("edit", meanwhile, run=False)
        bot.skip("1s")
        if cause == "crash":
            bot.crash()
        bot.submit("open")
        return task.result(within="2h"), shipped, bot.memory("orders")

    left = {field: value for field, value in meanwhile.items() if value is not None}
    popped = outcome(pop)
    assert popped == outcome(read_and_delete)
    result, shipped, orders = popped
    assert (shipped, orders or {}) == (["tea"], left)
    if left == meanwhile:  # a value that another task has deleted is gone
        assert result == "tea"
