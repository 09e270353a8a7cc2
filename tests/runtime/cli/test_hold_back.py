"""Backups through pipes, and `actonce journal import --hold-back`."""

import json
import shlex
import sys
import threading
import time
from functools import partial
from types import SimpleNamespace

import anyio
import pytest
from click.testing import CliRunner
from tests.agents import new_agent
from tests.processes import WAIT_S

from actonce import Replica
from actonce.cli.main import commands
from actonce.facade.commands import Commands

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

IMPORT = ("journal", "import", "-", "--data=new/a", "--name=a", "--hold-back=restored_bot:agent")


async def actonce(*arguments, stdin=None):
    return await anyio.to_thread.run_sync(partial(CliRunner().invoke, commands, arguments, input=stdin))


@pytest.fixture
def agent(tmp_path, monkeypatch):
    agent = new_agent("kevin")

    @agent.task("ask")
    async def ask(ctx, patience):
        return await ctx.wait_for("approval", timeout=patience, returns=object)

    @agent.task("work")
    async def work(ctx, text):
        return text

    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setitem(sys.modules, "restored_bot", SimpleNamespace(agent=agent))
    return agent


@pytest.fixture
async def backup(agent):
    async with Replica(agent, name="a", data="old", listen="127.0.0.1:0", new=True) as replica:
        await replica.control("pause", kind="work")
        await replica.submit("work", "done", key="now")
        for span in ("1h", "3h"):
            await replica.submit("work", "done", key=span, delay=span)
            await replica.submit("ask", span, key=span)
        asking = ("tasks", "--waiting-for=signal", "--json", f"--at={replica.address}")
        with anyio.fail_after(WAIT_S):
            while len(json.loads((await actonce(*asking)).stdout)) < 2:
                await anyio.lowlevel.checkpoint()
        # A listing shows a wait before it is on disk, where the backup reads. A command is answered only once it is.
        await replica.control("pause", kind="work")
        saved = await actonce("journal", "backup", "-", "--data=old", f"--if-ready={replica.address}")
    assert saved.exit_code == 0, saved.stderr
    return saved.stdout_bytes


async def test_what_may_have_run_in_the_two_hours_since_a_backup_waits_for_its_command(agent, backup, monkeypatch):
    monkeypatch.setattr(time, "time", lambda now=time.time: now() + 2 * 3600)
    imported = await actonce(*IMPORT, "--json", stdin=backup)
    assert imported.exit_code == 0, imported.stderr
    cures = sorted(shlex.split(one["command"])[1:] for one in json.loads(imported.stdout)["held_back"])
    assert [cure[-1] for cure in cures] == ["ask/1h", "work/1h", "work/now"]
    assert "is not empty" in (await actonce(*IMPORT, stdin=backup)).stderr

    async with Replica(agent, name="a", data="new/a", listen="127.0.0.1:0") as replica:
        await replica.control("run", kind="work")
        await replica.handle("ask/3h").signal("approval", "yes")
        assert await replica.handle("ask/3h").result(WAIT_S) == "yes"
        assert [await replica.status(task) for task in ("work/now", "work/3h")] == ["cancelled", "held"]
        await actonce(*cures[-1], f"--at={replica.address}")
        assert await replica.handle("work/now").result(WAIT_S) == "done"


async def test_a_waiting_child_that_ends_with_its_parent_gets_a_command_before_that(agent, monkeypatch):
    @agent.task("order")
    async def order(ctx, _):
        await ctx.spawn("work", "done", key="attached", delay="3h", cancel_with_parent=True)
        await ctx.spawn("work", "done", key="reminder", delay="3h")
        spawned.set()
        await ctx.sleep("1h")

    spawned = threading.Event()
    async with Replica(agent, name="a", data="old", listen="127.0.0.1:0", new=True) as replica:
        await replica.submit("order", None, key="1")
        assert await anyio.to_thread.run_sync(spawned.wait, WAIT_S)
        await replica.control("pause", kind="work")
        saved = await actonce("journal", "backup", "-", "--data=old", f"--if-ready={replica.address}")
    monkeypatch.setattr(time, "time", lambda now=time.time: now() + 2 * 3600)
    imported = await actonce(*IMPORT, "--json", stdin=saved.stdout_bytes)
    held = [shlex.split(one["command"])[-1] for one in json.loads(imported.stdout)["held_back"]]
    assert held == ["work/order/1>attached", "order/1"]


async def test_an_import_that_fails_leaves_no_journal(backup, tmp_path, monkeypatch):
    for content in (b"", backup[:-4], b"no backup"):
        refused = await actonce(*IMPORT, stdin=content)
        assert (refused.exit_code, "stdin" in refused.stderr) == (1, True)
    assert "not 'ada'" in (await actonce(*IMPORT, "--agent=ada", stdin=backup)).stderr
    assert "--agent" in (await actonce(*IMPORT[:-1], stdin=backup)).stderr

    def fill_the_disk(*_):
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(Commands, "write_cancellation", fill_the_disk)
    assert "No space left" in (await actonce(*IMPORT, stdin=backup)).stderr
    assert list((tmp_path / "new").iterdir()) == []


async def test_a_replica_that_is_not_ready_gives_no_backup(agent):
    async with Replica(agent, name="a", data="old", listen="127.0.0.1:0") as replica:  # it has no mesh yet
        refused = await actonce("journal", "backup", "-", "--data=old", f"--if-ready={replica.address}")
    assert (refused.exit_code, refused.stdout_bytes) == (1, b"")
    assert "is not ready" in refused.stderr
