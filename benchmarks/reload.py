"""The time from saving a file under `actonce dev` to the first answer of the new code.

python -m benchmarks.reload [--saves 10] [--pause 5] [--library openai] [--busy]
"""

from __future__ import annotations

import statistics
import sys
import tempfile
import time
from pathlib import Path

import click

from actonce import SyncClient
from actonce.cli.dev.addresses import addresses_from
from actonce.lab.processes import WAIT_LIMIT_S, Child, free_port

AGENT = """
import asyncio
import {library}
from actonce import Agent

agent = Agent("reload")

@agent.task("version")
async def version(ctx, payload):
    return {version}

@agent.task("think", timeout=None)
async def think(ctx, payload):
    await ctx.step("model", asyncio.sleep, 86400)
"""


def ask_version(port: int) -> object:
    with SyncClient(list(addresses_from(port).values())) as client:
        return client.submit("version", None, conversation="ada").result(WAIT_LIMIT_S)


@click.command(help=__doc__)
@click.option("--saves", type=click.IntRange(min=1), default=10, show_default=True)
@click.option("--pause", default=5.0, show_default=True, help="Seconds of editing before each save.")
@click.option("--library", default="json", help="An installed module that the agent imports.")
@click.option("--busy", is_flag=True, help="Keep a task in a long model call.")
def main(saves: int, pause: float, library: str, busy: bool) -> None:
    port = free_port(3)
    times_s = []
    with tempfile.TemporaryDirectory() as folder, SyncClient(addresses_from(port)["a"]) as client:
        file = Path(folder) / "bot.py"
        file.write_text(AGENT.format(library=library, version=0))
        dev = Child("actonce dev", Path(folder) / "dev.log")
        dev.start([sys.executable, "-m", "actonce", "dev", "bot.py:agent", f"--port={port}"], cwd=folder)
        try:
            dev.until("its start", lambda: "dev | ready" in dev.output())
            thinking = client.submit("think", None) if busy else None
            for version in range(1, saves + 1):
                time.sleep(pause)
                file.write_text(AGENT.format(library=library, version=version))
                saved_at = time.monotonic()
                while ask_version(port) != version:
                    time.sleep(0.05)
                times_s.append(time.monotonic() - saved_at)
            if thinking is not None:
                thinking.cancel()
        finally:
            dev.process.terminate()
            dev.process.wait()
    print(f"from save to answer: median {statistics.median(times_s):.2f} s, worst {max(times_s):.2f} s of {saves}")


if __name__ == "__main__":
    main()
