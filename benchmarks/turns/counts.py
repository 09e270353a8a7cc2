"""What one agent turn costs the mesh, counted in the simulator: the same on every machine and under any load.

python -m benchmarks.turns.counts [--turns 600] [--in-flight 24] [--replicas 3] [--guard available] [--chat]

The turn is that of `actonce bench turns`. Every figure is the sum over all replicas, from the first submission until
the last result, divided by the number of turns. It includes the heartbeats and the archiving of that time. Each caller
pauses between turns so that the mesh runs about `--rate` turns a second, because simulated processors take no time.
With `--chat`, each caller's turns form one conversation. A turn reads the end of its history and adds two items to it.

Calls are those of Python functions in the three packages, without the simulator's own. The simulator has no threads,
sockets or SQLite: it counts the requests to them. The real ones serve several requests at once when they are busy.
"""

from __future__ import annotations

import asyncio
import cProfile
import random
from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import CodeType
from typing import Any

import click

import actonce
import actonce_crdt
from actonce import Agent, CallableSink, Context
from actonce.core.archive import ArchiveBatch
from actonce.core.world import nothing
from actonce.guards.autopilot import VOTERS_MIN
from actonce.lab.bench.turns.measure import IN_FLIGHT
from actonce.lab.bench.turns.workload import STEPS, make_payload, random_text
from actonce.mesh.wire.messages import decode
from actonce.model.agent import GuardName
from actonce.sim.cluster import Cluster, simulate
from actonce.sim.feed import Feed
from actonce.sim.process import Process
from actonce.sim.world import SimWorld
from actonce.storage.recovery import SNAPSHOT
from benchmarks.tables import table

KIND = "turn"
TURNS = 600
RATE = 100.0
FORMING_S = 3.0
ROSTER_S = 30.0
HISTORY_READ = 20
PACKAGES = tuple(Path(package.__path__[0]) for package in (actonce, actonce_crdt))


def make_agent(world: SimWorld, feed: Feed, *, guard: GuardName, chat: bool = False) -> Agent:
    agent = Agent("bench", guard=guard)

    async def think() -> str:
        return random_text()

    async def publish(body: Any, key: str) -> None:
        """The post needs no receiver."""

    async def turn(ctx: Context, payload: dict[str, str]) -> None:
        for step in STEPS:
            text = await ctx.step(step, think)
        await ctx.post("room", {"key": payload["key"], "text": text})

    async def chat_turn(ctx: Context, payload: dict[str, str]) -> None:
        history = ctx.conversation.list("history")
        history.append(random_text())
        history.last(HISTORY_READ)
        await turn(ctx, payload)
        history.append(random_text())

    if chat:
        agent.task(KIND, conversation=lambda payload: payload["chat"])(chat_turn)
    else:
        agent.task(KIND)(turn)
    agent.sink("room", CallableSink(publish))
    return agent


async def drive(cluster: Cluster, *, turns: int, in_flight: int, rate: float, chat: bool = False) -> None:
    """Run the turns, with each caller on one replica."""
    numbers = iter(range(turns))
    engines = cluster.live()
    began = cluster.loop.time()

    async def one_after_another(caller: int) -> None:
        engine = engines[caller % len(engines)]
        conversation = {"chat": f"c{caller}"} if chat else {}
        for number in numbers:
            await asyncio.sleep(began + (number - number % in_flight) / rate - cluster.loop.time())
            key = f"t{number}"
            finished = cluster.loop.create_future()
            cluster.submit(engine.me.name, KIND, {**make_payload(key), **conversation}, key)
            engine.inbox.result(f"{KIND}/{key}", finished.set_result)
            if not (await finished).ok:
                raise click.ClickException(f"turn {key} failed")

    await asyncio.gather(*(one_after_another(caller) for caller in range(in_flight)))


def count_requests(world: SimWorld, counts: Counter[str]) -> None:
    """Count what the engine asks of this world from now on."""

    def counted(part: object, method: str, name: Callable[..., str]) -> None:
        original = getattr(part, method)

        def call(*arguments: Any) -> Any:
            counts[name(*arguments)] += 1
            return original(*arguments)

        setattr(part, method, call)

    def append(rows: list[Any], durable: Callable[[], None], archive: ArchiveBatch | None = None) -> str:
        if archive is not None:
            counts["bytes of archive rows"] += sum(len(write.row.data) for write in archive.writes)
        if rows and rows[0].kind == SNAPSHOT:
            counts["bytes of snapshots"] += len(rows[0].data)
            return "snapshots"
        counts["bytes of journal rows"] += sum(len(row.data) for row in rows)
        return "journal appends that nothing waits for" if durable is nothing else "journal appends that are awaited"

    counted(world.journal, "append", append)
    counted(world.archive, "get", lambda key: "archive lookups")
    counted(world.runner, "engine", lambda call: "calls from the handler loop to the engine")
    counted(world.runner, "post", lambda call: "replies from the engine to the handler loop")


async def formed(replicas: int, *, guard: GuardName = "majority", chat: bool = False) -> Cluster:
    """A mesh at default settings whose members all act."""
    cluster = Cluster(0, [f"r{number}" for number in range(replicas)], partial(make_agent, guard=guard, chat=chat))
    cluster.traces_entries = not chat  # for its checker, the simulator would read all earlier turns at each start
    for name in cluster.nodes:
        cluster.start(name, new=name == "r0")
    await asyncio.sleep(FORMING_S)
    if guard == "majority" and replicas >= VOTERS_MIN:
        if not await cluster.until(lambda: all(engine.electorate.votes for engine in cluster.live()), ROSTER_S):
            raise click.ClickException("the replicas did not all become voters")
        await asyncio.sleep(FORMING_S)
    return cluster


async def count(
    *,
    turns: int,
    in_flight: int,
    replicas: int,
    rate: float,
    guard: GuardName = "majority",
    chat: bool = False,
    functions: bool = False,
) -> dict[str, float]:
    """The figures for one turn. With `functions`, also the calls of each function."""
    random.seed(0)  # of the texts, whose words a post digests
    cluster = await formed(replicas, guard=guard, chat=chat)
    counts = Counter({"bytes of archive rows": 0})

    def sent(process: Process, frame: bytes) -> None:
        frames.append(frame)

    frames: list[bytes] = []
    cluster.network.inspect = sent
    for node in cluster.nodes.values():
        assert node.world is not None
        count_requests(node.world, counts)
    counts["entries written"] -= sum(engine.ledger.next_clock for engine in cluster.live())
    with cProfile.Profile(builtins=False) as profile:
        await drive(cluster, turns=turns, in_flight=in_flight, rate=rate, chat=chat)
    counts["entries written"] += sum(engine.ledger.next_clock for engine in cluster.live())
    counts["bytes of messages"] = sum(map(len, frames))
    counts.update(f"messages: {type(decode(frame)).__name__}" for frame in frames)
    for entry in profile.getstats():
        if (function := _product_name(entry.code)) is not None:
            counts["Python calls"] += entry.callcount
            if functions:
                counts[f"calls of {function}"] += entry.callcount
    return {name: counts[name] / turns for name in sorted(counts)}


def _product_name(code: CodeType | str) -> str | None:
    """The file and name of a function, or None for one of a library or of the simulator."""
    if isinstance(code, CodeType):
        path = Path(code.co_filename)
        for package in PACKAGES:
            if path.is_relative_to(package) and path.relative_to(package).parts[0] not in ("lab", "sim"):
                return f"{path.relative_to(package.parent)}: {code.co_qualname}"
    return None


def counted(
    *,
    turns: int = TURNS,
    in_flight: int = IN_FLIGHT,
    replicas: int = 3,
    rate: float = RATE,
    guard: GuardName = "majority",
    chat: bool = False,
    functions: bool = False,
) -> list[str]:
    """The lines of the table."""
    found = simulate(
        lambda: count(
            turns=turns, in_flight=in_flight, replicas=replicas, rate=rate, guard=guard, chat=chat, functions=functions
        )
    )
    rows = [(name, f"{value:,.{0 if value >= 100 else 2}f}") for name, value in found.items()]
    return table(("", "a turn"), rows)


@click.command()
@click.option("--turns", type=click.IntRange(1), default=TURNS, show_default=True)
@click.option("--in-flight", type=click.IntRange(1), default=IN_FLIGHT, show_default=True)
@click.option("--replicas", type=click.IntRange(1), default=3, show_default=True)
@click.option("--rate", type=click.FloatRange(0, min_open=True), default=RATE, show_default=True)
@click.option("--guard", type=click.Choice(["majority", "available"]), default="majority", show_default=True)
@click.option("--chat", is_flag=True, help="Count a turn of a conversation.")
@click.option("--functions", is_flag=True, help="Also list the calls of each function.")
def main(turns: int, in_flight: int, replicas: int, rate: float, guard: GuardName, chat: bool, functions: bool) -> None:
    """Count the cost of one turn."""
    lines = counted(
        turns=turns, in_flight=in_flight, replicas=replicas, rate=rate, guard=guard, chat=chat, functions=functions
    )
    click.echo("\n".join(lines))


if __name__ == "__main__":
    main()
