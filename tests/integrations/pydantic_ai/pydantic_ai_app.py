"""A PydanticAI app with the real OpenAI client, for replicas that are killed. Each tool reports its call."""

import random

from pydantic_ai import Agent, BinaryContent, RunContext, Tool
from pydantic_ai.capabilities import ModelFallback
from pydantic_ai.exceptions import ModelHTTPError
from tests.integrations.model_server import report, report_async

import actonce
from actonce.integrations.pydantic_ai import ActonceDurability, effect

DOCUMENT = "".join(random.Random(1).choices("abcdefghij ü", k=300_000))
IMAGE = b"\x89PNG\r\n\x1a\n" + random.Random(2).randbytes(100_000)


async def search(text: str) -> str:
    await report_async(f"search {text}")
    return DOCUMENT if text == "long" else f"found {text}"


def draw() -> BinaryContent:
    report("draw")
    return BinaryContent(IMAGE, media_type="image/png")


@effect
async def mail(run: RunContext, to: str) -> str:
    await report_async("mail", actonce.idempotency_key())
    return f"sent to {to}"


def refund(euros: int) -> str:
    report("refund")
    return "refunded"


assistant = Agent(
    "openai-chat:first",
    tools=[search, draw, mail, Tool(refund, requires_approval=True)],
    capabilities=[
        ModelFallback("openai-chat:second", fallback_on=(ModelHTTPError,)),
        ActonceDurability(reads=["draw", "refund", "search"], history=True, stream=True, approvals=True),
    ],
)

agent = actonce.Agent("support")
agent.sink("room", actonce.CallableSink(lambda body, key: report("reply", body)))


@agent.task("chat", retries=0)
async def chat(ctx, text):
    with ctx.may_differ():
        result = await assistant.run(f"{text} (asked by process {random.random()})")
    await ctx.step("log", report, "log")
    await ctx.post("room", result.output)
    return result.output


@agent.task("sync-chat", retries=0)
def sync_chat(ctx, text):
    with ctx.may_differ():
        result = assistant.run_sync(f"{text} (asked by process {random.random()})")
    ctx.step("log", report, "log")
    ctx.post("room", result.output)
    return result.output
