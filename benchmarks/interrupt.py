"""The time from the submission of "stop" to the end of the model call that it interrupts.

python -m benchmarks.interrupt [--stops 300]

Three replicas run at default settings. Each stop is in a conversation of its own, so two of three reach a replica that
does not run the turn. For comparison, it also gives the time until the stop is acknowledged.
"""

from __future__ import annotations

import asyncio
import statistics
import tempfile
import time
from pathlib import Path

import click

from actonce import Agent, Client, Context
from actonce.lab.mesh import Mesh
from actonce.lab.processes import Network

agent = Agent("interrupt")
ended_at: dict[str, float] = {}


async def ask_model(ctx: Context) -> None:
    ctx.emit("thinking")
    try:
        await asyncio.sleep(60)
    finally:
        ended_at[ctx.conversation.key] = time.time()


@agent.task("chat", interrupt=lambda text: text == "stop")
async def chat(ctx: Context, text: str) -> float:
    if text != "stop":
        await ctx.step("model", ask_model, ctx)
    return ended_at.pop(ctx.conversation.key)  # one replica runs all turns of a conversation


async def measure(stops: int) -> None:
    times_s: dict[str, list[float]] = {"the model call ends": [], "the stop is acknowledged": []}
    with tempfile.TemporaryDirectory() as folder:
        async with (
            Mesh(Path(folder), Network.local(3), f"{__file__}:agent") as mesh,
            Client(mesh.replicas[0].address) as client,
        ):
            for number in range(stops):
                async for _ in (await client.submit("chat", "tell me all", conversation=number)).stream():
                    began = time.time()
                    stop = await client.submit("chat", "stop", conversation=number)
                    times_s["the stop is acknowledged"].append(time.time() - began)
                    times_s["the model call ends"].append(await stop.result() - began)
    for what, found in times_s.items():
        percentiles = statistics.quantiles(found, n=100, method="inclusive")
        click.echo(f"{what} after {percentiles[49] * 1000:.1f} / {percentiles[98] * 1000:.1f} ms at p50 / p99")


@click.command()
@click.option("--stops", default=300, type=click.IntRange(min=2))
def main(stops: int) -> None:
    asyncio.run(measure(stops))


if __name__ == "__main__":
    main()
