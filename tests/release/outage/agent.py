"""A turn whose provider is down while the file `down` exists. It has `retry_for` on the releases that know it."""

import inspect
import os
import time
from pathlib import Path

from actonce import Agent

agent = Agent("kit")
OPTIONS = {"retry_for": "2h"} if "retry_for" in inspect.signature(Agent.task).parameters else {}


def model(text):
    import httpx  # only a worker process has it

    with open("trace", "a") as trace:
        print(text, time.time(), file=trace)
    if Path("down").exists():
        response = httpx.Response(429, headers={"retry-after": "4"}, request=httpx.Request("POST", "http://provider"))
        response.raise_for_status()
    return f"[{text}]"


@agent.task("reply", conversation=str, retries=1, executor=os.environ.get("EXECUTOR", "inline"), **OPTIONS)
async def reply(ctx, text):
    return await ctx.step("model", model, text)
