"""The agent whose replicas `test_takeover.py` kills."""

import base64

import agents
from openai import AsyncOpenAI
from tests.integrations.model_server import report, report_async

import actonce
from actonce.integrations.openai_agents import ConversationSession, effect, run

agents.set_tracing_disabled(True)
CLIENT = AsyncOpenAI()
MODELS = {"chat": agents.OpenAIChatCompletionsModel, "responses": agents.OpenAIResponsesModel}


@agents.function_tool
def search() -> str:
    report("search")
    return "tea " * 75_000


@agents.function_tool
async def draw() -> agents.ToolOutputImage:
    await report_async("draw")
    return agents.ToolOutputImage(
        image_url=f"data:image/png;base64,{base64.b64encode(bytes(range(256)) * 200).decode()}"
    )


@effect
def send_mail() -> str:
    report("mail")
    return "sent"


agent = actonce.Agent("desk")
agent.quota("llm", 10_000, "1m")


@agent.task("chat", conversation=lambda message: message["user"], retries=0, timeout=None)
async def chat(ctx, message):
    model = MODELS[message["api"]]("scripted", CLIENT)
    mail = agents.function_tool(send_mail, needs_approval=message.get("needs_approval", False))
    clerk = agents.Agent(name="clerk", model=model, tools=[mail])
    desk = agents.Agent(name="desk", model=model, tools=[search, draw], handoffs=[clerk])
    session = ConversationSession()
    result = await run(
        desk, message["input"], reads=["draw", "search"], session=session, quota="llm", stream=message["stream"]
    )
    await ctx.effect(actonce.Effect("reply", on_doubt="skip"), report, "reply", result.final_output)
    return result.final_output
