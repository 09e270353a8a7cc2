"""A graph that runs again loses nothing that another task has put in the store meanwhile."""

import asyncio
from typing import TypedDict

import pytest
from tests.agents import new_agent

pytest.importorskip("langgraph")

from langgraph.graph import START, StateGraph

from actonce import Step, current_context
from actonce.integrations.langgraph import Store, durable

pytestmark = pytest.mark.slow
NOTES = ("notes",)


class State(TypedDict, total=False):
    notes: dict
    summary: list


async def model(texts):
    await asyncio.sleep(5)
    return sorted(texts)


async def search(store):
    return {item.key: item.value["text"] for item in await store.asearch(NOTES)}


async def get(store):
    return {"first": (await store.aget(NOTES, "first")).value["text"]}


async def delete(store, notes):
    for key in notes:
        await store.adelete(NOTES, key)


async def blank(store, notes):
    for key in notes:
        await store.aput(NOTES, key, {"text": ""})


def make_agent(layout, read, remove):
    async def load(state):
        return {"notes": await read(Store())}

    async def summarise(state):
        texts = list(state["notes"].values())
        return {"summary": await current_context().step(Step("model", key="k"), model, texts)}

    async def tidy(state):
        await remove(Store(), state["notes"])
        return {}

    async def whole(state):
        state = await load(state)
        summary = await summarise(state)
        await tidy(state)
        return summary

    nodes = [load, summarise, tidy] if layout == "three nodes" else [whole]
    graph = durable(StateGraph(State).add_sequence(nodes).add_edge(START, nodes[0].__name__).compile())
    agent = new_agent("notes")

    @agent.task("digest")
    async def digest(ctx, _):
        state = await (whole({}) if layout == "no graph" else graph.ainvoke({"notes": {}}))
        await ctx.wait_for("approval")
        return state["summary"]

    @agent.task("note")
    async def note(ctx, notes):
        for key, text in notes.items():
            await Store().aput(NOTES, key, {"text": text})
        return await search(Store())

    return agent


@pytest.mark.parametrize("fault", ["crash", "wait"])
@pytest.mark.parametrize(("read", "remove"), [(search, delete), (search, blank), (get, delete)])
@pytest.mark.parametrize("layout", ["one node", "three nodes", "no graph"])
def test_a_digest_of_the_store_keeps_what_a_calm_run_keeps(run_agent, layout, read, remove, fault):
    def kept(is_calm):
        bot = run_agent(make_agent(layout, read, remove))
        bot.submit("note", {"first": "old"})
        newer = {"first": "corrected", "second": "new"}
        if fault == "crash":
            bot.at("before step model", lambda: bot.submit("note", newer))
            if not is_calm:
                bot.crash(at="after step model")
        task = bot.submit("digest")
        if fault == "wait":
            bot.submit("note", newer)
            bot.skip(0 if is_calm else "1m")
        task.signal("approval", True)
        return {*task.result(), *bot.submit("note", {}).result().values()} - {""}

    calm = kept(is_calm=True)
    assert calm >= {"old", "new"}
    assert kept(is_calm=False) >= calm
