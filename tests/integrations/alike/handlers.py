"""The ways in which the frameworks and their apps handle a tool's error. Each builds an assistant for a `Till`."""

import asyncio
import contextlib
from functools import partial

from tests.integrations.alike.frameworks import (
    FRAMEWORKS,
    Reply,
    langchain_model,
    langchain_tool,
    langgraph,
    openai_agent,
    openai_agents,
    pydantic_ai,
)
from tests.marks import require

import actonce
from actonce.integrations.effects import effect

AGAIN = "That failed. Try again."


class Till:
    """Its first charge goes through, and then runs `mishap`."""

    def __init__(self, mishap=None, **options):
        self.charges = []

        async def unmarked(euros: int) -> str:
            self.charges.append(euros)
            if mishap is not None and len(self.charges) == 1:
                await mishap()
            return "charged"

        @effect(**options)
        async def charge(euros: int) -> str:
            return await unmarked(euros)

        @effect
        async def charge_elsewhere(euros: int) -> str:
            return await unmarked(euros)

        self.unmarked = unmarked
        self.charge = charge
        self.charge_elsewhere = charge_elsewhere


def insisting(tool="charge"):
    """A model that tries until it succeeds, each time with other arguments."""

    def script(answers):
        assert len(answers) < 5, "the run goes on without end"
        return Reply("Paid.") if answers[-1:] == ["charged"] else Reply(calls=[(tool, {"euros": 40 + len(answers)})])

    return script


def middleware():
    return require("langchain.agents.middleware")


def own_node(call_tool):
    """A node that calls its tools itself."""

    async def node(state):
        (call,) = state["messages"][-1].tool_calls
        return {"messages": [{"role": "tool", "content": await call_tool(call["args"]), "tool_call_id": call["id"]}]}

    return node


# LangGraph


def with_middleware(till, make):
    return langgraph(insisting(), [till.charge], middleware=[make()])


def tool_node(till, handler):
    node = require("langgraph.prebuilt").ToolNode([langchain_tool(till.charge)], handle_tool_errors=handler)
    return langgraph(insisting(), [], node=node)


def with_retry(till):
    return langgraph(insisting(), [], node=own_node(langchain_tool(till.charge).with_retry().ainvoke))


def with_fallbacks(till):
    tool = langchain_tool(till.charge).with_fallbacks([langchain_tool(till.charge_elsewhere)])
    return langgraph(insisting(), [], node=own_node(tool.ainvoke))


def retry_policy(till, **options):
    policy = require("langgraph.types").RetryPolicy(jitter=False)
    node = own_node(langchain_tool(till.charge).ainvoke)
    return langgraph(insisting(), [], node=node, node_options={"retry_policy": policy, **options})


def node_error_handler(till):
    async def recover(state):
        update = await own_node(lambda args: asyncio.sleep(0, AGAIN))(state)
        return require("langgraph.types").Command(update=update, goto="think")

    return retry_policy(till, error_handler=recover)


def handle_tool_error(till):
    async def charge(euros: int) -> str:
        try:
            return await till.charge(euros)
        except Exception as error:
            raise require("langchain_core.tools").ToolException(AGAIN) from error

    tool = langchain_tool(charge)
    tool.handle_tool_error = True
    return langgraph(insisting(), [], node=own_node(tool.ainvoke), reads=["charge"])


def catch_all_in_a_node(till):
    async def safely(args):
        try:
            return await langchain_tool(till.charge).ainvoke(args)
        except Exception:
            return AGAIN

    return langgraph(insisting(), [], node=own_node(safely))


def subagent(till):
    cashier = require("langchain.agents").create_agent(langchain_model(insisting()), [langchain_tool(till.charge)])

    async def pay(euros: int) -> str:
        await cashier.ainvoke({"messages": [("user", "Charge it.")]})
        return "charged"

    return langgraph(insisting("pay"), [pay], middleware=[middleware().ToolRetryMiddleware(jitter=False)])


# OpenAI Agents


def failure_function(till):
    return openai_agents(insisting(), [till.charge], tool_options={"failure_error_function": lambda *_: AGAIN})


def agent_as_tool(till):
    async def charge(euros: int) -> str:
        with contextlib.suppress(Exception):
            return await till.charge(euros)
        return AGAIN

    cashier = openai_agent(lambda answers: Reply(answers[0]) if answers else insisting()(answers), [charge])

    def script(answers):
        return Reply("Paid.") if answers[-1:] == ["charged"] else Reply(calls=[("pay", {"input": "Charge it."})])

    return openai_agents(script, [cashier.as_tool("pay", "Pay.")], reads=["charge"])


# PydanticAI


def model_retry(till):
    async def charge(euros: int) -> str:
        try:
            return await till.charge(euros)
        except Exception:
            raise require("pydantic_ai").ModelRetry(AGAIN) from None

    return pydantic_ai(insisting(), [charge])


def error_hook(till, **tool_options):
    class Hook(require("pydantic_ai.capabilities").AbstractCapability):
        async def on_tool_execute_error(self, ctx, *, error, **call):
            raise require("pydantic_ai").ModelRetry(AGAIN)

    return pydantic_ai(insisting(), [till.charge], capabilities=[Hook()], tool_options=tool_options)


def delegation(till):
    cashier = model_retry(till)

    async def pay(euros: int) -> str:
        with contextlib.suppress(Exception):
            await cashier("Charge it.")
            return "charged"
        return AGAIN

    return pydantic_ai(insisting("pay"), [pay])


# Any framework


def catch_all_in_a_tool(till, framework):
    async def charge(euros: int) -> str:
        try:
            return await till.charge(euros)
        except Exception:
            return AGAIN

    return framework(insisting(), [charge])


def loop_in_a_tool(till, framework):
    async def charge(euros: int) -> str:
        with contextlib.suppress(Exception):
            return await till.charge(euros)
        return await till.charge(euros)

    return framework(insisting(), [charge])


def loop_around_the_run(till, framework):
    answer = framework(insisting(), [till.charge])

    async def twice(text):
        with contextlib.suppress(Exception):
            return await answer(text)
        return await answer("Buy it, please.")

    return twice


def own_timeout(till, framework):
    async def charge(euros: int) -> str:
        with contextlib.suppress(TimeoutError):
            return await asyncio.wait_for(till.charge(euros), 5)
        return AGAIN

    return framework(insisting(), [charge])


def for_each_framework(*builders):
    return {f"{one.__name__}, {its.__name__}": partial(one, framework=its) for one in builders for its in FRAMEWORKS}


def by_name(*builders):
    return {one.__name__: one for one in builders}


CATCHING = {
    "ToolRetryMiddleware": partial(with_middleware, make=lambda: middleware().ToolRetryMiddleware(jitter=False)),
    "ToolErrorMiddleware": partial(with_middleware, make=lambda: middleware().ToolErrorMiddleware(lambda *_: AGAIN)),
    "handle_tool_errors=True": partial(tool_node, handler=True),
    "handle_tool_errors=ActonceError": partial(tool_node, handler=actonce.ActonceError),
    **by_name(with_retry, with_fallbacks, retry_policy, node_error_handler, handle_tool_error, catch_all_in_a_node),
    **by_name(subagent, failure_function, agent_as_tool, model_retry, error_hook, delegation),
    "error_hook, durable=False": partial(error_hook, durable=False),
    **for_each_framework(catch_all_in_a_tool, loop_in_a_tool, loop_around_the_run),
}
"""Each would let its model or its own code try again after an error of the charge."""

TIMEOUTS = {
    "node": partial(retry_policy, timeout=5),
    "function_tool": lambda till: openai_agents(insisting(), [till.charge], tool_options={"timeout": 5}),
    "effects=": lambda till: openai_agents(
        insisting("unmarked"), [till.unmarked], tool_options={"timeout": 5}, effects=["unmarked"]
    ),
    "Tool": lambda till: pydantic_ai(insisting(), [till.charge], tool_options={"timeout": 5}),
    **for_each_framework(own_timeout),
}
