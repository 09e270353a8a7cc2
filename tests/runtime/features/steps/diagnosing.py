"""Starts a replica, fails a step on it, and reads the events of its task."""

from contextlib import asynccontextmanager
from dataclasses import replace

import httpx
import pytest
from tests.runtime.features.steps.observed_agent import agent

from actonce import LAN, Replica, TaskFailed

WAIT_S = 90
PROMPT = "a very private question"


@asynccontextmanager
async def started(folder, declared=agent, *, name="a", join=(), record_inputs=True, preset=LAN):
    settings = replace(preset, retry_wait_max_s=0.001, record_inputs=record_inputs)
    is_new = not join and not (folder / name).exists()
    options = {"data": folder / name, "listen": "127.0.0.1:0", "join": join, "new": is_new, "settings": settings}
    async with (
        Replica(declared, name=name, **options) as replica,
        httpx.AsyncClient(base_url=f"http://{replica.address}", trust_env=False, timeout=WAIT_S) as http,
    ):
        yield replica, http


async def fail(replica, kind):
    handle = await replica.submit(kind, PROMPT, key="1")
    with pytest.raises(TaskFailed):
        await handle.result(WAIT_S)
    return f"{kind}/1"


async def events(http, task):
    path = f"/timeline/{task}"
    listed = [one for one in (await http.get(path)).json()["events"] if one["type"] not in ("note", "submit", "claim")]
    return [(await http.get(path, params={"event": one["id"]})).json()["events"][0] for one in listed]
