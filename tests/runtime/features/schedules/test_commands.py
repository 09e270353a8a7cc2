"""Schedules from outside a real replica: `Replica`, both clients, the command line, and the tools for deploys."""

import asyncio
import contextlib
import inspect
import json
import runpy
import sys
from datetime import UTC, datetime, timedelta

import pytest
from click.testing import CliRunner
from tests.release.program import CURRENT

from actonce import Client, Replica, ScheduleInvalid, SyncClient
from actonce.cli.main import commands

pytestmark = pytest.mark.anyio

BOT = """
from datetime import timedelta
from actonce import Agent

agent = Agent("assistant")
agent.task("remind")(lambda ctx, payload: payload)
agent.task("report", placement="primary")(lambda ctx, payload: payload)
agent.task("pay", guard="available")(lambda ctx, payload: payload)

@agent.task("chat", conversation=lambda message: "ada")
async def chat(ctx, message):
    await ctx.schedule("soon", "remind", at=await ctx.now() + timedelta(seconds=1))
    await ctx.effect("tool", ctx.unschedule, "old")
    await ctx.schedule("weekly", "remind", len(await ctx.schedules()), cron="@weekly")
    if message == "wait":
        ctx.emit("waits")
        await ctx.wait_for("go")
"""


@pytest.fixture
async def replica(tmp_path):
    (tmp_path / "bot.py").write_text(BOT)
    agent = runpy.run_path(str(tmp_path / "bot.py"))["agent"]
    async with Replica(agent, name="a", data=tmp_path / "a", listen="127.0.0.1:0", new=True) as replica:
        yield replica


@pytest.mark.parametrize("through", [Replica, Client])
async def test_an_aware_datetime_is_an_instant_even_with_the_offset_of_another_season(replica, through):
    winter_offset = "2999-07-01T09:00-05:00"
    async with contextlib.nullcontext(replica) if through is Replica else Client(replica.address) as caller:
        created = await caller.schedule("x", "remind", at=datetime.fromisoformat(winter_offset), tz="America/New_York")
        assert created["next"] == "2999-07-01T14:00:00Z"
        with pytest.raises(ScheduleInvalid, match="has another offset"):
            await caller.schedule("x", "remind", at=winter_offset, tz="America/New_York")


@pytest.mark.parametrize("through", [Replica, Client, SyncClient])
async def test_create_list_pause_resume_and_delete(replica, through):
    caller = replica if through is Replica else through(replica.address)

    async def call(method, *arguments, **options):
        answer = await asyncio.to_thread(getattr(caller, method), *arguments, **options)
        return await answer if inspect.isawaitable(answer) else answer

    late = await call("schedule", "x", "remind", b"\xff", at=datetime(2999, 1, 1, tzinfo=UTC))
    unused = {"cron": "", "every": "", "tz": "", "missed": "", "overlap": None, "conversation": ""}
    assert await call("schedule", "x", "remind", b"\xff", at="2999-1-1 0.00 UTC", **unused) == late
    soon = await call("schedule", "x", "chat", every=timedelta(days=1), conversation="chat/a/b")
    assert (late["payload"], late["next"]) == (b"\xff", "2999-01-01T00:00:00Z")
    [first] = await call("schedules", limit=1)
    assert await call("schedules", "chat/a/b") == [first]
    [second] = await call("schedules", after=first.pop("cursor"))
    assert (first, second["next"]) == (soon, late["next"])
    for method, paused in (("pause_schedule", [True]), ("resume_schedule", [False]), ("unschedule", [])):
        assert await call(method, "x", conversation="chat/a/b")
        assert not await call(method, "y", conversation="chat/a/b")
        assert [row["paused"] for row in await call("schedules", "chat/a/b")] == paused
    mistakes = [
        ("chat", None, "conversation='chat/KEY'"),
        ("chat", "ada", "KIND/KEY"),
        ("pay", "chat/ada", "guard="),
        ("report", "chat/ada", "placement='spread'"),
    ]
    for kind, conversation, advice in mistakes:
        with pytest.raises(ScheduleInvalid, match=advice):
            await call("schedule", "x", kind, every="1h", conversation=conversation)
    if through is not Replica:
        await call("aclose" if through is Client else "close")


async def test_the_command_line(replica):
    async def schedules(*words, status=0):
        result = await asyncio.to_thread(CliRunner().invoke, commands, ["schedules", *words, "--at", replica.address])
        assert result.exit_code == status, result.output
        return result.output

    create = ("create", "call", "remind", '"\\u009b31m"')
    assert "--once" in await schedules(*create, status=2)
    assert "needs a time zone" in await schedules(*create, "--once=2999-01-01 09:00", status=1)
    assert "every='90m'" in await schedules(*create, "--cron=*/90 * * * *", status=1)
    assert "2999-07-01T13:30:00Z" in await schedules(*create, "--once=2999-07-01 9.30", "--tz=EST", "--cron=")
    assert "2999-01-01T08:00:00Z" in await schedules(*create, "--once=2999-01-01 09:00", "--tz=Europe/Berlin")
    assert json.loads(await schedules("--json")) == []
    assert "after `list`" in await schedules("--json", "list", status=2)
    assert await schedules("pause", "call") == "call is paused\n"
    assert (await schedules("list")).endswith("(Europe/Berlin)\t-\ttrue\t 31m\n")
    await schedules("resume", "call")
    assert "no schedule 'call'" in await schedules("delete", "call", "--conversation=chat/ada", status=1)
    await schedules("delete", "call")
    assert json.loads(await schedules("list", "--json")) == []


@pytest.mark.slow
async def test_check_and_simulate(replica, tmp_path):
    async def actonce(command, *words):
        arguments = [sys.executable, "-m", "actonce", command, "bot.py:agent", *words]
        process = await asyncio.create_subprocess_exec(
            *arguments, cwd=tmp_path, env=CURRENT.environment(), stdout=asyncio.subprocess.PIPE
        )
        output, _ = await process.communicate()
        assert process.returncode == 0, output
        return output

    handle = await replica.submit("chat", "wait")
    async with asyncio.timeout(60):
        await anext(handle.stream())
    assert json.loads(await actonce("check", "--at", replica.address, "--json"))["counts"]["fits"] >= 1
    await actonce("simulate", "--seeds=2", "--seconds=10", "--tasks=8", "--payload=chat=1")
