"""What each chat endpoint adds to the time until the first token, compared with `/submit` and `/stream`.

python -m benchmarks.chat_endpoints [--turns 300]

Three replicas run at default settings. The endpoints take turns in each conversation, so all meet the same owners.
"""

from __future__ import annotations

import asyncio
import statistics
import tempfile
import time
from pathlib import Path

import click
import httpx

from actonce import Agent, Context
from actonce.lab.mesh import Mesh
from actonce.lab.processes import Network

TOKEN = "first token"
ENDPOINTS = ("/submit", "/chat", "/v1/chat/completions", "/ag-ui")
WARM_UP_TURNS = 10

agent = Agent("endpoints")
agent.chat("reply")


@agent.task("reply")
async def reply(ctx: Context, message: dict[str, str]) -> str:
    ctx.emit(TOKEN)
    await asyncio.sleep(0.02)
    return TOKEN


async def stream_request(http: httpx.AsyncClient, endpoint: str, chat: str, key: str) -> httpx.Request:
    """The request for the answer, after the submission if the endpoint has a separate one."""
    messages = [{"id": key, "role": "user", "content": "hello"}]
    match endpoint:
        case "/submit":
            submission = {"kind": "reply", "conversation": chat, "payload": {"chat": chat, "text": "hello"}}
            sent = await http.post("/submit", json=submission)
            return http.build_request("GET", f"/stream/{sent.json()['task']}")
        case "/chat":
            sent = await http.post(f"/chat/reply/{chat}", json={"text": "hello"})
            return http.build_request("GET", f"/chat-stream/{sent.json()['task']}")
        case "/ag-ui":
            return http.build_request(
                "POST", "/ag-ui/reply", json={"threadId": chat, "runId": key, "messages": messages}
            )
    completion = {"model": "reply", "user": chat, "messages": messages, "stream": True}
    return http.build_request("POST", endpoint, json=completion)


async def first_token_ms(http: httpx.AsyncClient, endpoint: str, number: int) -> float:
    began = time.perf_counter()
    response = await http.send(await stream_request(http, endpoint, str(number % 30), str(number)), stream=True)
    arrivals = [time.perf_counter() async for line in response.raise_for_status().aiter_lines() if TOKEN in line]
    return (arrivals[0] - began) * 1000


async def measure(turns: int) -> None:
    times_ms: dict[str, list[float]] = {endpoint: [] for endpoint in ENDPOINTS}
    with tempfile.TemporaryDirectory() as folder:
        async with (
            Mesh(Path(folder), Network.local(3), f"{__file__}:agent") as mesh,
            httpx.AsyncClient(base_url=f"http://{mesh.replicas[0].address}", trust_env=False, timeout=60) as http,
        ):
            for number in range(WARM_UP_TURNS + turns):
                first = number % len(ENDPOINTS)
                for endpoint in ENDPOINTS[first:] + ENDPOINTS[:first]:
                    times_ms[endpoint].append(await first_token_ms(http, endpoint, number))
    base = statistics.quantiles(times_ms["/submit"][WARM_UP_TURNS:], n=100, method="inclusive")
    for endpoint, found in times_ms.items():
        own = statistics.quantiles(found[WARM_UP_TURNS:], n=100, method="inclusive")
        added = f"{own[49] - base[49]:+.1f} / {own[98] - base[98]:+.1f}"
        click.echo(f"{endpoint}: first token after {own[49]:.1f} / {own[98]:.1f} ms at p50 / p99 ({added})")


@click.command()
@click.option("--turns", default=300, type=click.IntRange(min=2))
def main(turns: int) -> None:
    asyncio.run(measure(turns))


if __name__ == "__main__":
    main()
