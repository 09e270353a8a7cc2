"""A reminder runs the agent of a turn that waits for an approval, with the same history."""

import pytest
from tests.agents import new_agent
from tests.marks import require

from actonce import Effect, FileSink, current_context

pytestmark = pytest.mark.slow


async def approver(request):
    return await current_context().wait_for("approval")


def pydantic_ai(model, pay, *, rewrites=False):
    adapter = require("actonce.integrations.pydantic_ai")
    import pydantic_ai as ai
    from pydantic_ai.models.function import FunctionModel

    async def respond(messages, info):
        parts = [part for message in messages for part in message.parts]
        said = [part.content for part in parts if part.part_kind in ("user-prompt", "tool-return")]
        tool = model(said)
        return ai.ModelResponse([ai.ToolCallPart(tool, {}) if tool else ai.TextPart("ok")])

    tools = [ai.Tool(pay, requires_approval=True), ai.Tool(pay, name="tip")]
    durability = adapter.ActonceDurability(reads=["pay", "tip"], history=True)
    desk = ai.Agent(FunctionModel(respond), name="desk", tools=tools, capabilities=[durability])
    if rewrites:
        desk.system_prompt(dynamic=True)(lambda: current_context().task)
    return lambda text: desk.run(text, capabilities=[adapter.Approvals(approver)])


def pydantic_ai_with_a_dynamic_prompt(model, pay):
    return pydantic_ai(model, pay, rewrites=True)


def openai_agents(model, pay):
    adapter = require("actonce.integrations.openai_agents")
    import agents
    from agents import testing

    class Model(agents.Model):
        stream_response = None

        async def get_response(self, system_instructions, input, *args, **kwargs):
            said = [
                one.get("output") or one["content"] for one in input if "output" in one or one.get("role") == "user"
            ]
            tool = model(said)
            output = testing.function_call(tool, {}, call_id=tool) if tool else testing.assistant_message("ok")
            return agents.ModelResponse([output], agents.Usage(), None)

    tools = [agents.function_tool(pay, needs_approval=True), agents.function_tool(pay, name_override="tip")]
    desk = agents.Agent("desk", model=Model(), tools=tools)
    options = {"session": adapter.ConversationSession(), "run_config": agents.RunConfig(tracing_disabled=True)}
    return lambda text: adapter.run(desk, text, reads=["pay", "tip"], approve=approver, **options)


def langgraph(model, pay):
    adapter = require("actonce.integrations.langgraph")
    from langgraph.graph import START, MessagesState, StateGraph
    from langgraph.types import interrupt

    async def think(state):
        model([message.content for message in state["messages"]])

    async def act(state):
        is_approved = state["messages"][-1].content == "pay" and interrupt("Pay?")
        return {"messages": [await pay()] if is_approved else []}

    graph = adapter.durable(StateGraph(MessagesState).add_sequence([think, act]).add_edge(START, "think").compile())
    return lambda text: graph.ainvoke({"messages": [text]}, approve=approver)


@pytest.mark.parametrize(
    ("framework", "reminder", "is_on_time", "history"),
    [
        (pydantic_ai, "tea", True, "hi tea pay paid bye"),
        (openai_agents, "tea", True, "hi tea pay paid bye"),
        (pydantic_ai_with_a_dynamic_prompt, "tea", True, "hi pay paid tea bye"),
        (langgraph, "tea", False, "hi pay paid tea bye"),
        (pydantic_ai, "tip", False, "hi pay paid tip paid bye"),
        (openai_agents, "tip", False, "hi pay paid tip paid bye"),
    ],
)
def test_the_history_keeps_both(framework, reminder, is_on_time, history, run_agent, tmp_path):
    prompts = []
    paid = []

    def model(said):
        prompts.append(" ".join(said))
        return said[-1] if said[-1] in ("pay", "tip") else None

    async def pay() -> str:
        await current_context().effect(Effect("pay", key="once"), paid.append, 40)
        return "paid"

    run = framework(model, pay)
    agent = new_agent("bot")
    agent.sink("room", FileSink(tmp_path / "room.jsonl"))

    @agent.task("chat", conversation=lambda text: "ada", retries=0)
    async def chat(ctx, text):
        if text == "hi":
            await ctx.schedule("once", "chat", reminder, at=(await ctx.now()).timestamp() + 5)
        await run(text)
        await ctx.post("room", text)

    bot = run_agent(agent)
    bot.submit("chat", "hi").result()
    turn = bot.submit("chat", "pay")
    bot.skip("7s")
    assert (reminder in bot.posts()) == is_on_time
    bot.crash()
    turn.signal("approval", True)
    bot.submit("chat", "bye").result()
    assert prompts[-1] == history
    assert sorted(bot.posts()) == sorted(["hi", "pay", reminder, "bye"])
    assert len(paid) == history.count("paid")
    assert [sum(one.endswith(text) for one in prompts) for text in ("pay", "tea")] == [1, reminder == "tea"]
