"""A reminder passes a turn whose model is silent. `tests/ui/test_starter_mishaps.py` has the loop and a browser."""

import asyncio
from datetime import timedelta
from itertools import pairwise

import pytest
from tests.agents import new_agent
from tests.runtime.harness import run
from tests.simulation.chats.cafe import Cafe, open_cafe
from tests.simulation.chats.ui_pages import Page, reopen, screen

from actonce import FileSink
from actonce.engine.handler import adapter_api


@pytest.fixture
def begin(run_agent, tmp_path):
    """Starts a turn that sets a reminder for each minute, buys, and asks `model`. Returns the requests too."""

    def start(model, *, beside=None):
        agent = new_agent("bot")
        agent.sink("room", FileSink(tmp_path / "room.jsonl"))
        requests = []

        async def ask(ctx):
            requests.append(ctx.attempt)
            with adapter_api.awaiting_model(ctx):
                return await model(ctx)

        @agent.task("remind")
        async def remind(ctx, text):
            ctx.conversation.list("history").append(text)
            await ctx.post("room", (await ctx.now()).timestamp())

        @agent.task("chat", conversation=lambda text: "ada", retries=0)
        async def chat(ctx, text):
            seen = list(ctx.conversation.list("history"))
            await ctx.schedule("tea", "remind", "tea", every="1m")
            await ctx.post("room", ["bought", seen])
            if beside is not None:
                return (await asyncio.gather(ctx.step("model", ask, ctx), ctx.step("work", beside)))[0]
            return await ctx.step("model", ask, ctx)

        bot = run_agent(agent)
        return bot, bot.submit("chat", "buy"), requests

    return start


def test_reminders_are_on_time_and_a_model_that_thinks_for_long_still_answers(begin):
    async def think(ctx):
        await asyncio.sleep(150)
        return "answer"

    bot, turn, requests = begin(think)
    assert turn.result() == "answer"
    order, *reminded_s = bot.posts()
    assert order == ["bought", []]
    assert [later - earlier for earlier, later in pairwise(reminded_s[:5])] == pytest.approx([60] * 4, abs=1)
    assert set(requests) == {1}  # no attempt has failed
    assert order not in reminded_s


def test_a_model_that_writes_is_not_asked_again(begin):
    async def write(ctx):
        for _ in range(90):
            ctx.emit("word ")
            await asyncio.sleep(1)
        return "answer"

    _, turn, requests = begin(write)
    assert (turn.result(), len(requests)) == ("answer", 1)


def test_other_work_of_the_turn_is_not_cut_off(begin):
    async def work():
        await asyncio.sleep(100)

    _, turn, requests = begin(lambda ctx: asyncio.sleep(90, "answer"), beside=work)
    assert (turn.result(), len(requests)) == ("answer", 1)


@pytest.mark.seeds(quick=[1], slow=[2, 3], soak=range(4, 30))
def test_three_replicas_pass_the_turn_and_its_purchase_is_made_once(seed, monkeypatch):
    async def reply(cafe, ctx, message):
        async def ask():
            with adapter_api.awaiting_model(ctx):
                await cafe.goes_on.wait()

        await ctx.effect("buy", cafe.buy)
        await ctx.schedule("tea", "reminder", "Tea!", at=await ctx.now() + timedelta(seconds=10))
        await ctx.step("model", ask)
        return "Bought."

    async def scenario():
        cafe, user = await open_cafe("abc", guard="majority", seed=seed)
        saying = asyncio.create_task(Page(user).say("buy"))
        await asyncio.sleep(13)
        assert screen((await reopen(user)).messages) == ["buy", "Tea!"]
        cafe.goes_on.set()
        await saying
        assert (screen((await reopen(user)).messages), cafe.bought) == (["buy", "Bought.", "Tea!"], 1)

    monkeypatch.setattr(Cafe, "reply", reply)
    run(scenario)
