"""The real clients of Vercel's AI SDK and AG-UI take reasoning, failed tools and a call that becomes an approval."""

import subprocess
from functools import partial

import pytest
from tests.agents import new_agent
from tests.integrations.node_pages import act, find_node, run_script
from tests.simulation.chats.cafe import OPTIONS
from tests.simulation.chats.ui_pages import screen

from actonce import Replica

pytestmark = [pytest.mark.slow, pytest.mark.anyio]
ASKED = "They want tea. | output-error | Try the other shop. | approval-requested | Buy tea?"


async def reply(ctx, message):
    if message["text"] != "tea":
        return f"Before: {[one.get('state') for one in message['messages'] if 'turn' in one]}"
    ctx.emit({"type": "reasoning", "text": "They want tea."})
    ctx.emit({"type": "tool_call", "id": "1", "name": "search"})
    ctx.emit({"type": "tool_result", "id": "1", "failed": True, "result": "closed"})
    ctx.emit({"type": "reasoning", "text": "Try the other shop."})
    ctx.emit({"type": "tool_call", "id": "2", "name": "buy"})
    ctx.emit({"type": "approval", "name": "buy", "question": "Buy tea?", "arguments": {"item": "tea"}})
    await ctx.wait_for("approval")
    await ctx.effect("buy", lambda: None)
    return "Bought."


@pytest.fixture
async def address(tmp_path):
    agent = new_agent("shop")
    agent.task("reply")(reply)
    agent.chat("reply", show_reasoning=True, **OPTIONS)
    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        await replica.settled()
        yield replica.address


@pytest.fixture(params=["ai-sdk-react-3", "@ai-sdk/react"], ids=["6", "7"])
def library(request):
    """The path of `ai` in the version that this binding for React uses."""
    path = f"require.resolve('ai', {{paths: [require.resolve('{request.param}')]}})"
    return subprocess.check_output([find_node(), "-p", path], text=True).strip()


async def test_the_ai_sdk_shows_one_card_and_can_type_past_it(address, library):
    async with run_script(find_node(), "tabs.cjs", library, f"http://{address}/ai-sdk/reply") as process:
        do = partial(act, process)
        await do("one", "open", id="ada")
        for state in (await do("one", "say", text="tea"), await do("two", "open", id="ada")):
            assert screen(state["messages"]) == ["tea", ASKED]
            (card,) = (part for part in state["messages"][-1]["parts"] if "approval" in part)
            assert (card["title"], card["input"]) == ("Buy tea?", {"item": "tea"})
        assert screen((await do("one", "say", text="which?"))["messages"])[-1] == "Before: ['stopped']"
        await do("two", "open", id="ada")
        await do("two", "say", text="tea")
        assert screen((await do("two", "click", approved=True))["messages"])[-1].endswith("Bought.")
        assert "already led to an action" in (await do("two", "regenerate"))["error"]


async def test_the_ag_ui_client_keeps_reasoning_apart(address):
    async with run_script(find_node(), "chat.cjs", "@ag-ui/client", "ada") as process:
        do = partial(act, process, "one", address=address)
        asked = ["tea", "They want tea.", "the tool has failed: closed", "Try the other shop."]
        assert await do("say", text="tea") == asked
        assert await do("approve") == [*asked, "Bought."]
