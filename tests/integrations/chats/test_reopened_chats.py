"""The real chat of Vercel's AI SDK is reloaded, opened twice, and taken down each unhappy path."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager
from functools import partial

import httpx
import pytest
from tests.agents import new_agent
from tests.integrations.node_pages import WAIT_S, act, find_node, run_script
from tests.simulation.chats.ui_pages import screen, without_metadata

from actonce import Replica
from actonce.server.http.chats.ai_sdk_parts import ENDED_AFTER_ACTION

pytestmark = [pytest.mark.slow, pytest.mark.anyio, pytest.mark.parametrize("history", ["agent", "client"])]
PHOTO = {"type": "file", "mediaType": "image/png", "filename": "tea.png", "url": "data:image/png;base64,AA=="}


class Shop:
    """A message lists what its turn does."""

    def __init__(self):
        self.orders = Counter()
        self.hangs = asyncio.Event()
        self.loop = asyncio.get_running_loop()

    async def buy(self, chat):
        self.orders[chat] += 1

    async def reply(self, ctx, message):
        for word in message["text"].split():
            if word == "search":
                ctx.emit("Let me look.")
                ctx.emit({"type": "tool_call", "id": "c1", "name": "search", "arguments": {"for": "tea"}})
                ctx.emit({"type": "tool_result", "id": "c1", "result": ["tea"]})
            elif word in ("ask", "expire"):
                ctx.emit({"type": "tool_call", "id": "c2", "name": "buy", "arguments": {"item": "tea"}})
                ctx.emit({"type": "approval", "id": "c2", "name": "buy", "arguments": {"item": "tea"}})
                if not await ctx.wait_for("approval", timeout=2 if word == "expire" else None):
                    return f"Not bought: {await ctx.approval_reason()}"
            elif word == "buy":
                await ctx.effect("buy", self.buy, message["chat"])
            elif word == "fail":
                raise ValueError("the model is down")
            elif word == "hang":
                self.loop.call_soon_threadsafe(self.hangs.set)
                await asyncio.Event().wait()
        return f"Done: {message['text']}"


@asynccontextmanager
async def open_shop(folder, history):
    shop = Shop()
    agent = new_agent("shop")
    agent.task("reply", retries=0)(shop.reply)
    agent.chat("reply", history=history)
    async with Replica(agent, name="a", data=folder, listen="127.0.0.1:0", new=True) as shop.replica:
        await shop.replica.settled()
        shop.api = f"http://{shop.replica.address}/ai-sdk/reply"
        async with run_script(find_node(), "tabs.cjs", "ai", shop.api) as process:
            yield shop, partial(act, process)


async def test_a_reload_shows_the_same_chat_and_two_tabs_agree(history, tmp_path):
    async with open_shop(tmp_path, history) as (shop, do):
        await do("one", "open", id="ada")
        await do("one", "say", text="look", files=[PHOTO])
        await do("one", "say", text="search ask buy")
        denied = await do("one", "click", approved=False, reason="too dear")
        assert screen(denied["messages"])[-1].endswith("Not bought: too dear")
        await do("one", "say", text="fail")
        await do("one", "edit", text="hello")
        await do("one", "regenerate")
        asked = await do("one", "say", text="search ask buy")
        reloaded = await do("two", "open", id="ada")
        assert without_metadata(reloaded["messages"]) == without_metadata(asked["messages"])
        bought = await do("two", "click", approved=True)
        late = await do("one", "click", approved=False)
        assert (late["error"], screen(late["messages"])) == (None, screen(bought["messages"]))
        thanked = await do("two", "say", text="thanks")
        reloaded = await do("one", "open", id="ada")
        assert without_metadata(reloaded["messages"]) == without_metadata(thanked["messages"])
        assert shop.orders == {"ada": 1}


async def fail(shop, do, chat, before):
    assert (await do("say", text=f"{before} fail"))["status"] == "error"


async def fail_after_an_approval(shop, do, chat, before):
    await do("say", text=f"ask {before} fail")
    assert (await do("click", approved=True))["status"] == "error"


async def stop(shop, do, chat, before):
    shop.hangs.clear()
    saying = asyncio.create_task(do("say", text=f"{before} hang"))
    await asyncio.wait_for(shop.hangs.wait(), WAIT_S)
    await press_stop(shop, chat)
    assert (await saying)["status"] == "ready"


async def press_stop(shop, chat):
    async with httpx.AsyncClient(trust_env=False, timeout=WAIT_S) as client:
        (task,) = (await client.post(f"{shop.api}/{chat}/stop", json={})).json()["tasks"]
    await until_ended(shop, task)


async def until_ended(shop, task):
    async with httpx.AsyncClient(trust_env=False, timeout=WAIT_S) as client:
        await client.get(f"http://{shop.replica.address}/result/{task}?wait={WAIT_S}")


async def stop_at_an_approval(shop, do, chat, before):
    await do("say", text=f"{before} ask buy")
    await press_stop(shop, chat)
    assert "output-error" in screen((await do("click", approved=True))["messages"])[-1]


async def time_out(shop, do, chat, before):
    asked = await do("say", text=f"{before} expire buy")
    await until_ended(shop, asked["messages"][-1]["id"].partition("#")[0])
    assert "output-error" in screen((await do("click", approved=True))["messages"])[-1]


async def type_past_an_approval(shop, do, chat, before):
    await do("say", text=f"{before} ask buy")
    assert "was not passed on" in screen((await do("say", text="why?"))["messages"])[-1]
    assert screen((await do("click", approved=False))["messages"])[-1].endswith("Not bought:")


PATHS = (fail, fail_after_an_approval, stop, stop_at_an_approval, time_out, type_past_an_approval)


async def test_each_unhappy_path_acts_once_and_leaves_the_chat_usable(history, tmp_path):
    async with open_shop(tmp_path, history) as (shop, do):
        for path in PATHS:
            for before in ("search", "buy"):
                chat = f"{path.__name__}-{before}"
                await do(chat, "open", id=chat)
                await path(shop, partial(do, chat), chat, before)
                reloaded = await do("other", "open", id=chat)
                assert (reloaded["status"], len(reloaded["messages"])) == ("ready", 2), chat
                if before == "buy":
                    has_ended_early = path is not type_past_an_approval
                    assert (ENDED_AFTER_ACTION in screen(reloaded["messages"])[-1]) == has_ended_early, chat
                    assert "already led to an action" in screen((await do("other", "regenerate"))["messages"])[-1]
                greeted = await do(chat, "say", text="hello")
                assert (greeted["status"], screen(greeted["messages"])[-1]) == ("ready", "Done: hello"), chat
                assert shop.orders[chat] == (before == "buy"), chat
