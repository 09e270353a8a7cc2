"""One scripted assistant, built with each of the three frameworks.

A script gets the texts that the turn's tools have answered so far, and returns a `Reply`. Each builder returns an async
function from the user's text to the answer, which takes an approver as `approve`.
"""

import json
from dataclasses import dataclass, field
from importlib.util import find_spec

from tests.agents import new_agent
from tests.marks import require

import actonce
from actonce.testing import Harness


@dataclass
class Reply:
    text: str = ""
    calls: list[tuple[str, dict]] = field(default_factory=list)


def numbered_calls(reply, answers):
    return [(f"call_{len(answers) + index}", *call) for index, call in enumerate(reply.calls)]


def with_reads(tools, options):
    """Declare all tools as safe to repeat, unless the test gives `reads=`. An effect's mark counts all the same."""
    if find_spec("actonce.integrations.declarations") is None:  # tests/release runs this on old releases too
        return options
    return {"reads": [getattr(one, "name", None) or one.__name__ for one in tools]} | options


def langchain_model(script):
    models = require("langchain_core.language_models")
    messages = require("langchain_core.messages")
    outputs = require("langchain_core.outputs")

    class Model(models.BaseChatModel):
        _llm_type = "scripted"

        def bind_tools(self, tools, **options):
            return self

        def _generate(self, history, *args, **options):
            answers = [str(one.content) for one in history if one.type == "tool"]
            reply = script(answers)
            calls = [{"id": id, "name": name, "args": args} for id, name, args in numbered_calls(reply, answers)]
            message = messages.AIMessage(reply.text, tool_calls=calls)
            return outputs.ChatResult(generations=[outputs.ChatGeneration(message=message)])

        async def _agenerate(self, history, *args, **options):
            return self._generate(history)

    return Model()


def langchain_tool(function):
    return require("langchain_core.tools").tool(function, description="A tool.")


def langgraph(script, tools, *, asks=(), middleware=(), node=None, node_options=None, **options):
    """LangChain's stock agent, or with `node` a loop of the model and that node."""
    adapter = require("actonce.integrations.langgraph")
    model = langchain_model(script)
    if node is None:
        agents = require("langchain.agents")
        review = [agents.middleware.HumanInTheLoopMiddleware(dict.fromkeys(asks, True))] if asks else []
        compiled = agents.create_agent(model, list(map(langchain_tool, tools)), middleware=[*middleware, *review])
    else:
        graphs = require("langgraph.graph")

        async def think(state):
            return {"messages": [await model.ainvoke(state["messages"])]}

        builder = graphs.StateGraph(graphs.MessagesState).add_node(think).add_edge(graphs.START, "think")
        builder.add_node("tools", node, **node_options or {}).add_edge("tools", "think")
        compiled = builder.add_conditional_edges("think", require("langgraph.prebuilt").tools_condition).compile()
    graph = adapter.durable(compiled, **with_reads(tools, options))

    async def answer(text, approve=True):
        state = await graph.ainvoke({"messages": [("user", text)]}, approve=approve if asks else None)
        return state["messages"][-1].text

    return answer


def openai_agent(script, tools, *, asks=(), **tool_options):
    agents = require("agents")
    testing = require("agents.testing")

    def respond(call):
        answers = [str(one["output"]) for one in call.input if one.get("type") == "function_call_output"]
        reply = script(answers)
        calls = [testing.function_call(name, args, call_id=id) for id, name, args in numbered_calls(reply, answers)]
        return [testing.assistant_message(reply.text), *calls] if reply.text else calls

    def as_tool(one):
        if isinstance(one, agents.FunctionTool):
            return one
        return agents.function_tool(one, needs_approval=one.__name__ in asks, **tool_options)

    model = testing.ScriptedModel([testing.ModelStep.respond(respond)] * 500)
    return agents.Agent("shop", model=model, tools=list(map(as_tool, tools)))


def openai_agents(script, tools, *, asks=(), tool_options=None, **options):
    adapter = require("actonce.integrations.openai_agents")
    agent = openai_agent(script, tools, asks=asks, **tool_options or {})
    config = require("agents").RunConfig(tracing_disabled=True)

    async def answer(text, approve=True):
        return (
            await adapter.run(agent, text, approve=approve, run_config=config, **with_reads(tools, options))
        ).final_output

    return answer


def pydantic_ai(script, tools, *, asks=(), tool_options=None, capabilities=(), **options):
    ai = require("pydantic_ai")
    function = require("pydantic_ai.models.function")
    adapter = require("actonce.integrations.pydantic_ai")

    def reply_to(messages):
        parts = (part for message in messages if message.kind == "request" for part in message.parts)
        answers = [str(part.content) for part in parts if getattr(part, "tool_name", None)]
        reply = script(answers)
        return reply.text, numbered_calls(reply, answers)

    async def respond(messages, info):
        text, calls = reply_to(messages)
        parts = [ai.ToolCallPart(name, args, id) for id, name, args in calls]
        return ai.ModelResponse([ai.TextPart(text), *parts] if text else parts)

    async def stream(messages, info):
        text, calls = reply_to(messages)
        if text:
            yield text
        for index, (id, name, args) in enumerate(calls):
            yield {index: function.DeltaToolCall(name, json.dumps(args), tool_call_id=id)}

    agent = ai.Agent(
        function.FunctionModel(respond, stream_function=stream),
        name="shop",
        tools=[ai.Tool(one, requires_approval=one.__name__ in asks, **tool_options or {}) for one in tools],
        capabilities=[*capabilities, adapter.ActonceDurability(approvals=True, **with_reads(tools, options))],
        retries=9,
    )

    async def answer(text, approve=True):
        return (await agent.run(text, capabilities=[] if approve is True else [adapter.Approvals(approve)])).output

    return answer


FRAMEWORKS = [langgraph, openai_agents, pydantic_ai]


def chat_agent(handler, **options):
    agent = new_agent("shop")
    agent.task("reply", conversation=lambda message: message["chat"], **options)(handler)
    return agent


def run_turn(answer):
    """The turn's answer or error."""

    async def reply(ctx, message):
        return await answer(message["text"])

    with Harness(chat_agent(reply, retries=0)) as bot:
        task = bot.submit("reply", {"chat": "ada", "text": "Buy it."})
        try:
            return task.result(within="1h")
        except actonce.TaskFailed as error:
            return str(error)
