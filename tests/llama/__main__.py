"""Runs a tool call of `run_turn` on a real llama.cpp: `python -m tests.llama LLAMA_SERVER MODEL.gguf`.

The model must choose the tool and its argument, and then repeat a receipt that only the tool's result holds.
"""

import asyncio
import socket
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import patch

from openai import AsyncOpenAI
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.providers.openai import OpenAIProvider
from tests.agents import new_agent

from actonce import CallableSink, Context, Replica
from actonce.loop import run_turn

TEMPLATE = Path(__file__).with_name("template.jinja")
SENT = datetime(2030, 1, 7, 12, tzinfo=UTC)
"""The model reads the time, and its answer must not depend on the day of the test."""


@contextmanager
def serving(program, weights):
    """Start the server, and yield its URL. The first turn waits while it loads, as for any outage."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    options = f"--host 127.0.0.1 --port {port} --ctx-size 2048 --parallel 1 --threads 1 --temp 0 --predict 80 -lv 1"
    command = [program, "--model", weights, "--jinja", "--chat-template-file", TEMPLATE, *options.split()]
    with subprocess.Popen(command) as server:
        try:
            yield f"http://127.0.0.1:{port}/v1"
        finally:
            server.kill()


async def check(url, folder):
    client = AsyncOpenAI(base_url=url, api_key="none")
    ways = {
        "client": {"client": client, "model": "smol"},
        "PydanticAI": {"model": OpenAIChatModel("smol", provider=OpenAIProvider(openai_client=client))},
    }
    refunded = []
    agent = new_agent("desk")
    agent.sink("bank", CallableSink(lambda body, key: refunded.append(body)))

    async def refund(ctx: Context, invoice: int) -> str:
        """Refund an invoice."""
        await ctx.post("bank", invoice)
        return "receipt 6143"

    @agent.task("reply", retry_for="2m")
    async def reply(ctx, way):
        return await run_turn(ctx, "Refund invoice 77.", prompt="Use your tools.", tools=[refund], **ways[way])

    async with Replica(agent, name="a", data=folder, listen="127.0.0.1:0", new=True) as replica:
        for way in ways:
            refunded.clear()
            answer = await (await replica.submit("reply", way)).result()
            print(f"{way}: the bank got {refunded}, and the answer is {answer!r}")
            assert refunded == [77]
            assert "6143" in answer


if __name__ == "__main__":
    with (
        serving(*sys.argv[1:]) as url,
        tempfile.TemporaryDirectory() as folder,
        patch("actonce.engine.handler.adapter_api.due_at", lambda _: SENT),
    ):
        asyncio.run(asyncio.wait_for(check(url, folder), 600))
