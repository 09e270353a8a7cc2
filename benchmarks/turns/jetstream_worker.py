"""A replica of one of several meshes that take their turns from one JetStream stream."""

from __future__ import annotations

import asyncio
import os

from actonce import Agent
from actonce.jetstream import JetStreamSource
from actonce.lab.bench.turns.worker import KIND, declare_turn, main
from actonce.lab.bench.turns.workload import Start, Workload


def declare(agent: Agent, workload: Workload) -> None:
    declare_turn(agent, workload)
    url = Start.from_arguments().server
    JetStreamSource(agent, url, kind=KIND, mesh=int(os.environ["MESH"]), meshes=int(os.environ["MESHES"]))


if __name__ == "__main__":
    asyncio.run(main(declare))
