"""What a cell would refuse is found in a mesh's data, also in its archive."""

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.engine.dry_run.cell_data import stored_refusals


def make_agent():
    agent = new_agent("kevin")
    agent.task("part")(lambda ctx, payload: None)

    @agent.task("chat", conversation=lambda user: user)
    async def chat(ctx, user):
        ctx.conversation["mood"] = "fine"
        ctx.memory["langgraph/imported/00"] = True
        first = await ctx.spawn("part", None, cancel_with_parent=True)
        await ctx.gather(await ctx.spawn("part", None, after=[first]))

    @agent.task("unfit")
    async def unfit(ctx, payload):
        ctx.memory["register"] = 1
        ctx.memory.counter("counter").add(1)
        ctx.memory.text("text").append("words")
        ctx.memory.set("set").add("member")
        ctx.memory.map("langgraph/items/00")["key"] = 1
        await ctx.gather(await ctx.spawn("chat", "bob", cancel_with_parent=True))
        await ctx.gather(await ctx.spawn("part", None, after=["part/other"]))

    @agent.task("clean")
    async def clean(ctx, payload):
        for name in ("register", "counter", "text", "set", "langgraph/items/00"):
            del ctx.memory[name]

    @agent.every("1s")
    async def job(ctx, slot):
        ctx.memory["ticked"] = True

    return agent


@pytest.mark.parametrize("settings", [LAN, EAGER_ARCHIVE], ids=["resident", "archived"])
def test_only_what_a_cell_would_refuse_is_found(settings):
    async def scenario():
        agent = make_agent()
        lab = Lab(agent, settings=settings)
        engine = await lab.form()

        async def found_after(kind, payload=None, key="k"):
            assert (await lab.outcome(kind, payload, key))[0]
            await lab.lapse(3)
            return [one.what for one in stored_refusals(engine, agent)]

        assert await found_after("chat", "ada") == await found_after("part", key="other") == []
        memory, store, after = await found_after("unfit")
        assert memory.endswith("'counter' (by unfit/k), 'register' (by unfit/k), 'set' (by unfit/k) and 1 more names")
        assert store.startswith("LangGraph's store")
        assert after.startswith("tasks of 'part' have after=")
        assert await found_after("clean") == [after]

    run(scenario)
