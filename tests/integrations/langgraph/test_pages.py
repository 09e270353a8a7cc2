"""A page on an agent with `history="client"`: it edits, regenerates and approves, live and reopened."""

from typing import Any

import pytest
from tests.agents import new_agent

pytest.importorskip("langgraph")
pytest.importorskip("langchain")

from langchain.agents import create_agent
from langchain_core.messages import AIMessage, HumanMessage
from langchain_core.tools import tool
from langgraph.types import interrupt
from tests.docs.pages import DOCS
from tests.integrations.langgraph.langgraph_apps import Script
from tests.runtime.harness import Lab, run
from tests.simulation.chats.chatting import SETTINGS, User
from tests.simulation.chats.ui_pages import Page, reopen, screen, without_metadata

from actonce import Context
from actonce.integrations.langgraph import durable

pytestmark = pytest.mark.slow

PRICES = {"lamp": 40}


class Clerk(Script):
    """Buys when it is told to, and otherwise lists the user's messages and the tools' results."""

    async def _agenerate(self, messages, *_, **options):
        return self._generate(messages)

    async def _astream(self, messages, *_, **options):
        for chunk in self._stream(messages):
            yield chunk

    def _next(self, messages):
        if messages[-1].text == "buy":
            return AIMessage("", tool_calls=[{"name": "buy", "args": {"item": "lamp"}, "id": f"call{len(messages)}"}])
        return AIMessage(", ".join(one.text for one in messages if one.type != "ai"))


@tool
async def buy(item: str) -> str:
    """Buys."""
    return f"paid {PRICES[item]}" if interrupt(f"Buy it for {PRICES[item]} euros?") else "declined"


async def open_page():
    """The handler is that of the example, and the graph is the clerk."""
    source = (DOCS.parent / "examples" / "integrations" / "langgraph_editable.py").read_text()
    agent = new_agent("shop")
    graph = durable(create_agent(Clerk(lines=[]), [buy]), reads=["buy"], stream=True, approve=True)
    imported = {"Context": Context, "Any": Any, "HumanMessage": HumanMessage}
    exec(source[source.index("agent.chat(") :], {"agent": agent, "graph": graph, **imported})
    lab = Lab(agent, "abc", SETTINGS, roster=tuple("abc"))
    await lab.form()
    return Page(User(lab))


async def assert_reopens(page):
    assert without_metadata((await reopen(page.user)).messages) == without_metadata(page.messages)


def cards(page):
    parts = [part for part in page.messages[-1]["parts"] if "toolCallId" in part]
    return [(part["title"], part["input"], part["state"]) for part in parts]


def test_the_graph_forgets_what_the_user_has_replaced():
    async def scenario():
        page = await open_page()
        for text in ("one", "buy"):
            await page.say(text)
        await page.click(True)
        await page.say("two")
        await page.edit(4, "three")
        await page.regenerate()
        assert screen(page.messages)[-1] == "one, buy, paid 40, three"
        await page.edit(2, "buy")
        await page.edit(2, "four")  # while it asks
        assert screen(page.messages)[-1] == "one, four"
        await page.edit(0, "five")
        await page.say("six")
        assert screen(page.messages) == ["five", "five", "six", "five, six"]
        await assert_reopens(page)

    run(scenario)


def test_a_call_is_one_card_that_asks_again_for_a_new_price_after_a_takeover(monkeypatch):
    async def scenario():
        page = await open_page()
        await page.say("buy")
        assert cards(page) == [("Buy it for 40 euros?", {"item": "lamp"}, "approval-requested")]
        await assert_reopens(page)
        ((task,),) = await page.user.turns("task")
        page.user.lab.kill(page.user.avoid_owner(task))
        monkeypatch.setitem(PRICES, "lamp", 45)
        await page.click(True)
        assert cards(page)[-1] == ("Buy it for 45 euros?", {"item": "lamp"}, "approval-requested")
        await assert_reopens(page)
        await page.click(True)
        assert cards(page)[-1][2] == "output-available"
        assert screen(page.messages)[-1].endswith("buy, paid 45")
        await assert_reopens(page)

    run(scenario)
