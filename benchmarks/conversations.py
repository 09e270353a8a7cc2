"""What a turn costs: late in a long conversation, behind a long queue, and beside many conversations.

python -m benchmarks.conversations [--turns 1000] [--open 10000]

One replica in the simulator, at default settings. Bytes are those of the entries that a turn adds to the document,
which are the ones that every replica stores and sends. Times are this process's CPU time.
"""

from __future__ import annotations

import asyncio
import time
from statistics import median
from typing import Any

import click

from actonce import Agent, Context
from actonce.sim.cluster import Cluster, simulate
from actonce.sim.feed import Feed, FeedSink
from actonce.sim.world import SimWorld
from actonce_crdt import encode
from benchmarks.tables import table

TEXT = "x" * 500
SAMPLE = 10


def make_agent(world: SimWorld, feed: Feed) -> Agent:
    """A chat turn with a step, a post and two list items."""
    agent = Agent("bench")
    agent.sink("room", FeedSink(feed, world))

    async def model(history: list[str]) -> str:
        return TEXT

    @agent.task("chat", conversation=lambda message: message["chat"], timeout=None)
    async def chat(ctx: Context, message: dict[str, Any]) -> None:
        if message.get("blocks"):
            await asyncio.Event().wait()
        history = ctx.conversation.list("history")
        history.append(message["text"])
        answer = await ctx.step("model", model, history.last(20))
        await ctx.post("room", answer)
        history.append(answer)

    return agent


class Bench:
    """One replica, and the cost of single turns on it."""

    def __init__(self) -> None:
        self.cluster = Cluster(1, "a", make_agent)
        self.engine = self.cluster.start("a", new=True)
        self.turns = 0

    async def turn(self) -> tuple[int, float]:
        """Run the next turn of the measured conversation. Returns its bytes and its CPU seconds."""
        self.turns += 1
        key = f"{self.turns:07}"
        task = f"chat/{key}"
        state = self.engine.ledger.state
        ended = asyncio.Event()
        began = time.process_time()
        self.cluster.submit("a", "chat", {"chat": "long", "text": TEXT}, key)
        self.engine.inbox.result(task, lambda done: ended.set())
        await ended.wait()
        took_s = time.process_time() - began
        self.cluster.forget()
        writes = [write for known in state.place_states.values() for write in known.live if write.task == task]
        return sum(len(encode(record)) for record in (*state.entries_about(task).values(), *writes)), took_s

    async def row(self, label: str) -> list[str]:
        """The bytes of the next turn, and the median time of it and the following ones."""
        costs = [await self.turn() for _ in range(SAMPLE)]
        return [label, f"{costs[0][0]:,}", f"{median(took_s for _, took_s in costs) * 1000:.1f}"]

    async def fill(self, count: int, *, one_queue: bool) -> None:
        """Add unfinished turns: behind one that never ends, or each in its own conversation and not yet due."""
        for number in range(count):
            if one_queue:
                self.cluster.submit("a", "chat", {"chat": "stuck", "blocks": True}, f"queued-{number}")
            else:
                self.cluster.submit("a", "chat", {"chat": number}, f"later-{number}", delay="1d")
            if number % 100 == 99:
                await asyncio.sleep(0.05)
        await asyncio.sleep(10.0)
        self.cluster.forget()


async def measure(turns: int, unfinished: int) -> list[list[str]]:
    """One row for each situation."""
    bench = Bench()
    rows = []
    for number in (10, turns):
        while bench.turns < number - 1:
            await bench.turn()
        rows.append(await bench.row(f"turn {number:,}"))
    await bench.fill(unfinished, one_queue=True)
    rows.append(await bench.row(f"beside a queue of {unfinished:,} turns"))
    await bench.fill(unfinished, one_queue=False)
    rows.append(await bench.row(f"and {unfinished:,} more conversations"))
    return rows


@click.command()
@click.option("--turns", default=1_000, show_default=True, type=click.IntRange(20), help="Length of the conversation.")
@click.option("--open", "unfinished", default=10_000, show_default=True, type=click.IntRange(1, 40_000))
def main(turns: int, unfinished: int) -> None:
    """Print the bytes and the CPU time of a turn."""
    rows = simulate(lambda: measure(turns, unfinished))
    click.echo("\n".join(table(("turn", "bytes written", "CPU, ms"), rows)))


if __name__ == "__main__":
    main()
