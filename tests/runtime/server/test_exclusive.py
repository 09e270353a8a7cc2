"""`exclusive=True`: the recipes of howto/processes.md on real processes, judged by what their programs saw."""

import asyncio
import signal
import sys
from collections import Counter
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from tests.agents import new_agent
from tests.docs.pages import DOCS, blocks
from tests.processes import WAIT_S, Process

from actonce import Client, ConfigError, Replica, TaskFailed
from actonce.lab.processes import Network, Rig
from actonce.server.process import exclusive
from actonce.server.process.child import WorkerProcess
from actonce.server.real_world import steady_now

pytestmark = [pytest.mark.anyio, pytest.mark.skipif(sys.platform != "linux", reason="needs flock and setsid")]

STUBBORN = """#!/bin/sh
exec 9>lock 2>/dev/null
flock -n 9 || echo overlap >> events
trap 'echo term $MACHINE >> events; exit 0' TERM
setsid sh -c 'trap "" TERM; echo start $MACHINE >> events; exec sleep 600' &
wait
"""
"""Exits with status 0 on SIGTERM. Its child has left the process group, and holds the lock until SIGKILL."""

agent = new_agent("ops")


@agent.task("serve", executor="process", exclusive=True, timeout=None, retries=0)
async def serve(ctx, command):
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, lambda: None)  # it lives to report a success
    program = await asyncio.create_subprocess_exec("sh", "-c", command)
    return await program.wait()


def write_script(path, text):
    path.write_text(text)
    path.chmod(0o755)


class Machines(Rig):
    """Replicas of the guide's agent, which share the folder in which their programs note events."""

    def events(self, word=""):
        file = self.folder / "events"
        return [line for line in file.read_text().splitlines() if line.startswith(word)] if file.exists() else []

    async def started(self, count):
        """Wait for this start of a program, and return its machine."""
        await self.until(f"start {count}", lambda: len(self.events("start")) >= count, WAIT_S)
        return self.events("start")[count - 1].split()[-1]

    async def launch(self):
        self.network = await self.stack.enter_async_context(Network.local(3, cuttable=3))
        self.client = await self.stack.enter_async_context(Client(list(self.network.addresses.values())))
        self.replicas = {}
        for name in "abc":
            self.start(name)
        await self.until("three voters", self.is_whole, WAIT_S, interval_s=1)

    def start(self, name):
        options = [f"--join={address}" for address in self.network.joins(name)] or ["--new"]
        options += [f"--name={name}", f"--listen={self.network.addresses[name]}", "--advertise=", "--roster=a,b,c"]
        command = ("env", f"MACHINE={name}", sys.executable, "-m", "actonce")
        self.replicas[name] = Process(self.folder, "run", "bot.py:agent", "--json", *options, command=command)
        self.children.append(self.replicas[name])

    async def is_whole(self):
        roster = (await self.client.status())["roster"]
        return roster is not None and len(roster["voters"]) == 3

    async def command(self, *words):
        with Process(self.folder, *words, "--at", ",".join(self.network.addresses.values())) as process:
            status, output, errors = await asyncio.to_thread(process.ended)
        assert status == 0, errors
        return output


@pytest.fixture
def machines(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_script(tmp_path / "gateway.sh", STUBBORN)
    return Machines(tmp_path)


@pytest.fixture
def short_waits(monkeypatch):
    monkeypatch.setattr(exclusive, "GRACE_S", 2.0)
    monkeypatch.setattr(exclusive, "MARGIN_S", -3.0)


def write_recipes(cron):
    code = "\n\n".join(block for language, block in blocks(DOCS / "howto" / "processes.md") if language == "python")
    Path("bot.py").write_text(code.replace("0 3 * * *", cron))


@asynccontextmanager
async def serving(command="exec ./gateway.sh", declared=agent):
    async with Replica(declared, name="a", data="data", listen="127.0.0.1:0", new=True) as replica:
        yield await replica.submit("serve", command, key="main")


@pytest.mark.parametrize(
    ("options", "cure"),
    [
        ({"exclusive": True}, "executor='process'"),
        ({"exclusive": True, "executor": "process", "guard": "available"}, "guard='majority'"),
        ({"exclusive": "5s"}, "True or False"),
    ],
)
def test_a_declaration_that_cannot_be_exclusive_is_refused(options, cure):
    declared = new_agent("ops")
    for declare, first in ((declared.task, "serve"), (declared.cron, "@daily"), (declared.every, "1h")):
        with pytest.raises(ConfigError, match=cure):
            declare(first, **options)(serve)


@pytest.mark.slow
async def test_a_clean_stop_sends_sigterm_and_leaves_the_daemon_to_the_next_replica(machines, short_waits):
    for count in (1, 2):
        async with serving():
            await machines.started(count)
    assert machines.events() == ["start", "term"] * 2


@pytest.mark.soak
async def test_a_program_that_its_supervisor_stops_has_neither_succeeded_nor_failed(machines, short_waits, monkeypatch):
    extend = WorkerProcess.extend

    def freeze_during_first_run(worker, deadline):
        if len(machines.events("start")) == 1 and not machines.events("term") and worker.deadline == deadline:
            extend(worker, steady_now() + 0.2)

    monkeypatch.setattr(WorkerProcess, "extend", freeze_during_first_run)
    async with serving():
        await machines.started(2)
        assert machines.events() == ["start", "term", "start"]


@pytest.mark.soak
async def test_what_a_handler_leaves_running_ends_before_its_task(machines, short_waits):
    async with serving("./gateway.sh & until [ -s events ]; do sleep 0.1; done") as handle:
        assert await handle.result(WAIT_S) == 0
        assert machines.events() == ["start", "term"]


@pytest.mark.soak
async def test_a_crash_of_the_worker_fails_the_attempt(machines, short_waits):
    async with serving("kill -USR1 $PPID") as handle:
        with pytest.raises(TaskFailed, match="killed by SIGUSR1"):
            await handle.result(WAIT_S)


@pytest.mark.slow
async def test_the_daemon_runs_on_one_machine_at_a_time_through_every_fault(machines):
    write_recipes("0 3 29 2 *")
    async with machines:
        await machines.command("submit", "gateway", "null", "--key", "main")
        machines.network.cut({await machines.started(1)})
        holder = await machines.started(2)
        machines.network.heal()

        frozen = machines.replicas[holder]
        frozen.freeze()
        holder = await machines.started(3)
        frozen.signal(signal.SIGCONT)

        for count in range(4, 8):  # enough crashes to quarantine any other task
            await machines.replicas[holder].akill()
            machines.start(holder)
            holder = await machines.started(count)

        assert await asyncio.to_thread(machines.replicas[holder].stop, WAIT_S) == 0
        await machines.started(8)

        await machines.command("cancel", "gateway/main")
        with pytest.raises(TaskFailed):
            await machines.client.handle("gateway/main").result(WAIT_S)
        await machines.command("dead", "retry", "gateway/main")
        await machines.started(9)
        assert [event.split()[0] for event in machines.events()] == ["start", "term"] * 8 + ["start"]


@pytest.mark.soak
async def test_the_script_starts_once_for_each_occurrence_unless_an_operator_repeats_it(machines):
    write_recipes("*/10 * * * * *")
    script = "#!/bin/sh\necho slot $1 >> events\nif rm hang 2>/dev/null; then exec ./gateway.sh; fi\n"
    write_script(machines.folder / "report.sh", script)
    async with machines:
        await machines.until("an occurrence", lambda: machines.events("slot"), WAIT_S)
        (machines.folder / "hang").touch()
        await machines.replicas[await machines.started(1)].akill()
        before = machines.events("slot")
        effect = f"cron:report:{before[-1].split()[1]}/report#0"

        async def is_in_doubt():
            return effect in await machines.command("doubts", "list", "--json")

        await machines.until("the doubt", is_in_doubt, WAIT_S, interval_s=5)
        assert machines.events("slot") == before
        await machines.command("doubts", "resolve", effect, "--resend")
        await machines.until("the next occurrence", lambda: len(machines.events("slot")) > len(before) + 1, WAIT_S)
    assert {slot: count for slot, count in Counter(machines.events("slot")).items() if count > 1} == {before[-1]: 2}
