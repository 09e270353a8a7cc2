"""The source of an agent, for the tests that start real replicas with the command."""

AGENT = """
import asyncio, os
from actonce import Agent, Context
agent = Agent("kevin")

@agent.task("wait")
async def wait(ctx: Context, path: str) -> str:
    while not os.path.exists(path):
        await asyncio.sleep(0.01)
    return "it is there"
"""
