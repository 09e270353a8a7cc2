"""LangGraph: the cost of a turn late in a long thread.

python -m benchmarks.graphs [--length 2000]
"""

from __future__ import annotations

import asyncio
import base64
import os
import statistics
import tempfile
import time
from typing import Any

import click
from langchain_core.messages import RemoveMessage, ToolMessage
from langgraph.graph import START, MessagesState, StateGraph

from actonce import Agent, Context, Replica
from actonce.integrations.langgraph import durable
from benchmarks.tables import table

RESULT_BYTES = 100_000
KEPT_MESSAGES = 8
EARLY_TURN = 20
WINDOW = 10
"""A figure covers this many turns on either side."""


async def _tool(state: Any) -> dict[str, Any]:
    result = base64.b64encode(os.urandom(RESULT_BYTES * 3 // 4)).decode()
    removals = [RemoveMessage(message.id) for message in state["messages"][: 1 - KEPT_MESSAGES]]
    return {"messages": [*removals, ToolMessage(result, tool_call_id="call")]}


async def _turn_costs(turns: int) -> list[float]:
    """The CPU time of each turn of one trimmed thread on one replica, in ms."""
    graph = durable(StateGraph(MessagesState).add_node("tool", _tool).add_edge(START, "tool").compile())
    agent = Agent("long")

    @agent.task("turn")
    async def turn(ctx: Context, text: str) -> None:
        await graph.ainvoke({"messages": [("user", text)]})

    costs = []
    with tempfile.TemporaryDirectory() as folder:
        async with Replica(agent, name="a", data=folder, listen="127.0.0.1:0", new=True) as replica:
            for _ in range(turns):
                began = time.process_time()
                handle = await replica.submit("turn", "hello", conversation="ada")
                await handle.result()
                costs.append((time.process_time() - began) * 1000)
    return costs


@click.command()
@click.option("--length", type=click.IntRange(EARLY_TURN), default=2000, show_default=True, help="Of the long thread.")
def main(length: int) -> None:
    """Print the CPU time of an early and a late turn."""
    costs = asyncio.run(_turn_costs(length + WINDOW))
    rows = []
    for turn in (EARLY_TURN, length):
        around = costs[turn - WINDOW : turn + WINDOW]
        rows.append((f"{turn:,}", f"{statistics.median(around):.1f}", f"{statistics.mean(around):.1f}"))
    click.echo("\n".join(table(("turn", "CPU, median ms", "CPU, mean ms"), rows)))


if __name__ == "__main__":
    main()
