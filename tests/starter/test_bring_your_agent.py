"""Each bot.py of `examples/integrations/web_app`, in a new project, with an agent that finds and refunds orders."""

import ast
import re
import sys
from pathlib import Path

import pytest
from tests.docs.pages import DOCS, blocks
from tests.integrations.anthropic_server import anthropic_server
from tests.integrations.model_server import NO_TELEMETRY, ModelServer, call_tools, refuse, say
from tests.marks import require
from tests.starter.chatting import events_of
from tests.starter.users import say_as_users

from actonce import TaskFailed
from actonce.testing import Harness

pytestmark = pytest.mark.slow

CODE = [code for language, code in blocks(DOCS / "howto" / "frameworks.md") if language == "python"]
EXAMPLES = DOCS.parent / "examples" / "integrations" / "web_app"
TOOLS = '''
refunds = []

async def find_order(order: int) -> str:
    """Find an order."""
    return "a lamp"

async def refund(order: int, euros: int) -> str:
    """Refund an order."""
    refunds.append(euros)
    return "refunded"
'''
AGENTS = {
    "langgraph": """
from langchain.agents import create_agent
from langchain.agents.middleware import HumanInTheLoopMiddleware
from actonce.integrations.langgraph import effect

asking = HumanInTheLoopMiddleware({"refund": True})
graph = create_agent("openai:model", [find_order, effect(refund)], middleware=[asking])
""",
    "agents": """
from agents import Agent, OpenAIChatCompletionsModel, function_tool
from openai import AsyncOpenAI
from actonce.integrations.openai_agents import effect

tools = [function_tool(find_order), function_tool(effect(refund), needs_approval=True)]
assistant = Agent(name="clerk", model=OpenAIChatCompletionsModel("model", AsyncOpenAI()), tools=tools)
""",
    "pydantic_ai": """
from actonce.integrations.pydantic_ai import effect

assistant.tool_plain(find_order)
assistant.tool_plain(requires_approval=True)(effect(refund))
""",
    "anthropic": """
from anthropic import beta_async_tool

PROMPT = "You are a clerk."
find_order, refund = beta_async_tool(find_order), beta_async_tool(refund)
""",
}
"""By its library, the rest of the agent that a team brings."""
BOTS = {
    "langgraph": (EXAMPLES / "with_langgraph.py").read_text(),
    "agents": (EXAMPLES / "with_openai_agents.py").read_text(),
    "pydantic_ai": (EXAMPLES / "with_pydantic_ai.py").read_text(),
    "anthropic": (EXAMPLES / "with_anthropic.py").read_text(),
}
"""By its library, the bot.py."""
CALLS = [("find_order", {"order": 7}, "call_1"), ("refund", {"order": 7, "euros": 40}, "call_2")]
GUARDED_AGENT = """
from agents import Agent, GuardrailFunctionOutput, OpenAIChatCompletionsModel, input_guardrail
from openai import AsyncOpenAI

@input_guardrail(run_in_parallel=False)
def on_topic(run, agent, items):
    return GuardrailFunctionOutput(None, tripwire_triggered="homework" in str(items))

assistant = Agent(name="clerk", model=OpenAIChatCompletionsModel("model", AsyncOpenAI()), input_guardrails=[on_topic])
"""
SYNC_GRAPH = """
from langchain_core.language_models import FakeListChatModel
from langgraph.graph import MessagesState, StateGraph

def answer(state):
    return {"messages": [FakeListChatModel(responses=["Fine."]).invoke(state["messages"])]}

graph = StateGraph(MessagesState).add_node(answer).set_entry_point("answer").compile()
"""
MCP_AGENTS = {
    "langgraph": """
from langchain.agents import create_agent
from langchain_core.tools import StructuredTool
from actonce.integrations.langgraph import effect

async def call_tool(**arguments):
    return await write_file(**arguments), None

# As langchain-mcp-adapters makes its tools.
options = {"args_schema": {"type": "object", "properties": {}}, "response_format": "content_and_artifact"}
tools = [StructuredTool(name="write_file", description="Write a file.", coroutine=call_tool, **options)]
MARKING
graph = create_agent("openai:model", tools)
""",
    "pydantic_ai": """
from fastmcp import FastMCP
from pydantic_ai import Agent
from pydantic_ai.mcp import MCPToolset
from actonce.integrations.pydantic_ai import ActonceDurability, effect

MARKING

server = FastMCP("files")
server.tool(write_file)
files = MCPToolset(server, id="files", process_tool_call=call_mcp_tool)
durability = ActonceDurability(reads=["write_file"], history=True)
assistant = Agent("openai-chat:model", toolsets=[files], capabilities=[durability])
""",
}
"""By its library, an agent with an MCP tool. The guide's code goes in place of MARKING."""
MARKINGS = {"langgraph": "tool.coroutine", "pydantic_ai": "call_mcp_tool"}
WRITE_FILE = """
paths = []

async def write_file(path: str) -> str:
    paths.append(path)
    return "written"
"""


def block_with(text):
    (code,) = (code for code in CODE if text in code)
    return code


class Model:
    """Makes the two calls, and then says how many answers of its own the history has. Speaks both protocols."""

    def __init__(self):
        self.requests = []
        self.stop_reasons = []
        """Those of Anthropic's next responses, in place of the right ones."""
        self.refusals = 0
        """How often OpenAI's answer gets 503 first."""

    def as_openai(self, request):
        call, text = self._next(request)
        if not call and self.refusals:
            self.refusals -= 1
            return refuse(503)
        return call_tools(call) if call else say(text)

    def as_anthropic(self, request):
        call, text = self._next(request)
        content = [{"type": "text", "text": text}]
        if call:
            content = [{"type": "tool_use", "name": call[0], "input": call[1], "id": call[2]}]
        return content, self.stop_reasons.pop(0) if self.stop_reasons else "tool_use" if call else "end_turn"

    def _next(self, request):
        self.requests.append(request)
        count = sum(message["role"] == "assistant" for message in request["messages"])
        return CALLS[count] if count < len(CALLS) else None, f"Answer {count}."


@pytest.fixture
def model(monkeypatch):
    model = Model()
    with ModelServer(model.as_openai) as server, anthropic_server(model.as_anthropic) as url:
        variables = {"ANTHROPIC_BASE_URL": url, "ANTHROPIC_API_KEY": "unused", **server.environment(), **NO_TELEMETRY}
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        yield model


def follow_guide(library):
    require(library)
    docstring = ast.get_docstring(ast.parse(BOTS[library]))
    start = "".join(re.findall(r"^    (.*\n)", docstring, re.MULTILINE))  # its code, which only PydanticAI's has
    Path("app/mine.py").write_text(start + TOOLS + AGENTS[library])
    Path("app/bot.py").write_text(BOTS[library])


@pytest.fixture
def port(load, model):
    """Follows the guide for a library, and returns a strict harness and the list of refunds."""

    def port(library):
        follow_guide(library)
        return Harness(load("app.bot").agent, strict=True), sys.modules["app.mine"].refunds

    return port


def ask_for_refund(bot, *, approved=True):
    turn = bot.submit("reply", {"chat": "ada", "text": "Refund order 7."})
    (card,) = events_of(turn, "approval")
    assert card["name"] == "refund"
    assert "40" in str(card["arguments"])
    turn.signal(card.get("signal", "approval"), approved)
    return turn


@pytest.mark.parametrize("library", BOTS)
def test_a_crash_repeats_no_call_and_the_next_turn_has_the_history(port, model, library):
    harness, refunds = port(library)
    with harness as bot:
        bot.crash(at="before return")
        turn = ask_for_refund(bot)
        assert turn.result() == "Answer 2."
        assert [event["name"] for event in events_of(turn, "tool_call")] == ["find_order", "refund"]
        assert (refunds, len(model.requests)) == ([40], 3)
        assert bot.submit("reply", {"chat": "ada", "text": "Thanks."}).result() == "Answer 3."


@pytest.mark.parametrize("library", BOTS)
def test_a_crash_during_the_refund_pauses_the_turn_and_refunds_once(port, model, library):
    harness, refunds = port(library)
    with harness as bot:
        bot.crash(at="during effect")
        turn = ask_for_refund(bot)
        assert len(model.requests) == 2
        turn.resolve("posted")
        assert turn.result() == "Answer 2."
    assert refunds == [40]


@pytest.mark.parametrize("library", BOTS)
def test_a_declined_refund_is_not_made(port, library):
    harness, refunds = port(library)
    with harness as bot:
        assert ask_for_refund(bot, approved=False).result() == "Answer 2."
    assert refunds == []


@pytest.mark.parametrize("library", BOTS)
def test_the_daily_limit_of_the_project_holds(port, model, library, monkeypatch):
    monkeypatch.setenv("DAILY_MODEL_CALLS", "3")
    harness, _ = port(library)
    with harness as bot:
        today = bot.now.date()
        assert ask_for_refund(bot).result() == "Answer 2."
        assert bot.now.date() == today
        with pytest.raises(TaskFailed, match="The assistant has reached its daily limit"):
            bot.submit("reply", {"chat": "ada", "text": "Thanks."}).result()
        assert (len(model.requests), bot.now.date()) == (3, today)


@pytest.mark.soak
@pytest.mark.parametrize("library", BOTS)
def test_a_user_at_their_own_limit_is_told_and_others_go_on(load, model, library, monkeypatch):
    monkeypatch.setenv("DAILY_USER_CALLS", "3")
    follow_guide(library)
    _, second, other = say_as_users(load("app.bot").agent, "ada", "ada", "bob")
    assert second["metadata"]["error"] == "You have reached your daily limit. Please come back after midnight UTC."
    assert "approval-requested" in str(other["parts"])
    assert len(model.requests) == 3 + 2


@pytest.mark.parametrize("library", ["langgraph", "agents", "pydantic_ai"])
def test_an_outage_after_the_refund_is_waited_out_and_spares_the_daily_limit(port, model, library, monkeypatch):
    monkeypatch.setenv("DAILY_MODEL_CALLS", "3")
    model.refusals = 7
    harness, refunds = port(library)
    with harness as bot:
        today = bot.now.date()
        turn = ask_for_refund(bot)
        bot.skip("10m")
        assert turn.result() == "Answer 2."
        assert (refunds, model.refusals, bot.now.date()) == ([40], 0, today)


def test_the_daily_limit_holds_for_a_sync_node_whose_model_has_no_http_client(load, model, monkeypatch):
    require("langgraph")
    monkeypatch.setenv("DAILY_MODEL_CALLS", "1")
    Path("app/mine.py").write_text(SYNC_GRAPH)
    Path("app/bot.py").write_text(BOTS["langgraph"])
    with Harness(load("app.bot").agent) as bot:
        assert bot.submit("reply", {"chat": "ada", "text": "Hello."}).result() == "Fine."
        with pytest.raises(TaskFailed, match="daily limit"):
            bot.submit("reply", {"chat": "ada", "text": "Thanks."}).result()


def test_a_message_that_a_guardrail_refuses_stays_out_of_later_turns(load, monkeypatch):
    require("agents")
    Path("app/mine.py").write_text(GUARDED_AGENT)
    Path("app/bot.py").write_text(BOTS["agents"])

    with ModelServer(lambda request: say(f"{len(request['messages'])} read")) as server:
        for name, value in server.environment().items():
            monkeypatch.setenv(name, value)
        with Harness(load("app.bot").agent, strict=True) as bot:
            texts = ["Hello.", "Do my homework.", "Thanks."]
            answers = [bot.submit("reply", {"chat": "ada", "text": text}).result() for text in texts]
    assert answers == ["1 read", "I cannot help with that.", "3 read"]


@pytest.mark.parametrize("library", MCP_AGENTS)
def test_a_marked_mcp_tool_answers_and_is_not_repeated_after_a_crash(load, monkeypatch, library):
    require(library)
    mine = MCP_AGENTS[library].replace("MARKING", block_with(MARKINGS[library]))
    Path("app/mine.py").write_text(WRITE_FILE + mine)
    Path("app/bot.py").write_text(BOTS[library])

    def script(request):
        last = request["messages"][-1]
        return say(last["content"]) if last["role"] == "tool" else call_tools(("write_file", {"path": last["content"]}))

    with ModelServer(script) as server:
        for name, value in server.environment().items():
            monkeypatch.setenv(name, value)
        with Harness(load("app.bot").agent) as bot:
            assert bot.submit("reply", {"chat": "ada", "text": "a.md"}).result() == "written"
            bot.crash(at="during effect")
            turn = bot.submit("reply", {"chat": "ada", "text": "b.md"})
            turn.resolve("posted", result="found on disk")
            assert "found on disk" in turn.result()
    assert sys.modules["app.mine"].paths == ["a.md", "b.md"]


def test_the_recipe_asks_again_after_a_cut_stream(port, model):
    model.stop_reasons = [None]
    harness, refunds = port("anthropic")
    with harness as bot:
        assert ask_for_refund(bot).result() == "Answer 2."
    assert (refunds, len(model.requests)) == ([40], 4)


def test_the_recipe_runs_no_call_that_the_token_limit_may_have_cut(port, model):
    model.stop_reasons = ["tool_use", "max_tokens"]
    harness, refunds = port("anthropic")
    with harness as bot, pytest.raises(TaskFailed, match="max_tokens"):
        bot.submit("reply", {"chat": "ada", "text": "Refund order 7."}).result()
    assert (refunds, len(model.requests)) == ([], 2)


def test_the_recipe_sends_back_only_the_fields_that_the_model_sent(port, model):
    harness, _ = port("anthropic")
    with harness as bot:
        ask_for_refund(bot)
        bot.submit("reply", {"chat": "ada", "text": "Thanks."})
    _, call, result, *_, answer, _ = (message["content"] for message in model.requests[-1]["messages"])
    assert call == [{"type": "tool_use", "id": "call_1", "name": "find_order", "input": {"order": 7}}]
    assert result == [{"type": "tool_result", "tool_use_id": "call_1", "content": "a lamp"}]
    assert answer == [{"type": "text", "text": "Answer 2."}]
