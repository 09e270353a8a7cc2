"""An agent without a framework, for the tests of the parts that all adapters share."""

import os

import httpx
from tests.integrations.model_server import report, report_async

import actonce
from actonce.integrations.effects import effect, tool_call

agent = actonce.Agent("plain")


async def ask(messages):
    async with httpx.AsyncClient(base_url=os.environ["OPENAI_BASE_URL"], timeout=None) as client:
        response = await client.post("chat/completions", json={"model": "scripted", "messages": messages})
    return response.json()["choices"][0]["message"]


@effect
async def send_mail():
    await report_async("mail")
    return "sent"


@agent.task("chat", retries=0)
async def chat(ctx, text):
    answer = await ctx.step("model", ask, [{"role": "user", "content": text}])
    with tool_call("call-1"):
        mail = await send_mail()
    await ctx.step("log", report, "log")
    return [answer["content"], mail]
