"""Production patches no library only to warn. Patches last as long as their process, so the test has its own."""

import subprocess
import sys

import pytest
from tests.marks import require

pytestmark = pytest.mark.slow

PROGRAM = """
import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor

import pydantic_ai
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.pregel import Pregel

def methods():
    return [Pregel.stream, Pregel.astream, pydantic_ai.Agent.iter, ThreadPoolExecutor.submit]

originals = methods()

import actonce.integrations.langgraph
import actonce.integrations.pydantic_ai
import actonce.testing
from actonce.features.detector.attempt import watch_handlers

graph = StateGraph(MessagesState).add_node("node", lambda state: {}).add_edge(START, "node").compile()
desk = pydantic_ai.Agent("test", name="desk")
agent = actonce.Agent("plain")

@agent.task("chat", retries=0)
async def chat(ctx, _):
    await graph.ainvoke({"messages": []})
    await desk.run("Hi.")

async def serve(data):
    async with actonce.Replica(agent, name="a", data=data, listen="127.0.0.1:0", new=True) as replica:
        await (await replica.submit("chat", None)).result()

asyncio.run(serve("production"))
assert methods() == originals, "production has patched a library"

print("as actonce dev", file=sys.stderr)
watch_handlers(agent)
asyncio.run(serve("development"))
"""


def test_langgraph_and_pydantic_ai_are_patched_for_warnings_only_in_development(tmp_path):
    require("langgraph")
    require("pydantic_ai")
    command = [sys.executable, "-c", PROGRAM]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stderr
    production, development = done.stderr.split("as actonce dev")
    for warning in ("graph that is not durable", "'desk' records nothing"):
        assert (production.count(warning), development.count(warning)) == (0, 1)
