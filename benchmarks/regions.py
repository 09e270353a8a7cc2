"""Recovery time (RTO) and lost work (RPO) when one of two regions is lost.

python -m benchmarks.regions [--seeds 10] [--round-trip-ms 80]

The engine runs in the simulator, so the results are the same on every machine. Both regions take tasks, each of which
works for half a second and posts once. Then one region vanishes without a word, and never returns. The other
is no majority, so it goes on only because the agent has `guard="available"`.
"""

from __future__ import annotations

import asyncio
import itertools
import random
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from statistics import median

import anyio
import click

from actonce import LAN, WAN, Agent, Context, Settings
from actonce.sim.cluster import Cluster, simulate
from actonce.sim.feed import Feed, FeedSink
from actonce.sim.world import SimWorld
from benchmarks.tables import table

TASKS_PER_S = 40
WORK_S = 0.5
BEFORE_S = 2.0
LIMIT_S = 60.0
PRESETS = {"lan": LAN, "wan": WAN}


@dataclass(frozen=True, slots=True, kw_only=True)
class Loss:
    """What the loss of a region cost."""

    accepting_s: float
    """Until the survivors acknowledged a task that they were given after the loss."""
    finished_s: float
    """Until every task that they knew at the loss had its outcome."""
    lost: int
    """Acknowledged tasks that only the lost region knew."""
    lost_s: float
    """How long before the loss the oldest of those was submitted."""
    duplicates: int


def make_agent(world: SimWorld, feed: Feed) -> Agent:
    agent = Agent("regions", guard="available")
    agent.sink("room", FeedSink(feed, world))

    @agent.task("reply")
    async def reply(ctx: Context, payload: int) -> None:
        await anyio.sleep(WORK_S)
        await ctx.post("room", payload)

    return agent


async def lose_region(seed: int, *, per_region: int, settings: Settings, round_trip_s: float) -> Loss:
    east = [f"east{number}" for number in range(per_region)]
    west = [f"west{number}" for number in range(per_region)]
    cluster = Cluster(seed, [*east, *west], make_agent, settings)
    cluster.one_host = False
    cluster.network.slow_s = {frozenset(pair): round_trip_s / 2 for pair in itertools.product(east, west)}
    for name in cluster.nodes:
        cluster.start(name, new=name == east[0])
    await _until(cluster, lambda: all(len(one.membership.view.members) == 2 * per_region for one in cluster.live()))
    await asyncio.sleep(BEFORE_S)

    rng = random.Random(seed)
    submitted_at = {}
    for number in range(int(BEFORE_S * TASKS_PER_S)):
        submitted_at[f"reply/{number}"] = cluster.loop.time()
        cluster.submit(rng.choice([*east, *west]), "reply", number, str(number))
        await asyncio.sleep(rng.expovariate(TASKS_PER_S))

    lost_at = cluster.loop.time()
    cluster.network.cut(set(east), set(west))
    for name in west:
        cluster.kill(name)
    cluster.submit(east[0], "reply", -1, "after")
    survivor = cluster.engine(east[0])

    async def elapsed_s(condition: Callable[[], bool]) -> float:
        await _until(cluster, condition)
        return cluster.loop.time() - lost_at

    accepting_s, finished_s = await asyncio.gather(
        elapsed_s(lambda: "reply/after" in cluster.acknowledged),
        elapsed_s(lambda: submitted_at.keys().isdisjoint(survivor.claims.open)),
    )
    lost = [task for task in cluster.acknowledged if survivor.ledger.task(task).task is None]
    return Loss(
        accepting_s=accepting_s,
        finished_s=finished_s,
        lost=len(lost),
        lost_s=max((lost_at - submitted_at[task] for task in lost), default=0.0),
        duplicates=len(cluster.feed.keys()) - len(set(cluster.feed.keys())),
    )


async def _until(cluster: Cluster, condition: Callable[[], bool]) -> None:
    if not await cluster.until(condition, LIMIT_S):
        raise click.ClickException(f"seed {cluster.seed} made no progress in {LIMIT_S:g} s")


def row(losses: list[Loss]) -> list[str]:
    """Medians and maxima over the seeds."""
    times = ([one.accepting_s for one in losses], [one.finished_s for one in losses])
    return [
        *(f"{median(seconds):.2f} ({max(seconds):.2f})" for seconds in times),
        f"{median(one.lost for one in losses):g} ({max(one.lost for one in losses)})",
        f"{max(one.lost_s for one in losses) * 1000:.0f}",
        str(sum(one.duplicates for one in losses)),
    ]


@click.command()
@click.option("--seeds", type=click.IntRange(1), default=10, show_default=True)
@click.option("--round-trip-ms", type=click.FloatRange(0, 400), default=80.0, show_default=True)
def main(seeds: int, round_trip_ms: float) -> None:
    """Print recovery times and lost tasks, as medians and (largest)."""
    rows = []
    for per_region, (preset, settings) in itertools.product((1, 2), PRESETS.items()):
        scenario = partial(lose_region, per_region=per_region, settings=settings, round_trip_s=round_trip_ms / 1000)
        losses = [simulate(partial(scenario, seed)) for seed in range(seeds)]
        rows.append([f"{per_region} + {per_region}", preset, *row(losses)])
    heads = (
        "replicas",
        "preset",
        "accepts tasks after, s",
        "interrupted tasks done after, s",
        "acknowledged tasks lost",
        "oldest of them, ms",
        "duplicate posts",
    )
    click.echo("\n".join(table(heads, rows)))


if __name__ == "__main__":
    main()
