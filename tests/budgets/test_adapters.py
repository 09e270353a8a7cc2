"""The growth of the calls that each adapter adds to those of its framework, in a loop of tool calls or nodes.

The frameworks walk their histories themselves, so the calls of the same loop without Actonce are subtracted.
"""

import asyncio
from functools import partial

import pytest
from tests.agents import new_agent
from tests.budgets.growth import SIZE, calls_of, calls_of_task, check_growth

pytestmark = pytest.mark.slow


def check_adapter(name, *, alone, durably, size=SIZE):
    """Both functions run so many rounds, and return their number."""
    agent = new_agent("worker")

    @agent.task("run", conversation=lambda rounds: rounds)
    async def run(ctx, rounds: int) -> int:
        return await durably(rounds)

    def added(rounds):
        asyncio.run(alone(1))
        calls = calls_of_task(agent, rounds)
        calls.subtract(calls_of(lambda: asyncio.run(alone(rounds))))
        return calls

    check_growth(f"{name}: added Python calls", added, size)


def test_pydantic_ai_with_a_tool_that_takes_the_run_context():
    pytest.importorskip("pydantic_ai")
    from pydantic_ai import Agent, ModelResponse, RunContext, TextPart, ToolCallPart, UsageLimits
    from pydantic_ai.models.function import FunctionModel
    from pydantic_ai.usage import RequestUsage

    from actonce.integrations.pydantic_ai import ActonceDurability

    async def look(run: RunContext[None]) -> str:
        return "open"

    async def model(messages, info):
        done = len(messages) // 2
        is_last = done == int(messages[0].parts[-1].content)
        part = TextPart("done") if is_last else ToolCallPart("look", {}, tool_call_id=f"call_{done}")
        return ModelResponse(parts=[part], usage=RequestUsage(input_tokens=1, output_tokens=1))

    def loop(*capabilities):
        assistant = Agent(FunctionModel(model), name="assistant", tools=[look], capabilities=capabilities)

        async def run(rounds):
            return (await assistant.run(str(rounds), usage_limits=UsageLimits(request_limit=None))).usage.tool_calls

        return run

    check_adapter("PydanticAI with RunContext", alone=loop(), durably=loop(ActonceDurability(reads=["look"])))


def test_langgraph_with_a_node_that_adds_a_message():
    pytest.importorskip("langgraph")
    from langchain_core.messages import AIMessage
    from langgraph.graph import END, START, MessagesState, StateGraph

    from actonce.integrations.langgraph import durable

    async def think(state):
        return {"messages": [AIMessage(f"thought {len(state['messages'])}")]}

    async def route(state):
        return END if len(state["messages"]) > int(state["messages"][0].content) else "think"

    def loop(graph):
        async def run(rounds):
            state = await graph.ainvoke({"messages": [("user", str(rounds))]}, {"recursion_limit": 1000})
            return len(state["messages"]) - 1

        return run

    builder = StateGraph(MessagesState).add_node(think).add_edge(START, "think").add_conditional_edges("think", route)
    check_adapter("LangGraph", alone=loop(builder.compile()), durably=loop(durable(builder.compile())), size=2 * SIZE)


def test_openai_agents_with_a_function_tool():
    pytest.importorskip("agents")
    from agents import Agent, Model, ModelResponse, RunConfig, Runner, Usage, function_tool
    from openai.types.responses import ResponseFunctionToolCall, ResponseOutputMessage, ResponseOutputText

    from actonce.integrations import openai_agents

    @function_tool
    async def look() -> str:
        return "open"

    class Looking(Model):
        async def get_response(self, system_instructions, input, *arguments, **options):
            done = len(input) // 2
            if done == int(input[0]["content"]):
                text = ResponseOutputText(type="output_text", text=str(done), annotations=[])
                item = ResponseOutputMessage(
                    id="m", type="message", role="assistant", status="completed", content=[text]
                )
            else:
                item = ResponseFunctionToolCall(type="function_call", call_id=f"c{done}", name="look", arguments="{}")
            return ModelResponse(output=[item], usage=Usage(), response_id=None)

        def stream_response(self, *arguments, **options):
            raise NotImplementedError

    def loop(run_agent):
        assistant = Agent(name="assistant", model=Looking(), tools=[look])

        async def run(rounds):
            config = RunConfig(tracing_disabled=True)
            return int((await run_agent(assistant, str(rounds), max_turns=1000, run_config=config)).final_output)

        return run

    check_adapter("OpenAI Agents", alone=loop(Runner.run), durably=loop(partial(openai_agents.run, reads=["look"])))
