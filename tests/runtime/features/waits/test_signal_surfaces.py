"""Signals through `Handle`, HTTP and the CLI of a real replica, and the threads of sync handlers."""

import asyncio
import json
import re
import threading
from dataclasses import replace

import httpx
import pytest
from click.testing import CliRunner
from tests.agents import new_agent

from actonce import LAN, Client, NoSuchTask, NotSettled, Replica, WrongState
from actonce.cli.main import commands
from actonce.core.http_protocol import http_token
from actonce.features.waits.signals import Signals

pytestmark = pytest.mark.anyio

WAIT_S = 60
SETTINGS = replace(LAN, unload_after_s=0.05, heartbeat_s=0.05, contact_window_s=0.2)


@pytest.fixture
def unloaded():
    return threading.Event()


@pytest.fixture
async def replica(tmp_path, unloaded):
    agent = new_agent("desk")

    @agent.task("approve")
    def approve(ctx, payload):
        while True:
            try:
                return ctx.wait_for("approval", timeout="2d", returns=object)
            except Exception:
                continue
            except BaseException:
                unloaded.set()
                raise

    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True, settings=SETTINGS) as replica:
        yield replica


async def cli(replica, *words):
    return await asyncio.to_thread(CliRunner().invoke, commands, [*words, "--at", replica.address])


async def test_unloading_ends_the_thread_and_a_signal_resumes_the_task(replica, unloaded):
    handle = await replica.submit("approve", None)
    assert await asyncio.to_thread(unloaded.wait, WAIT_S)
    assert await handle.signal("approval", {"by": "ann"}) is True
    assert await handle.result(WAIT_S) == {"by": "ann"}
    with pytest.raises(WrongState, match=r"has finished \(done\)"):
        await handle.signal("approval", {"by": "ann"})
    with pytest.raises(NoSuchTask, match="no task 'approve/other'"):
        await replica.handle("approve/other").signal("approval")


async def test_http(replica, unloaded):
    handle = await replica.submit("approve", None, key="1")
    assert await asyncio.to_thread(unloaded.wait, WAIT_S)
    async with httpx.AsyncClient(base_url=f"http://{replica.address}", trust_env=False, timeout=WAIT_S) as client:

        async def send(**fields):
            response = await client.post("/signal", json={"task": handle.id, "name": "approval", **fields})
            return response.status_code

        (row,) = (await client.get("/tasks?waiting_for=signal")).json()
        assert [(wait["type"], wait["name"]) for wait in row["waiting_for"]] == [("signal", "approval")]
        assert (await client.get("/tasks?waiting_for=sleep")).json() == []
        assert (await client.get("/tasks?waiting_for=godot")).status_code == 400
        assert [await send(name=""), await send(name=3), await send(key=[]), await send(valu=1)] == [400] * 4
        assert await send(task="approve/2") == 404
        surrogate = b'{"task": "approve/\\ud800", "name": "approval"}'
        response = await client.post("/signal", content=surrogate, headers={"Content-Type": "application/json"})
        assert (response.status_code, "is no task id" in response.text) == (404, True)  # the archive is not asked
        assert [await send(value=1, key="k"), await send(value=1, key="k")] == [202, 200]
        assert await send(value=2, key="k") == 422
        assert await handle.result(WAIT_S) == 1
        assert await send(value=3) == 409


async def test_cli(replica, unloaded):
    handle = await replica.submit("approve", None, key="1")
    assert await asyncio.to_thread(unloaded.wait, WAIT_S)
    assert "it waits for signal 'approval' until" in (await cli(replica, "explain", handle.id)).output
    assert handle.id in (await cli(replica, "tasks", "--waiting-for", "signal")).output
    assert (await cli(replica, "signal", handle.id, "approval", "yes")).exit_code == 2
    assert (await cli(replica, "signal", handle.id, "approval", "true")).output == "sent 'approval' to approve/1\n"
    assert await handle.result(WAIT_S) is True
    for task, error in (("approve/1", "has finished"), ("approve/2", "no task 'approve/2'")):
        refused = await cli(replica, "signal", task, "approval")
        assert refused.exit_code == 1
        assert error in refused.output


async def test_the_cli_gives_a_notice_if_the_task_waits_for_another_name(replica, unloaded):
    handle = await replica.submit("approve", None, key="1")
    assert await asyncio.to_thread(unloaded.wait, WAIT_S)
    misspelled = await cli(replica, "signal", handle.id, "aproval", "true")
    assert (misspelled.exit_code, misspelled.stdout) == (0, "sent 'aproval' to approve/1\n")
    assert misspelled.stderr.startswith("notice: approve/1 is waiting for 'approval', not for 'aproval'.")
    repeated = await cli(replica, "signal", handle.id, "aproval", "true", "--json")
    assert json.loads(repeated.stdout) == {"task": handle.id, "name": "aproval", "new": True}
    assert repeated.stderr == misspelled.stderr
    assert (await cli(replica, "signal", handle.id, "approval", "true")).stderr == ""


@pytest.mark.parametrize("sender", ["replica", "client", "command"])
async def test_an_unknown_result_names_the_key_with_which_the_signal_counts_once(sender, tmp_path, monkeypatch):
    agent = new_agent("depot")

    @agent.task("load")
    async def load(ctx, _):
        parcels = 0
        while (await ctx.first(parcel=ctx.wait_for("parcel"), end=ctx.wait_for("end")))[0] == "parcel":
            parcels += 1
        return parcels

    async def scan(key=None):
        """Return the error, if there is one."""
        if sender == "command":
            return (await cli(replica, "signal", handle.id, "parcel", *(["--key", key] if key else []))).stderr
        try:
            await (replica if sender == "replica" else client).signal(handle.id, "parcel", key=key)
        except NotSettled as error:
            return str(error)
        return ""

    send = Signals.send

    def lose_the_result(self, *, reply, **request):
        send(self, reply=lambda is_new: reply(NotSettled("the result is unknown")), **request)

    async with (
        Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica,
        Client(replica.address, timeout_s=1) as client,
    ):
        handle = await replica.submit("load", None)
        with monkeypatch.context() as patch:
            patch.setattr(Signals, "send", lose_the_result)
            [key] = set(re.findall(r"auto~\w+", await scan()))
        assert [await scan(key), await scan()] == ["", ""]
        await handle.signal("end")
        assert await handle.result(WAIT_S) == 2


async def test_the_story_names_a_signal_that_was_never_read(replica):
    handle = await replica.submit("approve", None, key="1")
    await handle.signal("aproval", True)
    await handle.signal("approval", False)
    await handle.result(WAIT_S)
    async with httpx.AsyncClient(base_url=f"http://{replica.address}", trust_env=False, timeout=WAIT_S) as client:
        story = (await client.get(f"/explain/{handle.id}?plain=1")).json()["plain_story"]
    assert story[-1]["text"] == "the task has ended without reading signal 'aproval'"
    assert story[-1]["text"] in (await cli(replica, "explain", handle.id)).output


async def test_a_token_that_may_not_read_still_sends_a_signal(tmp_path):
    agent = new_agent("desk")

    @agent.task("approve")
    async def approve(ctx, payload):
        return await ctx.wait_for("approval", returns=object)

    secret = b"the secret of this test, which is long enough"
    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True, secret=secret) as replica:
        handle = await replica.submit("approve", None, key="1")
        admin = {"Authorization": f"Bearer {http_token(secret)}"}
        async with httpx.AsyncClient(trust_env=False, timeout=WAIT_S, headers=admin) as client:
            made = await client.post(f"http://{replica.address}/tokens", json={"scopes": ["submit"]})
        words = ["signal", handle.id, "approval", "true", "--at", replica.address]
        sent = await asyncio.to_thread(CliRunner().invoke, commands, words, env={"ACTONCE_TOKEN": made.json()["token"]})
        assert (sent.exit_code, sent.stderr) == (0, "")
        assert await handle.result(WAIT_S) is True
