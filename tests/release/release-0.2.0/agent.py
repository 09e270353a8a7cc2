"""The agent whose data this folder holds: what 0.2.0 stores beyond 0.1.0. All that runs leaves a line in `trace`."""

import json
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal

import agents
import pydantic_ai
from agents.usage import Usage
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.types import Command, interrupt
from openai.types.responses import ResponseFunctionToolCall, ResponseOutputMessage, ResponseOutputText
from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.function import FunctionModel

from actonce import Agent, CallableSink
from actonce.integrations.langgraph import durable
from actonce.integrations.openai_agents import ConversationSession, run
from actonce.integrations.pydantic_ai import ActonceDurability

LONG = "7300d"
agents.set_tracing_disabled(True)


def trace(line):
    with open("trace", "a") as file:
        file.write(line + "\n")
    return line


async def room(body, key):
    trace(f"post {key} {json.dumps(body)[:40]}")
    return {"id": key}


agent = Agent("kit")
agent.sink("room", CallableSink(room))
turn = {"retention": LONG, "timeout": "5s", "conversation": lambda message: message["chat"]}


@agent.task("chat", **turn)
async def chat(ctx, message):
    history = ctx.conversation.list("history")
    if message["text"] == "ask":
        await ctx.post("room", "Sure?")
        message = await ctx.next_message()
    history.append(message["text"])
    return [text[:10] + str(len(text)) for text in history]


@dataclass
class Offer:
    price: Decimal
    day: datetime
    scan: bytes


def make_offer() -> Offer:
    trace("step offer")
    return Offer(Decimal("19.90"), datetime(2026, 12, 26, tzinfo=UTC), bytes(range(256)) * 400)


@agent.task("approve", retention=LONG)
async def approve(ctx, _):
    offer = await ctx.step("offer", make_offer)
    await ctx.post("room", "Approve?")
    first, second = await ctx.wait_for("first"), await ctx.wait_for("second")
    return [repr(offer.price), offer.day.isoformat(), sum(offer.scan), first, second]


@agent.task("sleep", retention=LONG)
async def sleep(ctx, _):
    await ctx.sleep("7000d")
    trace("woke too early")


@agent.task("bulk", retention=LONG, placement="local")
async def bulk(ctx, _):
    """Writes enough entries for a compaction, which moves finished work to the archive."""
    for number in range(520):
        ctx.memory.set("numbers").add(str(number))


def think(state):
    trace(f"langgraph think {state['messages'][-1].text}")
    return {"messages": [("ai", f"{len(state['messages'])} seen")]}


def confirm(state):
    return {"messages": [("ai", interrupt("Sure?"))]} if state["messages"][-2].text == "pay" else {}


builder = StateGraph(MessagesState).add_sequence([think, confirm]).add_edge(START, "think")
graph = durable(builder.compile())


@agent.task("langgraph", **turn)
async def langgraph_turn(ctx, message):
    state = await graph.ainvoke({"messages": [("user", message["text"])]})
    while "__interrupt__" in state:
        state = await graph.ainvoke(Command(resume=await ctx.wait_for("answer")))
    return [one.text for one in state["messages"]]


def scripted(messages, _):
    last = messages[-1].parts[-1].content
    trace(f"pydantic model {last}")
    return ModelResponse([ToolCallPart("pay", {}, "call_1") if last == "pay" else TextPart(f"{len(messages)} seen")])


assistant = pydantic_ai.Agent(
    FunctionModel(scripted), name="kit", capabilities=[ActonceDurability(history=True, approvals=True)]
)


@assistant.tool_plain(name="pay", requires_approval=True)
def pydantic_pay() -> str:
    return trace("pydantic paid")


@agent.task("pydantic", **turn)
async def pydantic_turn(ctx, message):
    return (await assistant.run(message["text"])).output


class Scripted(agents.Model):
    async def get_response(self, system_instructions, input, *_, **__):
        last = input[-1].get("content") or input[-1]["output"]
        trace(f"openai model {last}")
        text = ResponseOutputText(type="output_text", text=f"{len(input)} seen", annotations=[])
        item = ResponseOutputMessage(
            id=f"m{len(input)}", type="message", role="assistant", status="completed", content=[text]
        )
        if last == "pay":
            item = ResponseFunctionToolCall(type="function_call", call_id="call_1", name="pay", arguments="{}")
        return agents.ModelResponse(output=[item], usage=Usage(), response_id=None)

    def stream_response(self, *_, **__):
        raise AssertionError("the kit does not stream")


@agents.function_tool(name_override="pay", needs_approval=True)
def openai_pay() -> str:
    return trace("openai paid")


helper = agents.Agent(name="kit", model=Scripted(), tools=[openai_pay])


@agent.task("openai", **turn)
async def openai_turn(ctx, message):
    return (await run(helper, message["text"], session=ConversationSession())).final_output
