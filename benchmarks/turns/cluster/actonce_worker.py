"""A replica that runs checked turns. Its environment has the options of its `ClusterSystem`."""

from __future__ import annotations

import asyncio
import gc
import os
from pathlib import Path
from typing import cast

from actonce import Agent, CallableSink, Context, Replica, Settings
from actonce.lab.bench.forming import until_formed
from actonce.lab.bench.turns.worker import KIND
from actonce.lab.bench.turns.workload import STEPS, Payload, Start
from actonce.model.agent import GuardName
from benchmarks.turns.cluster.workload import DEDUPLICATING, PLAIN, SEED_LENGTH, SKIPPING_KIND, LoggedWorkload


def make_agent(workload: LoggedWorkload, guard: GuardName) -> Agent:
    agent = Agent("bench", guard=guard)
    agent.sink(PLAIN, CallableSink(workload.post_plainly))
    agent.sink(DEDUPLICATING, CallableSink(workload.post_with_key, dedupe_window_s="24h", dedupe_concurrent=True))

    async def turn(ctx: Context, payload: Payload) -> str:
        text = payload["text"]
        for step in STEPS:
            with workload.timed("step"):
                text = await ctx.step(step, workload.run_step, payload["key"], step, text[:SEED_LENGTH])
        with workload.timed("post"):
            await ctx.post(payload["sink"], {"key": payload["key"], "text": text})
        return text[:SEED_LENGTH]

    agent.task(KIND)(turn)
    agent.task(SKIPPING_KIND, on_doubt="skip")(turn)
    return agent


async def main() -> None:
    start = Start.from_arguments()
    workload = LoggedWorkload(start)
    guard = cast(GuardName, os.environ["GUARD"])
    names = [f"r{number}" for number in range(len(start.ports))]
    addresses = [f"127.0.0.1:{port}" for port in start.ports]
    is_founder = start.number == 0
    replica = Replica(
        make_agent(workload, guard),
        name=names[start.number],
        data=Path(start.folder, "data", names[start.number]),
        listen=addresses.pop(start.number),
        join=[] if is_founder else addresses,
        new=is_founder,
        settings=Settings(may_lag=os.environ["MAY_LAG"] == "True"),
        witness=start.number >= int(os.environ["WORKING"]),
    )
    async with replica:
        gc.freeze()  # as `actonce run` does
        await until_formed(replica, len(names))
        await workload.report()


if __name__ == "__main__":
    asyncio.run(main())
