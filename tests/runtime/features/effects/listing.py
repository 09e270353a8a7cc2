"""Runs an agent, and lists its effects that are in doubt."""

import contextlib

import anyio
import httpx

from actonce import Replica


@contextlib.asynccontextmanager
async def running(agent, folder):
    with anyio.fail_after(60):
        async with Replica(agent, name="a", data=folder, listen="127.0.0.1:0", new=True) as replica:
            await replica.settled()
            yield replica


async def listed(replica, path="/doubts"):
    async with httpx.AsyncClient(base_url=f"http://{replica.address}", trust_env=False) as http:
        while not (rows := (await http.get(path)).json()):
            pass
    return rows
