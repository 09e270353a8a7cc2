"""Real replicas with quick timers, for the tests of followers."""

import dataclasses
import json
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

import anyio
import anyio.to_thread
from tests.agents import new_agent

from actonce import Agent, Context, Replica
from actonce.core.settings import LAN

WAIT_S = 30
QUICK = dataclasses.replace(LAN, pulse_s=0.2)


def make_agent() -> Agent:
    agent = new_agent("kevin")
    agent.quota("llm", 60, "1m")

    @agent.task("reply")
    async def reply(ctx: Context, payload: Any) -> Any:
        ctx.memory["last"] = payload
        return payload

    return agent


def replica(folder: Path, name: str, **options: Any) -> Replica:
    options = {"listen": "127.0.0.1:0", "settings": QUICK, **options}
    return Replica(make_agent(), name=name, data=folder / name, **options)


async def http(address: str, path: str, body: Any = None) -> tuple[int, Any]:
    """Status and JSON of an answer."""
    data = json.dumps(body).encode() if body is not None else None
    request = urllib.request.Request(f"http://{address}{path}", data, {"Content-Type": "application/json"})

    def ask() -> tuple[int, Any]:
        try:
            with urllib.request.urlopen(request, timeout=WAIT_S) as answer:
                return answer.status, json.load(answer)
        except urllib.error.HTTPError as error:
            with error:
                return error.code, json.load(error)

    return await anyio.to_thread.run_sync(ask)
