"""DBOS on Postgres. A turn is a workflow that is called in its own process, which is faster than through a queue."""

from __future__ import annotations

import asyncio

from dbos import DBOS, SetWorkflowID

from actonce.lab.bench.turns.workload import STEPS, Payload, Start, Workload

START = Start.from_arguments()
WORKLOAD = Workload(START)


@DBOS.step()
async def think(key: str, step: str) -> str:
    return await WORKLOAD.think(key, step)


@DBOS.step()
async def post(body: Payload) -> None:
    await WORKLOAD.post(body)


@DBOS.workflow()
async def turn(payload: Payload) -> None:
    for step in STEPS:
        with WORKLOAD.timed("step"):
            text = await think(payload["key"], step)
    with WORKLOAD.timed("post"):
        await post({"key": payload["key"], "text": text})


async def run_turn(payload: Payload) -> None:
    with SetWorkflowID(payload["key"]):
        await turn(payload)


def launch() -> None:
    config = {
        "name": "bench",
        "system_database_url": START.server.replace("postgresql://", "postgresql+psycopg://"),
        "application_version": "v1",
        "executor_id": f"w{START.number}",
        "log_level": "WARNING",
    }
    DBOS(config=config)
    DBOS.launch()


if __name__ == "__main__":
    launch()
    asyncio.run(WORKLOAD.serve(run_turn))
