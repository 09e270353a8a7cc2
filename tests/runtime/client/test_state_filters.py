"""The filters "unfinished" and "queued", and the refusal of "open", in each interface."""

import asyncio
import json
import re
from dataclasses import replace

import anyio
import httpx
import pytest
from click.testing import CliRunner
from tests.runtime.client.serving import WAIT_S, InThread, make_agent

from actonce import LAN, Client, PayloadInvalid, Replica, SyncClient
from actonce.cli.main import commands
from actonce.testing import Harness

pytestmark = pytest.mark.anyio

CURE = "'unfinished'.*'queued'"
STATES = {"echo/1": "done", "fail/1": "failed", "ask/1": "held", "busy/1": "running", "busy/2": "open"}
UNFINISHED = ["ask/1", "busy/1", "busy/2"]


@pytest.fixture
async def replica(tmp_path):
    """A replica with the tasks of `STATES`."""
    agent = make_agent()

    @agent.task("busy")
    async def busy(ctx, _):
        await anyio.sleep_forever()

    one_slot = replace(LAN, slots=1)
    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True, settings=one_slot) as replica:
        replica.interrupt_on_exit()
        for task, state in STATES.items():
            kind, key = task.split("/")
            await replica.submit(kind, 1, key=key)
            with anyio.fail_after(WAIT_S):
                while await replica.status(task) != state:
                    pass
        yield replica


def ids(rows):
    return sorted(row["task"] for row in rows)


async def test_a_replica_and_both_clients(replica):
    async with Client(replica.address) as client:
        with SyncClient(replica.address) as blocking:
            for caller in (replica, client, InThread(blocking)):
                assert ids(await caller.tasks(state="unfinished")) == UNFINISHED
                assert [(row["task"], row["state"]) for row in await caller.tasks(state="queued")] == [
                    ("busy/2", "open")
                ]
                assert ids(await caller.tasks(state="unfinished", kind="ask")) == ["ask/1"]
                assert ids(await caller.tasks(state="running")) == ["busy/1"]
                assert ids(await caller.cancel_tasks(state="queued", dry_run=True)) == ["busy/2"]
                for operation in (caller.tasks, caller.cancel_tasks):
                    with pytest.raises(PayloadInvalid, match=CURE):
                        await operation(state="open")
                with pytest.raises(PayloadInvalid, match="use one of failed"):
                    await caller.retry_tasks(state="unfinished")
    assert ids(await replica.cancel_tasks(state="unfinished")) == UNFINISHED
    assert await replica.tasks(state="unfinished") == []


async def test_http(replica):
    async with httpx.AsyncClient(base_url=f"http://{replica.address}", trust_env=False) as http:
        first = await http.get("/tasks?state=unfinished&limit=2")
        second = await http.get(first.links["next"]["url"])
        assert ids(first.json() + second.json()) == UNFINISHED
        assert ids((await http.get("/tasks?state=queued&search=busy")).json()) == ["busy/2"]
        assert ids((await http.get("/tasks?state=unfinished&waiting_for=signal")).json()) == ["ask/1"]
        for path in ("/tasks", "/select/tasks", "/select/cancel"):
            refusal = await http.get(f"{path}?state=open")
            assert refusal.status_code == 400
            assert re.search(CURE, refusal.text)
        assert (await http.get("/posts?state=unfinished")).status_code == 400
        assert (await http.get("/status")).json()["tasks"]["open"] == 1


@pytest.mark.parametrize("command", ["tasks", "cancel"])
async def test_the_command_line(replica, command):
    async def run(state):
        arguments = [command, "--state", state, "--json", "--at", replica.address]
        return await asyncio.to_thread(CliRunner().invoke, commands, arguments)

    refusal = await run("open")
    assert refusal.exit_code == 2
    assert "'unfinished', 'queued'" in refusal.stderr
    assert ids(json.loads((await run("unfinished")).stdout)) == UNFINISHED


def test_the_harness():
    with Harness(make_agent()) as bot:
        bot.submit("ask", 1, key=1)
        bot.submit("echo", 1, key=1)
        bot.submit("echo", 1, key=2, run=False)
        found = {state: [task.id for task in bot.tasks(state=state)] for state in ("unfinished", "held", "done")}
        assert found == {"unfinished": ["ask/1", "echo/2"], "held": ["ask/1"], "done": ["echo/1"]}
        with pytest.raises(PayloadInvalid, match=CURE):
            bot.tasks(state="open")
        with pytest.raises(PayloadInvalid, match="use one of unfinished"):
            bot.tasks(state="finished")
