"""The rules against lost updates of memory hold for a user's tools, and do not stop the frameworks' own data."""

from typing import TypedDict

import pytest
from tests.marks import require
from tests.runtime.features.memory.shop import filled, refusal_of, shop

pytestmark = pytest.mark.slow
ANN = ("job", "ann")


def turn_of(bot, payload=None):
    return bot.submit("job", payload, conversation="ann")


# The loop


def loop_with(tool, *, waits=True):
    """Return a handler whose model calls the tool, and then repeats its result."""
    require("openai")
    run_turn = require("actonce.loop").run_turn

    async def model(ctx, messages):
        if messages[-1]["role"] == "tool":
            return {"content": messages[-1]["content"]}
        return {"tool_calls": [{"id": "1", "function": {"name": tool.__name__, "arguments": "{}"}}]}

    async def handler(ctx, _):
        answer = await run_turn(ctx, "Go.", client=model, model="fake", prompt="Help.", tools=[tool])
        if waits:
            await ctx.sleep("1h")  # The handler is replayed after this.
        return answer

    return handler


async def deposit(ctx):
    ctx.memory["balance"] += 1
    return "Done."


async def forget_jam(ctx):
    ctx.conversation["cart"].append("jam")
    return "Added."


async def add_jam(ctx):
    cart = ctx.conversation["cart"]
    cart.append("jam")
    ctx.conversation["cart"] = cart
    return "Added."


async def show_profile(ctx):
    profile = ctx.conversation["profile"]
    del profile["tags"]
    return profile


async def give_voucher(ctx):
    return ctx.memory.list("vouchers").pop(0)


def test_a_tool_may_not_overwrite_shared_memory(run_agent):
    bot = filled(run_agent, shop(loop_with(deposit)))
    assert "'balance' is overwritten" in refusal_of(turn_of(bot))
    assert bot.memory("balance") == 10


@pytest.mark.parametrize("is_replayed", [False, True])
def test_a_tool_may_not_drop_a_change(run_agent, is_replayed):
    bot = filled(run_agent, shop(loop_with(forget_jam, waits=is_replayed)))
    assert "has changed 'cart'" in refusal_of(turn_of(bot))


@pytest.mark.parametrize(
    ("tool", "answer"), [(add_jam, "Added."), (show_profile, '{"name":"Ann"}'), (give_voucher, "A")]
)
def test_a_correct_tool_is_not_stopped(run_agent, tool, answer):
    bot = filled(run_agent, shop(loop_with(tool)))
    assert turn_of(bot).result(within="2h") == answer


def test_a_tool_may_refuse_after_it_has_changed_a_copy(run_agent):
    async def add_to_full_cart(ctx):
        ctx.conversation["cart"].append("jam")
        raise require("actonce.loop").ToolError("The cart is full.")

    bot = filled(run_agent, shop(loop_with(add_to_full_cart, waits=False)))
    assert turn_of(bot).result() == "The cart is full."


def test_a_changed_copy_may_be_the_loops_message(run_agent):
    require("openai")
    run_turn = require("actonce.loop").run_turn

    async def model(ctx, messages):
        return {"content": messages[-1]["content"]}

    async def job(ctx, _):
        draft = ctx.conversation.get("draft", {"text": "Go"})
        draft["text"] += "!"
        return await run_turn(ctx, draft, client=model, model="fake", prompt="Help.")

    assert turn_of(run_agent(shop(job))).result() == "Go!"


def test_the_loop_goes_on_from_its_history(run_agent):
    bot = filled(run_agent, shop(loop_with(add_jam)))
    for _ in range(3):
        turn_of(bot).result(within="2h")
    assert bot.memory("cart", conversation=ANN) == ["tea", "jam", "jam", "jam"]


# LangGraph


class State(TypedDict, total=False):
    likes: int
    cart: list


def graph_of(node):
    langgraph = require("langgraph.graph")
    graph = langgraph.StateGraph(State).add_node("node", node).add_edge(langgraph.START, "node")
    return require("actonce.integrations.langgraph").durable(graph.compile())


@pytest.mark.parametrize("in_node", [False, True])
def test_langgraphs_store_may_overwrite_and_delete_what_it_has_read(run_agent, in_node):
    require("langgraph")
    adapter = require("actonce.integrations.langgraph")

    async def like(state):
        store = adapter.Store()
        item = await store.aget(("posts",), "first")
        value = item.value if item else {"likes": 0}
        value["likes"] += 1
        if value["likes"] < 3:
            await store.aput(("posts",), "first", value)
        else:
            await store.adelete(("posts",), "first")
        return value

    graph = graph_of(like)

    async def job(ctx, _):
        state = await (graph.ainvoke({}) if in_node else like({}))
        return state["likes"]

    bot = run_agent(shop(job))
    assert [bot.submit("job").result() for _ in range(4)] == [1, 2, 3, 1]


def test_a_changed_copy_may_be_a_graphs_input(run_agent):
    graph = graph_of(lambda state: {"likes": len(state["cart"])})

    async def job(ctx, _):
        cart = ctx.conversation["cart"]
        cart.append("gift")
        state = await graph.ainvoke({"cart": cart})
        await ctx.sleep("1h")
        return state["likes"]

    assert turn_of(filled(run_agent, shop(job))).result(within="2h") == 2


def test_the_stores_exemption_does_not_reach_the_handlers_own_writes(run_agent):
    require("langgraph")
    adapter = require("actonce.integrations.langgraph")

    async def job(ctx, _):
        await adapter.Store().aput(("posts",), "first", {"likes": 1})
        await deposit(ctx)

    assert "'balance' is overwritten" in refusal_of(filled(run_agent, shop(job)).submit("job"))


# Histories


def test_a_processor_of_pydantic_ai_may_change_the_history(run_agent):
    ai = require("pydantic_ai")
    adapter = require("actonce.integrations.pydantic_ai")

    def keep_last_request(messages):
        return messages[-1:]

    process = require("pydantic_ai.capabilities").ProcessHistory(keep_last_request)
    assistant = ai.Agent("test", capabilities=[process, adapter.ActonceDurability(history=True)])

    async def job(ctx, _):
        result = await assistant.run("Hello")
        return len(result.all_messages())

    bot = run_agent(shop(job))
    assert [turn_of(bot).result() for _ in range(3)] == [2, 2, 2]


def test_a_run_of_pydantic_ai_may_change_a_copy_that_it_gets_as_deps(run_agent):
    ai = require("pydantic_ai")
    adapter = require("actonce.integrations.pydantic_ai")
    assistant = ai.Agent("test", deps_type=list, capabilities=[adapter.ActonceDurability(reads=["add"])])

    @assistant.tool
    async def add(run: ai.RunContext[list]) -> str:
        run.deps.append("jam")
        return "Added."

    async def job(ctx, _):
        cart = ctx.conversation["cart"]
        await assistant.run("Add jam.", deps=cart)
        await ctx.sleep("1h")
        return len(cart)

    assert turn_of(filled(run_agent, shop(job))).result(within="2h") == 2


def test_the_items_of_an_openai_session_may_be_changed(run_agent):
    require("agents")
    adapter = require("actonce.integrations.openai_agents")

    async def job(ctx, _):
        session = adapter.ConversationSession()
        await session.add_items([{"role": "user", "content": "Hello"}])
        items = await session.get_items()
        return [item.pop("content") for item in items]

    bot = run_agent(shop(job))
    assert [turn_of(bot).result() for _ in range(2)] == [["Hello"], ["Hello", "Hello"]]
