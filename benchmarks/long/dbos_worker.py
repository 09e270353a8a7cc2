"""DBOS on Postgres. An HTTP handler calls the workflow in its own process, with the request's key as its id."""

from __future__ import annotations

import asyncio
from typing import Any

from aiohttp import web
from dbos import DBOS, SetWorkflowID

from benchmarks.long import workload
from benchmarks.long.workload import Message
from benchmarks.turns.dbos_worker import START, WORKLOAD, launch

BODY_BYTES_MAX = 64 * 1024 * 1024


@DBOS.step()
async def model(messages: list[Message]) -> Message:
    return await workload.model(messages)


@DBOS.step()
async def tool(call: Message) -> Message:
    return await workload.tool(call)


@DBOS.workflow()
async def reply(request: dict[str, Any]) -> str:
    answer = await model(request["messages"])
    return str(answer["content"])


@DBOS.workflow()
async def loop(request: dict[str, Any]) -> str:
    messages = request["messages"]
    for _ in range(request["rounds"]):
        call = await model(messages)
        messages += [call, await tool(call)]
    return str(messages[-1]["content"])


async def run_workflow(request: web.Request) -> web.Response:
    workflow = {"reply": reply, "loop": loop}[request.match_info["workflow"]]
    body = await request.json()
    with SetWorkflowID(request.headers["Idempotency-Key"]):
        return web.json_response(await workflow(body))


async def main() -> None:
    app = web.Application(client_max_size=BODY_BYTES_MAX)
    app.router.add_post("/{workflow}", run_workflow)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", START.ports[START.number]).start()
    await WORKLOAD.serve(workload.refuse_turn)


if __name__ == "__main__":
    launch()
    asyncio.run(main())
