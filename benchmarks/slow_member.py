"""The time of a turn when one of three members has slow links.

python -m benchmarks.slow_member [--turns 24]

The engine runs in the simulator, so the results are the same on every machine. A turn is submitted to a fast member,
thinks for 0.15 s in all, and is timed until that member has its outcome.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import partial
from statistics import median

import anyio
import click

from actonce import Agent, Context
from actonce.sim.cluster import Cluster, simulate
from actonce.sim.feed import Feed, FeedSink
from actonce.sim.world import SimWorld
from benchmarks.tables import table

THINK_S = 0.15
ROUND_TRIPS_MS = (0, 100, 200, 300, 340, 400, 600, 900)
SETTLE_S = 10.0
"""How long the links have been slow before the first turn."""
LIMIT_S = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Shape:
    """What a turn does."""

    steps: int
    posts: int
    result_bytes: int = 100


SHAPES = {
    "1 step, 1 post": Shape(steps=1, posts=1),
    "5 steps, 2 posts": Shape(steps=5, posts=2),
    "1 step of 20 KB, 1 post": Shape(steps=1, posts=1, result_bytes=20_000),
}


def make_agent(shape: Shape, world: SimWorld, feed: Feed) -> Agent:
    agent = Agent("slow-member")
    agent.sink("room", FeedSink(feed, world))

    async def think(number: int) -> str:
        await anyio.sleep(THINK_S / shape.steps)
        return str(number).ljust(shape.result_bytes)

    @agent.task("chat", conversation=lambda number: number % 12)
    async def chat(ctx: Context, number: int) -> None:
        for index in range(shape.steps):
            await ctx.step(f"think {index}", think, number)
        for _ in range(shape.posts):
            await ctx.post("room", number)

    return agent


async def turn_times(shape: Shape, round_trip_s: float, turns: int) -> list[float]:
    """The seconds of each of so many turns, one after the other."""
    cluster = Cluster(1, "abc", partial(make_agent, shape))
    for name in cluster.nodes:
        cluster.start(name, new=name == "a")
    if not await cluster.until(lambda: all(engine.electorate.votes for engine in cluster.live()), LIMIT_S):
        raise click.ClickException("the replicas did not all become voters")
    cluster.network.slow_peers_s["c"] = round_trip_s / 2
    await asyncio.sleep(SETTLE_S)
    return [await _turn_s(cluster, number) for number in range(turns)]


async def _turn_s(cluster: Cluster, number: int) -> float:
    began = cluster.loop.time()
    ended = asyncio.Event()
    cluster.submit("a", "chat", number, str(number))
    cluster.engine("a").inbox.result(f"chat/{number}", lambda done: ended.set())
    await asyncio.wait_for(ended.wait(), LIMIT_S)
    return cluster.loop.time() - began


@click.command()
@click.option("--turns", type=click.IntRange(1), default=24, show_default=True)
def main(turns: int) -> None:
    """Print the seconds of a turn, as median and (longest)."""
    rows = []
    for round_trip_ms in ROUND_TRIPS_MS:
        found = [simulate(partial(turn_times, shape, round_trip_ms / 1000, turns)) for shape in SHAPES.values()]
        rows.append([str(round_trip_ms), *(f"{median(times):.2f} ({max(times):.2f})" for times in found)])
    click.echo("\n".join(table(("round trip, ms", *SHAPES), rows)))


if __name__ == "__main__":
    main()
