"""In a replay, what a framework passes to a tool may vary, and the tool's own values may not."""

import asyncio
import itertools

import pytest
from tests.agents import new_agent
from tests.marks import require

import actonce
from actonce.integrations import effects
from actonce.integrations.effects import effect
from actonce.testing import Harness

pytestmark = pytest.mark.slow


class Shop:
    """Each builder returns a handler whose tool is given all that its framework injects, and then calls `mail`."""

    def __init__(self, code):
        self.done = []
        self.code = code

        @effect
        async def pay(injected, euros):
            self.done.append(f"paid {euros}")

        @effect
        async def mail(code):
            self.done.append(f"mailed {code}")

        async def order(*injected, euros):
            for one in injected:
                await pay(one, euros)
            await mail(self.code())
            return "ordered"

        self.order = order

    def pydantic_ai(self):
        ai = require("pydantic_ai")
        function = require("pydantic_ai.models.function")
        adapter = require("actonce.integrations.pydantic_ai")

        async def order(context: ai.RunContext, euros: int) -> str:
            return await self.order(context, euros=euros)

        async def respond(messages, info):
            call = ai.ToolCallPart("order", {"euros": 40}, "call")
            return ai.ModelResponse([call if len(messages) == 1 else ai.TextPart("done")])

        model = function.FunctionModel(respond)
        agent = ai.Agent(model, name="shop", tools=[order], capabilities=[adapter.ActonceDurability(reads=["order"])])

        async def handler(ctx, payload):
            return (await agent.run("Order it")).output

        return handler

    def openai_agents(self):
        agents = require("agents")
        adapter = require("actonce.integrations.openai_agents")
        responses = require("openai.types.responses")

        async def order(context: agents.RunContextWrapper, euros: int) -> str:
            return await self.order(context, euros=euros)

        class Model(agents.Model):
            async def get_response(self, system_instructions, input, *args, **kwargs):
                text = responses.ResponseOutputText(type="output_text", text="done", annotations=[])
                item = responses.ResponseOutputMessage(
                    type="message", id="2", role="assistant", status="completed", content=[text]
                )
                if len(input) == 1:
                    item = responses.ResponseFunctionToolCall(
                        type="function_call", call_id="call", name="order", arguments='{"euros": 40}'
                    )
                return agents.ModelResponse(output=[item], usage=agents.Usage(requests=1), response_id=None)

            def stream_response(self, *args, **kwargs):
                raise NotImplementedError

        agent = agents.Agent(name="shop", model=Model(), tools=[agents.function_tool(order)])
        config = agents.RunConfig(tracing_disabled=True)

        async def handler(ctx, payload):
            return (await adapter.run(agent, "Order it", reads=["order"], run_config=config)).final_output

        return handler

    def langgraph(self):
        graphs = require("langgraph.graph")
        prebuilt = require("langgraph.prebuilt")
        messages = require("langchain_core.messages")
        tools = require("langchain_core.tools")
        adapter = require("actonce.integrations.langgraph")

        @tools.tool
        async def order(euros: int, runtime: prebuilt.ToolRuntime) -> str:
            """Order it."""
            return await self.order(runtime, runtime.config, runtime.state, euros=euros)

        def model(state):
            call = {"id": "call", "name": "order", "args": {"euros": 40}}
            return {"messages": [messages.AIMessage("", tool_calls=[call])]}

        builder = graphs.StateGraph(graphs.MessagesState).add_node(model).add_node(prebuilt.ToolNode([order]))
        graph = adapter.durable(
            builder.add_edge(graphs.START, "model").add_edge("model", "tools").compile(), reads=["order"]
        )

        async def handler(ctx, payload):
            await graph.ainvoke({"messages": [("user", "Order it")]})
            return "done"

        return handler


FRAMEWORKS = ["pydantic_ai", "openai_agents", "langgraph"]


def done_by(framework):
    return ["paid 40"] * (3 if framework == "langgraph" else 1) + ["mailed A1"]


def agent_of(handler, **options):
    agent = new_agent("shop")
    agent.task("turn", retries=0, **options)(handler)
    return agent


def run(framework, code, crash_at=None):
    shop = Shop(code)
    with Harness(agent_of(getattr(shop, framework)())) as bot:
        if crash_at:
            bot.crash(at=crash_at)
        task = bot.submit("turn", None, key="1", conversation="ada")
        try:
            outcome = task.result()
        except actonce.TaskFailed as error:
            outcome = str(error)
        return outcome, shop.done, bot.points


@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_a_crash_at_any_point_outside_an_effect_does_not_stop_the_turn(framework):
    expected = ("done", done_by(framework))
    *outcome, points = run(framework, lambda: "A1")
    assert tuple(outcome) == expected
    for point in points:
        if not point.startswith("during effect"):
            assert run(framework, lambda: "A1", point)[:2] == expected, point


@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_a_tool_that_gives_its_effect_another_value_stops_the_turn(framework):
    outcome, done, _ = run(framework, map("A{}".format, itertools.count(1)).__next__, "after effect mail")
    assert "was made with other input" in outcome
    assert done == done_by(framework)


@pytest.mark.parametrize("is_sync", [False, True])
@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_an_effect_that_an_earlier_release_has_made_without_a_wrapper_is_replayed(framework, is_sync, monkeypatch):
    shop = Shop(lambda: "A1")
    handler = getattr(shop, framework)()
    agent = agent_of((lambda ctx, payload: asyncio.run(handler(ctx, payload))) if is_sync else handler)
    with Harness(agent) as bot, monkeypatch.context() as earlier:
        earlier.setattr(effects, "doubting", lambda function, *_, **__: function)
        bot.at("after effect mail", earlier.undo)
        bot.crash(at="after effect mail")
        assert (bot.submit("turn", conversation="ada").result(), shop.done) == ("done", done_by(framework))


@pytest.mark.parametrize(("before", "after"), [("pause", "skip"), ("skip", "pause")])
@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_an_effect_is_replayed_after_its_kind_has_got_another_on_doubt(framework, before, after):
    shop = Shop(lambda: "A1")
    handler = getattr(shop, framework)()
    with Harness(agent_of(handler, on_doubt=before)) as bot:
        bot.deploy(agent_of(handler, on_doubt=after), at="after effect mail")
        assert (bot.submit("turn", conversation="ada").result(), shop.done) == ("done", done_by(framework))
